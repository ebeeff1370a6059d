"""A thing with the SDK of AWS IoT. Arguments: TLS port, CA, certificate, key."""

import json
import queue
import sys
import time

import awsiot
from awscrt import mqtt, mqtt_request_response
from awsiot import iotshadow, mqtt_connection_builder

THING = "thing"
ONCE = mqtt.QoS.AT_LEAST_ONCE

port, ca, certificate, key = sys.argv[1:]
connection = mqtt_connection_builder.mtls_from_path(
    certificate, key, endpoint="localhost", port=int(port), ca_filepath=ca, client_id=THING, ping_timeout_ms=60_000
)
connection.connect().result()
shadow = iotshadow.IotShadowClientV2(connection, mqtt_request_response.ClientOptions(4, 2, 60))


def get():
    return shadow.get_shadow(iotshadow.GetShadowRequest(thing_name=THING)).result()


def update(version=None, **sections):
    request = iotshadow.UpdateShadowRequest(thing_name=THING, state=iotshadow.ShadowState(**sections), version=version)
    return shadow.update_shadow(request).result()


def rejection(request):
    try:
        request()
    except awsiot.V2ServiceException as error:
        return error.modeled_error.code
    raise AssertionError("it was accepted")


first = get().version
assert update(first, desired={"mode": "eco"}, reported={"mode": "off"}).version > first
assert get().state.delta == {"mode": "eco"}
assert rejection(lambda: update(first, reported={"mode": "late"})) == 409
# Each patch is within the limit of 32 KiB, and the second one exceeds it. Its desired part must not be written either.
large = {f"key{number}": "x" * 4000 for number in range(10)}
update(reported=dict(list(large.items())[:5]))
assert rejection(lambda: update(desired={"mode": "half"}, reported=dict(list(large.items())[5:]))) == 400
assert get().state.desired == {"mode": "eco"}
shadow.delete_shadow(iotshadow.DeleteShadowRequest(thing_name=THING)).result()
assert update(reported={"model": "X1"}).state.reported == {"model": "X1"}
state = get().state
assert (state.desired, state.reported) == (None, {"model": "X1"}), state

iotshadow.IotShadowClient(connection).subscribe_to_shadow_delta_updated_events(
    iotshadow.ShadowDeltaUpdatedSubscriptionRequest(thing_name=THING),
    ONCE,
    lambda delta: print("desired", delta.state["interval"]),
)[0].result()
commands = queue.Queue()
connection.subscribe(f"{THING}/commands/cooler", ONCE, lambda topic, payload, **_: commands.put(payload))[0].result()
while commands.empty():
    connection.publish(f"{THING}/telemetry", json.dumps({"temperature": 30}), ONCE)[0].result()
    time.sleep(0.2)
print("command", json.loads(commands.get()))
sys.stdin.read()
