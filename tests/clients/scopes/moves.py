"""A scoped caller cannot widen its scope, and loses a device at once when an administrator moves it."""

import json
import threading

from fleet import NORTH, REFUSAL, SCOPE, SOUTH, create, drover, north, owner, retag, same, send, stamp

MOVED = json.dumps({"site": "east"})


def scopes_that_make_no_sense():
    for permissions, scope, advice in [
        ("cluster-admin", SCOPE, "not both"),
        ("device-connect", SCOPE, "device-connect cannot be limited"),
        ("service-read", "properties.reported.site = 'north'", "use only tags.NAME and deviceId"),
    ]:
        put = drover("policies", "put", "odd", "--permissions", permissions, "--scope", scope)
        assert put.returncode and advice in put.stderr, put
    assert "not both" in drover("policies", "put", "north", "--permissions", "cluster-admin").stderr, "a put keeps the scope"


def edits_of_the_tag():
    twin = owner.call("Twins/GetTwin", device_id="n-fan")
    lines = [json.dumps({"id": "n-fan", "importMode": mode, "tags": {"site": "east"}}) for mode in ("updateTwin", "createOrUpdate")]
    for name, request in [
        ("Twins/PatchTwin", {"device_id": "n-fan", "tags": MOVED}),
        ("Twins/PatchTwin", {"device_id": "n-fan", "tags": '{"site": null}'}),
        ("Twins/PatchTwin", {"device_id": "n-gate~lamp", "tags": MOVED}),
        ("Twins/ReplaceTwin", {"device_id": "n-fan", "desired": "{}"}),
        *(("Devices/ImportDevices", {"lines": [line]}) for line in lines),
    ]:
        assert "you cannot change or remove the tags" in north.outcome(name, request)[1], request
    for request, body in [("PATCH /twins/n-fan", {"tags": SOUTH}), ("PUT /twins/n-fan", {}), ("POST /devices", [json.loads(lines[0])])]:
        assert "you cannot change or remove the tags" in north.rest(request, body).text, request
    job = {"jobId": "move", "type": "scheduleUpdateTwin", "queryCondition": "*", "updateTwin": {"tags": NORTH}}
    assert REFUSAL in north.rest("PUT /jobs/v2/move", job).text
    for kind in ("asset", "configuration", "device-type", "halt", "job"):
        assert REFUSAL in north.outcome("Definitions/PutDefinition", {"kind": kind, "name": "all", "document": "{}"})[1], kind
    same(owner.call("Twins/GetTwin", device_id="n-fan"), twin)


def a_race_does_not_take_a_device_back():
    create(owner, "racer", NORTH)
    for _ in range(10):
        retag("racer", site="north")
        writing, is_moved = threading.Semaphore(0), threading.Event()

        def write():
            while not is_moved.is_set():
                north.outcome("Twins/ReplaceTwin", {"device_id": "racer", "tags": json.dumps(NORTH)})
                writing.release()

        writers = [threading.Thread(target=write) for _ in range(4)]
        for writer in writers:
            writer.start()
        writing.acquire()
        retag("racer", site="east")
        is_moved.set()
        for writer in writers:
            writer.join()
        same(json.loads(owner.call("Twins/GetTwin", device_id="racer").tags)["site"], "east")


def a_reused_id_brings_no_history():
    create(owner, "reused", SOUTH)
    send("reused", south=1)
    then = stamp()
    while stamp() == then:
        pass
    owner.call("Devices/DeleteDevice", id="reused")
    create(north, "reused", NORTH)
    assert "south" in owner.outcome("Past/GetDeviceThen", {"device_id": "reused", "time": then})[1]
    requests = [("Past/GetDeviceThen", {"device_id": "reused", "time": then}), ("Readings/GetNewestReadings", {"device_id": "reused"})]
    for name, request in requests + [("Messages/ReadStream", {"shard": shard, "sources": ["telemetry", "lifecycle"]}) for shard in range(4)]:
        assert "south" not in north.outcome(name, request)[1], name


def read_until(stream, wanted):
    text = ""
    while wanted not in text:
        text += str(next(stream))
    return text


def open_streams_follow_the_tags():
    for device, tags in {"mover": NORTH, "mover~child": {}, "comer": {}}.items():
        create(owner, device, tags)
    follow = {"messages": [{}], "readings": [{}], "senders": True, "devices": {}, "alarms": True}
    requests = {"Messages/Tail": {}, "Devices/WatchDevices": {}, "Alarms/WatchAlarms": {}, "Views/Follow": follow}
    streams = {name: north.open(name, request) for name, request in requests.items()}
    whole, query = owner.open("Views/Follow", follow), north.open("Queries/WatchQuery", {"query": "SELECT deviceId FROM devices"})
    for stream in (*streams.values(), whole):
        stream.initial_metadata()
    assert "south" not in read_until(query, "up_to_date")

    def act(device, word):
        """Causes a message, an event and an alarm."""
        send(device, temperature=60, word=word)
        owner.call("Twins/PatchTwin", device_id=device, desired=json.dumps({"word": word}))

    def all_read_until(device):
        for name, stream in streams.items():
            assert "south" not in (text := read_until(stream, device)), (name, text)

    act("mover", "here")
    send("mover~child", word="here")
    all_read_until('"mover"')
    retag("mover", site="east")
    owner.call("Alarms/HandleAlarm", device_id="mover", rule="hot", comment="south")
    create(owner, "south-new", SOUTH)
    for device in ("south-new", "mover~child", "mover"):
        act(device, "south")
    # The node has received all of it before the last device acts.
    send("mover", word="the last one")
    read_until(whole, "the last one")
    retag("comer", site="north")
    act("comer", "here")
    all_read_until("comer")
    changes = [next(query) for _ in range(3)]
    same(sorted((it.WhichOneof("change"), it.left.device_id or it.entered.device.device_id) for it in changes), [("entered", "comer"), ("left", "mover"), ("left", "mover~child")])
    north.call("Devices/DeleteDevice", id="comer")
    read_until(streams["Devices/WatchDevices"], "DELETED")


for step in (scopes_that_make_no_sense, edits_of_the_tag, a_race_does_not_take_a_device_back, a_reused_id_brings_no_history, open_streams_follow_the_tags):
    print("step", step.__name__)
    step()
