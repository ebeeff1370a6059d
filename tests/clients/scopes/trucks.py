"""Adds a truck that changes from the site south to north with a history cutoff. An open SQL connection follows each change."""

import json
import time

import psycopg

from fleet import CIRCLE, KEY, NORTH, SOUTH, WITH_KEY, Caller, create, define, drover, north, owner, retag, same, send, stamp, until

HOUR = {"from": stamp(-1800), "until": stamp(1800)}


def alarms(caller):
    return caller.call("Alarms/ListAlarms", device_id="truck", include_suppressed=True).alarms


def a_history_cutoff(connection):
    create(owner, "truck", SOUTH)
    owner.call("Modules/CreateModule", device_id="truck", module_id="door", authentication=WITH_KEY)
    assert "twins set-history-cutoff truck" in drover("twins", "replace", "truck", "--tags", "{}").stderr
    for tags, warns in [(SOUTH, True), ({"color": "red"}, False)]:
        same("twins set-history-cutoff truck" in drover("twins", "patch", "truck", "--tags", json.dumps(tags)).stderr, warns, tags)
    same(["site" in it.call("Cluster/GetHub").scope_tags for it in (owner, north)], [True, False])
    then, old_ms = stamp(0.002), int(time.time() * 1000) - 5000
    send("truck", temperature=77, south=1, latitude=7, longitude=7)
    send("truck/door", south=1)
    owner.call("Commands/SendCommand", device_id="truck", message_id="south")
    until("the truck's alarm", lambda: alarms(owner))
    for handling in ({"comment": "south"}, {"assign": "south"}):
        owner.call("Alarms/HandleAlarm", device_id="truck", rule="hot", **handling)
    assert "south" in str(alarms(owner))
    moved = drover("twins", "set-history-cutoff", "truck", "--tags", json.dumps(NORTH))
    same(moved.returncode, 0, moved.stderr)
    send("truck", ts=old_ms, temperature=70, south=2)
    send("truck", batch=[{"ts": old_ms + 1, "temperature": 71, "south": 3}, {"ts": int(time.time() * 1000) + 1000, "temperature": 55}])
    send("truck", temperature=56)

    truck, sources = {"device_id": "truck"}, {"sources": ["telemetry", "lifecycle", "alarms", "commands"]}
    requests = [(name, truck) for name in ("Commands/ListCommands", "Readings/GetNewestReadings")]
    requests += [("Alarms/ListAlarms", {**truck, "include_suppressed": True})]
    requests += [("Messages/ReadHistory", {**truck, **HOUR, **sources, **more}) for more in ({}, {"module_id": "door"})]
    for name, request in requests:
        assert "south" in owner.outcome(name, request)[1], name
        status, text = north.outcome(name, request)
        assert status == "OK" and "south" not in text, (name, text)
    same(len(alarms(north)), 1, "the alarm is still open")
    same([len(it.call("Readings/ListReadings", name="south", **truck, **HOUR).readings) for it in (owner, north)], [3, 0])
    same([it.outcome("Past/GetDeviceThen", {**truck, "time": then})[0] == "OK" for it in (owner, north)], [True, False])
    assert "truck" not in north.outcome("Queries/QueryDevices", {"query": "SELECT deviceId FROM devices", "time": then})[1]
    same(["truck" in it.outcome("Positions/ListPositions", {})[1] for it in (owner, north)], [True, False])
    same(sorted(connection.execute("SELECT value FROM readings WHERE device = 'truck'")), [(55,), (56,)])


def open_connections_follow(connection):
    def senders(connection):
        return {device for (device,) in connection.execute("SELECT device FROM messages")}

    for site in ("east", "north"):
        retag("n-fan", site=site)
        assert "n-fan" not in senders(connection), site
    owner.call("Twins/PatchTwin", device_id="n-fan", tags=json.dumps(NORTH), since=stamp(-86400))
    assert "n-fan" in senders(connection)

    def put(scope):
        same(drover("policies", "put", "shift", "--permissions", "service-read", "--scope", scope, "--primary-key", KEY).returncode, 0)

    put("deviceId = 'n-fan'")
    first = Caller("shift", KEY).connect()
    same(senders(first), {"n-fan"})
    put("deviceId = 'a-south'")
    try:
        senders(first)
    except psycopg.Error as error:
        assert "connect again" in str(error), error
    else:
        raise AssertionError("a connection has kept its former scope")
    with Caller("shift", KEY).connect() as second:
        same(senders(second), {"a-south"})


define("asset", "n-hall", {"inputs": {"pumps": ["n-pump", "south-pump"]}})
define("asset", "south-site", {"inputs": {"halls": ["n-hall"]}})
retag("n-hall", site="north")
define("geofence", "port", {**CIRCLE, "shared": True})
define("device-type", "reefer", {"readings": {"speed": {"label": "Speed"}}})
create(owner, "n-reefer", {**NORTH, "deviceType": "reefer"})
with north.connect() as own:
    for step in (a_history_cutoff, open_connections_follow):
        print("step", step.__name__)
        step(own)
