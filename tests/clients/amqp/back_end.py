"""A back end on Azure's SDKs for Python, unmodified. It reads with both AMQP libraries of azure-eventhub, over TLS and over WebSocket, and
sends commands with azure-iot-hub."""

import contextlib
import json
import os
import threading
import time

import certifi
import requests
import uamqp
from azure.eventhub import EventHubConsumerClient, TransportType
from azure.iot.hub import IoTHubRegistryManager

from hub import CA, HOST, KEY, PARTITIONS, drover, same, send, token, until

HUB = drover("policies connection-string service --event-hubs")
session = requests.Session()


def use_ports():
    """azure-iot-hub dials 5671 or 443, and trusts only the certificates of certifi. It has no options for these, so the layer below
    it is told here, as a redirect of the port would do it."""
    auth, ports = uamqp.authentication.AMQPAuth, {5671: int(os.environ["AMQPS_PORT"]), 443: int(os.environ["HTTPS_PORT"])}
    over_tls, over_websocket = auth.set_tlsio, auth.set_wsio
    auth.set_tlsio = lambda self, host, port: over_tls(self, host, ports.get(port, port))
    auth.set_wsio = lambda self, host, port, proxy: over_websocket(self, host, ports.get(port, port), proxy)
    certifi.where = lambda: CA


@contextlib.contextmanager
def receiving(options, partition, start, **more):
    """Receives in a thread. Yields a list of events and errors. Each event has the runtime metrics as `last`."""
    client, got = EventHubConsumerClient.from_connection_string(HUB, "$Default", connection_verify=CA, **options), []

    def on_event(context, event):
        event.last = context.last_enqueued_event_properties
        got.append(event)

    more = {"on_error": lambda _, error: got.append(error), "track_last_enqueued_event_properties": True, **more}
    threading.Thread(target=lambda: client.receive(on_event, partition_id=partition, starting_position=start, **more), daemon=True).start()
    with client:
        yield got


def read(options, partition, start, count, **more):
    with receiving(options, partition, start, **more) as got:
        until(f"{count} events after {start}", lambda: len(got) >= count)
        return got[:count]


def bodies(events):
    return [event if isinstance(event, Exception) else event.body_as_str() for event in events]


def layout(event):
    same((event.message_id, event.correlation_id, event.content_type, event.properties), ("m-one", "c", "text/plain", {b"level": b"high"}))
    system = event.system_properties
    same((system[b"iothub-connection-device-id"], system[b"iothub-message-source"]), (b"pump", b"Telemetry"))
    same(json.loads(system[b"iothub-connection-auth-method"])["scope"], "device")
    assert abs(event.enqueued_time.timestamp() - time.time()) < 600, event.enqueued_time


def reads(options):
    with EventHubConsumerClient.from_connection_string(HUB, "$Default", connection_verify=CA, **options) as client:
        hub = client.get_eventhub_properties()
        same((hub["eventhub_name"], hub["partition_ids"]), (HOST, PARTITIONS))
        [partition] = [it for it in map(client.get_partition_properties, PARTITIONS) if not it["is_empty"]]
    number = partition["id"]
    one, two, three = events = read(options, number, "-1", 3)
    same(bodies(events), ["one", "two", "three"])
    layout(one)
    assert two.sequence_number > one.sequence_number + 1, "there is a gap"
    # The lag is 0, although a twin change follows in the stream.
    same((three.last["sequence_number"], three.last["offset"]), (three.sequence_number, three.offset))
    same((partition["last_enqueued_sequence_number"], partition["last_enqueued_offset"]), (three.sequence_number, three.offset))
    return number, events


def starts(options, number, one, two, _three):
    between = one.enqueued_time + (two.enqueued_time - one.enqueued_time) / 2
    for start, inclusive, first in [(one.offset, False, "two"), (two.sequence_number, True, "two"), (two.sequence_number, False, "three"), (between, False, "two")]:
        same(bodies(read(options, number, start, 1, starting_position_inclusive=inclusive)), [first])


def latest(options, number):
    with receiving(options, number, "@latest", prefetch=1) as got:
        # The SDK does not say when its link is attached.
        until("a new message", lambda: send(session, "pump", "new") and got)
        same(bodies(got[:1]), ["new"])


def commands(transport):
    registry = IoTHubRegistryManager.from_connection_string(drover("policies connection-string service"), transport)
    system = {"messageId": transport.name, "correlationId": "c", "contentType": "text/plain", "expiryTimeUtc": int(time.time() + 600) * 1000}
    registry.send_c2d_message("pump", "open", {**system, "rate": "7"})
    mailbox = f"https://{HOST}:{os.environ['HTTPS_PORT']}/devices/pump/messages/devicebound"
    session.headers["Authorization"], session.params = token("/devices/pump"), {"api-version": "2021-04-12"}
    got = session.get(mailbox)
    same([got.text, *(got.headers[f"iothub-{name}"] for name in ("messageid", "correlationid", "app-rate"))], ["open", transport.name, "c", "7"])
    session.delete(f"{mailbox}/{got.headers['etag'].strip(chr(34))}").raise_for_status()
    try:
        registry.send_c2d_message("stranger", "open")
    except Exception as error:
        same(str(error), "C2D message send failure")
    else:
        raise AssertionError("a command for an unknown device was accepted")


def main():
    use_ports()
    drover(f"devices create pump --primary-key {KEY}")
    headers = {"iothub-correlationid": "c", "iothub-contenttype": "text/plain", "iothub-app-level": "high"}
    for body in ("one", "two", "three"):
        assert send(session, "pump", body, **headers, **{"iothub-messageid": f"m-{body}"})
        drover(f'twins patch pump --tags {{"after":"{body}"}}')
    # This SDK ignores the port in a connection string.
    tls = {"transport_type": TransportType.Amqp, "custom_endpoint_address": f"{HOST}:{os.environ['AMQPS_PORT']}"}
    websocket = {"transport_type": TransportType.AmqpOverWebsocket, "custom_endpoint_address": f"{HOST}:{os.environ['HTTPS_PORT']}"}
    libraries = [tls, {**tls, "uamqp_transport": True}]
    for options in libraries:
        print("reads with", options)
        reads({**options, **websocket})
        number, events = reads(options)
        starts(options, number, *events)
    for options in libraries:
        latest(options, number)
    for transport in uamqp.TransportType:
        commands(transport)


main()
