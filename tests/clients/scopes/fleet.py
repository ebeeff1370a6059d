"""The fleet of the tests of scopes, and a gRPC client that knows only the hub's descriptors. As a program, it creates the fleet.

The policy `north` is limited to the site north. Everything that it must not see has the word "south" in it.
Each answer that it gets, from gRPC or REST, is also searched for `CANARY`, which the other site has in all that it owns.
"""

import base64
import json
import os
import pathlib
import re
import subprocess
import sys
import time

import grpc
import requests
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import ParseDict
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

sys.path.append(str(pathlib.Path(__file__).parents[1]))
from sas_token import sign

HOST = "localhost"
HTTPS = f"https://{HOST}:{os.environ['HTTPS_PORT']}"
VERSION = {"api-version": "2021-04-12"}
CHECKOUT = pathlib.Path(__file__).parents[3]
PACKAGE = "drover.admin.v1."
PATIENCE_SECONDS = 60
KEY = base64.b64encode(b"k" * 32).decode()
SCOPE = "tags.site = 'north'"
REFUSAL = f"your access is limited to the scope {SCOPE}"

SOUTH_SCOPE = "tags.site = 'south'"
CANARY = "southern-canary"
CIRCLE = {"type": "Point", "coordinates": [8, 47], "radius": 500}

NORTH, SOUTH = {"site": "north", "kind": "pump"}, {"site": "south", "kind": "pump"}
# A child without the tag has that of its gateway.
OWN = {"n-pump": NORTH, "n-fan": NORTH, "n-gate": NORTH, "n-gate~lamp": {}}
OTHERS = {"south-pump": SOUTH, "south-pump~lamp": {}, "n-gate~south-lamp": SOUTH, **{f"{first}-south": SOUTH for first in "abcdefuvwxyz"}}
# The tags of a module do not count.
MODULES = {"n-pump": {"site": "east"}, "south-pump": NORTH}


def same(actual, expected, what=""):
    assert actual == expected, f"{what}: {actual!r} is not {expected!r}"


