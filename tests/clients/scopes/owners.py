"""A scoped caller saves its own rules, dashboards, drawings and geofences. They reach only its devices, and it finds no others."""

import json
import pathlib
import subprocess
import tempfile
from os import environ

from fleet import CANARY, CIRCLE, HOST, KEY, NORTH, SOUTH, SOUTH_SCOPE, create, define, north, owner, retag, same, send, south, state_of_others, until


def put(kind, name, document, caller=north):
    return caller.outcome("Definitions/PutDefinition", {"kind": kind, "name": name, "document": json.dumps(document)})


def listed(kind, caller=north):
    return [it.name for it in caller.call("Definitions/ListDefinitions", kind=kind).definitions]


def delete(kind, name):
    north.call("Definitions/DeleteDefinition", kind=kind, name=name)


def alarms(device, caller=owner):
    return [it.rule for it in caller.call("Alarms/ListAlarms", device_id=device).alarms]


def a_taken_name_is_free_in_another_scope():
    before = {kind: listed(kind, owner) for kind in ("rule", "dashboard", "drawing", "geofence")}
    for kind, document in [("rule", {"when": "speed > 9"}), ("dashboard", {"widgets": []}), ("drawing", {"svg": "<svg/>"}), ("geofence", CIRCLE)]:
        made = north.call("Definitions/PutDefinition", kind=kind, name=CANARY, document=json.dumps(document), if_match="0")
        assert made.name.startswith(f"{CANARY}@") and made.name not in before[kind], made
        same(north.call("Definitions/GetDefinition", kind=kind, name=CANARY), made)
        assert made.name not in listed(kind, south), kind
        delete(kind, CANARY)
        same(listed(kind, owner), before[kind])
    assert "give your own" in put("dashboard", "theirs", {"scope": SOUTH_SCOPE, "widgets": []})[1]
    assert "only a definition without a scope" in put("dashboard", "ours", {"shared": True, "widgets": []})[1]
    same(north.outcome("Definitions/DeleteDefinition", {"kind": "rule", "name": "hot"})[0], "NOT_FOUND")


def foreign_targets_and_geofences_look_missing():
    for rule, hidden in [
        (lambda it: {"when": "speed > 9", "command": "stop", "to": ["n-fan", it]}, "south-pump"),
        (lambda it: {"when": "speed > 9", "canary": 1, "stable": {"when": "speed > 9", "command": "stop", "to": it}}, "n-gate~south-lamp"),
        (lambda it: {"when": f"INSIDE('{it}')"}, CANARY),
    ]:
        status, text = put("rule", "far", rule("nowhere"))
        assert status == "INVALID_ARGUMENT" and "there is no" in text, text
        same(put("rule", "far", rule(hidden)), (status, text.replace("nowhere", hidden)))
    # The operator's private rule also sends commands to this device.
    draft = json.dumps({"when": "temperature > 9", "command": "stop", "to": "n-fan"})
    same([len(it.call("Alarms/CheckRule", name="new", document=draft).warnings) for it in (north, owner)], [0, 1])


def a_rule_reaches_only_its_own_devices():
    create(owner, "o-own", NORTH)
    create(owner, "o-other", SOUTH)
    define("geofence", "yard", CIRCLE, north)
    rule = define("rule", "away", {"when": "level > 0 AND NOT INSIDE('yard')", "desired": {"home": True}}, north).name
    theirs = define("rule", "away", {"when": "level > 0", "text": CANARY}, south).name

    def both_alarms():
        for device in ("o-other", "o-own"):
            send(device, level=1, latitude=1, longitude=2)
        return alarms("o-own") and alarms("o-other")

    until("the alarms of both sites", both_alarms)
    same([alarms("o-own"), alarms("o-other")], [[rule], [theirs]])
    assert "home" not in str(owner.call("Twins/GetTwin", device_id="o-other"))
    retag("o-other", site="north")
    until("the end of the former site's alarm", lambda: theirs not in alarms("o-other"))
    north.call("Alarms/ListAlarms", device_id="o-other", include_cleared=True)
    status, text = north.outcome("Sql/QuerySql", {"statement": "SELECT rule, text FROM alarms"})
    assert status == "OK" and rule in text and theirs not in text and "other-scope" not in text, text
    for shard in range(4):
        north.call("Messages/ReadStream", shard=shard, sources=["alarms"])
    assert "uses it" in north.outcome("Definitions/DeleteDefinition", {"kind": "geofence", "name": "yard"})[1]
    delete("rule", "away")
    south.call("Definitions/DeleteDefinition", kind="rule", name="away")
    for device in ("o-own", "o-other"):
        owner.call("Devices/DeleteDevice", id=device)


def a_type_or_a_drawing_becomes_visible_when_the_operator_uses_it():
    define("device-type", "reefer", {"readings": {"speed": {"label": "Speed"}}})
    define("drawing", "hall", {"svg": "<svg/>"})
    reads = [("Types/GetType", {"name": "reefer"}), ("Definitions/GetDefinition", {"kind": "drawing", "name": "hall"})]
    same([north.outcome(*it)[0] for it in reads], ["NOT_FOUND"] * 2)
    for name in ("reefer", "nowhere"):
        refused = north.outcome("Twins/PatchTwin", {"device_id": "n-fan", "tags": json.dumps({"deviceType": name})})[1]
        assert f"no device of the scope has the type {name}" in refused, refused
    create(owner, "o-typed", {**NORTH, "deviceType": "reefer"})
    define("dashboard", "hall", {"shared": True, "widgets": [{"show": "drawing", "drawing": "hall"}]})
    same([north.outcome(*it)[0] for it in reads], ["OK"] * 2)
    same(listed("device-type"), ["reefer"])
    owner.call("Devices/DeleteDevice", id="o-typed")


def files_apply_twice_and_the_quota_holds():
    program, *connection = json.loads(environ["DROVER"])
    connection[-1] = f"HostName={HOST};SharedAccessKeyName=north;SharedAccessKey={KEY}"
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "dashboard").mkdir()
        for number in range(10):
            pathlib.Path(folder, "dashboard", f"b{number}.json").write_text('{"widgets": []}')
        for result in ("10 changed", "0 changed, 10 unchanged"):
            applied = subprocess.run([program, "apply", "-f", folder, "--prune", *connection], text=True, capture_output=True, check=False)
            assert result in applied.stdout, applied
    assert "a scope may have 10 saved dashboards" in put("dashboard", "more", {"widgets": []})[1]
    same([put("dashboard", "more", {"widgets": []}, it)[0] for it in (south, owner)], ["OK", "OK"])


before = state_of_others()
for step in (
    a_taken_name_is_free_in_another_scope,
    foreign_targets_and_geofences_look_missing,
    a_rule_reaches_only_its_own_devices,
    a_type_or_a_drawing_becomes_visible_when_the_operator_uses_it,
    files_apply_twice_and_the_quota_holds,
):
    print("step", step.__name__)
    step()
same(state_of_others(), before)
