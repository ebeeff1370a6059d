"""Two consumers on azure-eventhub, unmodified, that share the partitions through checkpoints in Azure Blob Storage.

The arguments are the ports of the consumers and the port of Azurite. When the script says "kill", the test kills the node of the first
consumer. That consumer's port then leads to another node.
"""

import itertools
import os
import socket
import sys
import threading

import requests
from azure.eventhub import EventHubConsumerClient, TransportType
from azure.eventhub.extensions.checkpointstoreblob import BlobCheckpointStore

from hub import CA, HOST, KEY, PARTITIONS, drover, same, send, until

*PORTS, AZURITE = sys.argv[1:]
HUB = drover("policies connection-string service --event-hubs")
STORAGE = f"DefaultEndpointsProtocol=http;AccountName=plant;AccountKey={KEY};BlobEndpoint=http://127.0.0.1:{AZURITE}/plant"
DEVICES = [f"pump-{number}" for number in range(8)]
session, rounds, acknowledged = requests.Session(), itertools.count(), set()


def store():
    return BlobCheckpointStore.from_connection_string(STORAGE, "checkpoints")


class Consumer:
    def __init__(self, port, expiry_seconds=60):
        self.bodies, self.partitions = [], set()
        options = {"custom_endpoint_address": f"{HOST}:{port}", "transport_type": TransportType.Amqp, "connection_verify": CA}
        self.client = EventHubConsumerClient.from_connection_string(
            HUB, "$Default", checkpoint_store=store(), load_balancing_interval=0.5, partition_ownership_expiration_interval=expiry_seconds, **options
        )
        handlers = {
            "on_partition_initialize": lambda context: self.partitions.add(context.partition_id),
            "on_partition_close": lambda context, _: self.partitions.discard(context.partition_id),
        }
        self.thread = threading.Thread(target=lambda: self.client.receive_batch(self.on_batch, starting_position="-1", **handlers), daemon=True)
        self.thread.start()

    def on_batch(self, context, events):
        context.update_checkpoint()
        self.bodies += [event.body_as_str() for event in events]

    def close(self):
        self.client.close()
        self.thread.join()


def send_round():
    """Each device sends a message. Returns the bodies that the hub has acknowledged."""
    number = next(rounds)
    bodies = {body for device in DEVICES if send(session, device, body := f"{device} {number}")}
    acknowledged.update(bodies)
    return bodies


def until_read(consumers):
    until("all messages", lambda: acknowledged <= {body for consumer in consumers for body in consumer.bodies})


def is_dead(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def main():
    for device in DEVICES:
        drover(f"devices create {device} --primary-key {KEY}")
    until("Azurite", lambda: not is_dead(int(AZURITE)))
    store()._container_client.create_container()
    print("prepared")
    send_round()
    consumers = first, second = [Consumer(port) for port in PORTS]
    until("equal shares", lambda: sorted(first.partitions | second.partitions) == PARTITIONS and len(first.partitions) == len(second.partitions) == 2)
    shared = send_round()
    until_read(consumers)
    assert all(shared & set(consumer.bodies) for consumer in consumers), "each consumer reads"

    print("kill")
    doomed = int(os.environ["AMQPS_PORTS"].split(",")[0])
    until("the end of the node", lambda: send_round() and is_dead(doomed))
    until("a round without a failure", lambda: len(send_round()) == len(DEVICES))
    until_read(consumers)
    print("recovered")

    # A new consumer begins after the checkpoints. A closing one may renew its claims once more, so the new one lets them expire soon.
    for consumer in consumers:
        consumer.close()
    earlier, later = set(acknowledged), send_round()
    third = Consumer(PORTS[1], expiry_seconds=5)
    until("the new messages", lambda: later <= set(third.bodies))
    same(earlier & set(third.bodies), set())
    print("done")


main()