def until(what, look):
    """Waits until `look` returns something true, and returns that."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (seen := look()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.05)
    return seen


def drover(*words):
    program, *connection = json.loads(os.environ["DROVER"])
    return subprocess.run([program, *words, *connection], text=True, capture_output=True, check=False)


def token(path="", policy=None, key=KEY):
    return sign(HOST + path, key, policy)


def stamp(seconds_from_now=0):
    at = time.time() + seconds_from_now
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at)) + f".{int(at % 1 * 1000):03}Z"


channel = grpc.secure_channel(f"{HOST}:{os.environ['GRPC_PORT']}", grpc.ssl_channel_credentials(pathlib.Path(os.environ["CA"]).read_bytes()))
reflection = ProtoReflectionDescriptorDatabase(channel)
pool = DescriptorPool(reflection)
web = requests.Session()


def as_json(value, field=""):
    """A request as the JSON API takes it: with names in camel case, and with documents embedded."""
    if isinstance(value, dict):
        return {re.sub("_(.)", lambda found: found[1].upper(), name): as_json(member, name) for name, member in value.items()}
    if isinstance(value, list):
        return [as_json(item, field) for item in value]
    return json.loads(value) if field in ("desired", "document", "lines", "payload", "tags") else value


class Caller:
    def __init__(self, policy, key):
        self.policy, self.key, self.token = policy, key, token(policy=policy, key=key)

    def open(self, name, request):
        """Begins a call of any kind, such as `Twins/GetTwin`, and returns its responses."""
        service, method = name.split("/")
        method = pool.FindServiceByName(PACKAGE + service).methods_by_name[method]
        invoke = channel.stream_stream(f"/{PACKAGE}{name}", lambda it: it.SerializeToString(), GetMessageClass(method.output_type).FromString)
        message = ParseDict(request, GetMessageClass(method.input_type)())
        return invoke(iter([message]), metadata=[("authorization", self.token)], timeout=PATIENCE_SECONDS)

    def search(self, request, answer):
        """An error may repeat a name from the request."""
        assert self.policy != "north" or CANARY in str(request) or CANARY not in str(answer), (request, answer)
        return answer

    def call(self, name, /, **request):
        (response,) = self.open(name, request)
        self.search((name, request), response)
        return response

    def outcome(self, name, request):
        """The status of a call, and its responses or its error as text."""
        try:
            return "OK", self.search((name, request), "".join(map(str, self.open(name, request))))
        except grpc.RpcError as error:
            return error.code().name, self.search((name, request), error.details())

    def by_json(self, name, request):
        """Makes the same call with the JSON API, and returns its status and its text."""
        answer = web.post(f"{HTTPS}/api/v1/{name}", json=as_json(request), headers={"Authorization": f"Bearer {self.token}"}, timeout=PATIENCE_SECONDS)
        return answer.status_code, self.search((name, request), answer.text)

    def connect(self):
        """A connection to the SQL port. Only some tests have its driver."""
        import psycopg

        return psycopg.connect(host=HOST, port=os.environ["SQL_PORT"], dbname="hub", user=self.policy, password=self.key, sslmode="require", autocommit=True)

    def rest(self, request, body=None, **headers):
        method, path = request.split(" ")
        answer = web.request(method, HTTPS + path, params=VERSION, json=body, headers={"Authorization": self.token, **headers}, timeout=PATIENCE_SECONDS)
        self.search((request, body), (answer.headers, answer.text))
        return answer


given = dict(part.split("=", 1) for part in os.environ["HUB"].split(";"))
owner, north = Caller(given["SharedAccessKeyName"], given["SharedAccessKey"]), Caller("north", KEY)
south = Caller("south", KEY)
WITH_KEY = {"sas": {"primary_key": KEY, "secondary_key": KEY}}


def create(caller, device, tags):
    return caller.call("Devices/CreateDevice", id=device, tags=json.dumps(tags), authentication=WITH_KEY)


def retag(device, **tags):
    owner.call("Twins/PatchTwin", device_id=device, tags=json.dumps(tags))


def send(device, **body):
    """Sends telemetry. `device/module` names a module."""
    path = "/devices/" + device.replace("/", "/modules/")
    web.post(f"{HTTPS}{path}/messages/events", params=VERSION, json=body, headers={"Authorization": token(path)}, timeout=PATIENCE_SECONDS).raise_for_status()


def define(kind, name, document, caller=owner):
    return caller.call("Definitions/PutDefinition", kind=kind, name=name, document=json.dumps(document))


def state_of_others():
    """Changes if anything was done to a device outside the scope."""
    calls = ["Twins/GetTwin", "Commands/ListCommands", "Modules/ListModules"]
    return [(owner.call("Devices/GetDevice", id=it).etag, [owner.call(name, device_id=it) for name in calls]) for it in OTHERS]


def hide_canaries():
    """The other site has definitions of its own, and the operator has some for it. None of these rules raises an alarm."""
    define("policy", "south", {"permissions": ["service-connect"], "scope": SOUTH_SCOPE, "primaryKey": KEY, "secondaryKey": KEY})
    for caller in (owner, south):
        define("geofence", CANARY, CIRCLE, caller)
        define("drawing", CANARY, {"svg": f"<svg><text>{CANARY}</text></svg>"}, caller)
        define("rule", CANARY, {"when": f"speed > 500 AND INSIDE('{CANARY}')", "text": CANARY, "command": CANARY}, caller)
        define("dashboard", CANARY, {"title": CANARY, "widgets": [{"show": "alarms"}]}, caller)
    define("device-type", CANARY, {"readings": {"speed": {"label": CANARY}}})
    define("query", CANARY, {"query": f"SELECT deviceId FROM devices WHERE tags.note = '{CANARY}'"})
    define("statement", CANARY, {"sql": f"SELECT '{CANARY}'"})
    define("route", CANARY, {"source": "telemetry", "url": f"http://localhost:1/{CANARY}", "enabled": False})
    retag("south-pump", note=CANARY)
    send("south-pump", note=CANARY)


def main():
    made = drover("policies", "put", "north", "--permissions", "registry-write,service-connect", "--scope", SCOPE, "--primary-key", KEY)
    assert SCOPE in made.stdout, made
    define("rule", "hot", {"when": "temperature > 50", "text": "Too hot", "shared": True, "enabled": True, "group": {"by": "tags.kind", "atLeast": 2, "wait": "1h"}})
    own, other = ({"device": device, "reading": "temperature"} for device in ("n-pump", "south-pump"))
    define("dashboard", "pumps", {"title": "Pumps", "shared": True, "widgets": [{**own, "lines": [other]}, other, {"show": "table", "readings": ["temperature"]}]})
    define("dashboard", "south", {"shared": True, "widgets": [other]})
    for device, tags in {**OWN, **OTHERS}.items():
        create(owner, device, tags)
        send(device, temperature=20 if device in OWN else 40, latitude=1, longitude=2)
    for device, tags in MODULES.items():
        owner.call("Modules/CreateModule", device_id=device, module_id="ai", tags=json.dumps(tags), authentication=WITH_KEY)
        send(f"{device}/ai", load=1)
        owner.call("Commands/SendCommand", device_id=device, message_id="first")
    hide_canaries()

    def common_alarm():
        # A new rule begins within moments.
        for device in MODULES:
            send(device, temperature=60)
        return any(alarm.device_count == 2 for alarm in owner.call("Alarms/ListAlarms").alarms)

    until("one alarm for both sites", common_alarm)


if __name__ == "__main__":
    main()
