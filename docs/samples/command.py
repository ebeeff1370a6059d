"""Sends a command, and waits for the feedback that the device has completed it.

pip install azure-iot-hub six
"""

import os
import time
import uuid

from azure.iot.hub import IoTHubRegistryManager

hub = IoTHubRegistryManager.from_connection_string(os.environ["IOTHUB_CONNECTION_STRING"])
message_id = str(uuid.uuid4())
hub.send_c2d_message(os.environ["IOTHUB_DEVICE_ID"], "open the valve", {"messageId": message_id, "iothub-ack": "full"})

# This SDK can only poll for feedback, and only its lower layer returns the records.
feedback = hub.protocol.cloud_to_device_messages
statuses = {}
while message_id not in statuses:
    batch = feedback.receive_feedback_notification(raw=True).response
    if batch.status_code == 204:
        time.sleep(0.2)
        continue
    statuses = {record["originalMessageId"]: record["statusCode"] for record in batch.json()}
    feedback.complete_feedback_notification(batch.headers["etag"].strip('"'))
print("feedback:", statuses[message_id])
