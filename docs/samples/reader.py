"""Prints all stored telemetry, then new messages as they arrive.

pip install azure-eventhub
"""

import os

from azure.eventhub import EventHubConsumerClient


def on_event(partition, event):
    device = event.system_properties[b"iothub-connection-device-id"].decode()
    print(f"{device}: {event.body_as_str()}")


client = EventHubConsumerClient.from_connection_string(
    os.environ["EVENTHUB_CONNECTION_STRING"],
    consumer_group="$Default",
    connection_verify=os.environ.get("SSL_CERT_FILE"),  # This SDK reads no variable by itself.
)
with client:
    client.receive(on_event, starting_position="-1")
