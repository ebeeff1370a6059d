"""A device that sends a temperature each second and prints its commands.

pip install azure-iot-device
"""

import json
import os
import random
import time

from azure.iot.device import IoTHubDeviceClient, Message

client = IoTHubDeviceClient.create_from_connection_string(os.environ["IOTHUB_DEVICE_CONNECTION_STRING"])
client.on_message_received = lambda command: print(f"command: {command.data.decode()}")
client.connect()

while True:
    body = json.dumps({"temperature": round(random.uniform(20, 25), 1)})
    client.send_message(Message(body, content_type="application/json", content_encoding="utf-8"))
    print(f"sent: {body}")
    time.sleep(1)
