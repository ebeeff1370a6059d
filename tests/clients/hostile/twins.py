"""Stores many large twins and patches, and then sends small requests that could decode them all at once."""

import json
import threading

from hub import attempt, watch
from fleet import owner, same, stamp
from links import Mqtt
from values import KB, compact, fat

# Each value takes 2.9 MB, so all together take more than one input may.
COUNT, VALUE, SECRET = 120, json.loads(fat(25 * KB)), "the-token-of-the-gateway"
NAMES, ATTRIBUTES = [f"c{number}" for number in range(COUNT)], "v1/gateway/attributes"


def at_once(name, requests):
    for call in [owner.open(name, it) for it in requests]:
        same(len(list(call)), 1, name)


def store():
    owner.call("Devices/CreateDevice", id="gw", tags=compact({"deviceType": "thingsboard"}), authentication={"token": {"secret": SECRET}})
    link = Mqtt("gw", SECRET)
    for name in NAMES:
        assert link.send(ATTRIBUTES, compact({name: {"a": VALUE}}).encode())
        assert link.send("v1/devices/me/attributes", compact({"a": VALUE, "last": name}).encode())
    assert link.send("v1/gateway/telemetry", compact({"c0": [{"a": json.loads(fat(150 * KB))}]}).encode())


def reconnect():
    assert Mqtt("gw", SECRET, filters=[ATTRIBUTES]).send("v1/gateway/telemetry", compact(dict.fromkeys(NAMES, [{"t": 1}])).encode())


def import_tags():
    lines = [compact({"id": f"gw~{it}", "tags": {"site": "north"}}) for it in NAMES[:100]]
    same(str(owner.call("Devices/ImportDevices", lines=lines)).count("changed: true"), len(lines), "changed devices")


def look_back(time):
    # The hub searches all earlier events for the former value of this tag.
    owner.call("Twins/PatchTwin", device_id="gw", tags='{"new":1}')
    assert NAMES[-1] in str(owner.call("Past/GetDeviceThen", device_id="gw", time=time))


threading.Thread(target=watch, daemon=True).start()
store()
attempt("all children connect", reconnect)
connected = stamp()
attempt("small patches", at_once, "Twins/PatchTwin", [{"device_id": "gw", "tags": '{"a":1}'}] * COUNT)
attempt("the past", look_back, connected)
attempt("readings", at_once, "Readings/GetNewestReadings", [{"device_id": "gw~c0"}] * 32)
attempt("an import", import_tags)
attempt("deletions", at_once, "Devices/DeleteDevice", [{"id": f"gw~{it}"} for it in NAMES])
