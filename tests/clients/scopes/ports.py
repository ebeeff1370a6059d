"""Tries every REST path, SQL table and MQTT filter as a scoped caller, and works with Azure's service SDK.

The paths and filters are read from the hub's source, and the tables from its catalog. One that no list here names fails the test.
"""

import os
import re
import socket
import ssl

from azure.iot.hub import IoTHubRegistryManager
from azure.iot.hub.protocol import models

from fleet import CHECKOUT, HOST, KEY, NORTH, OWN, REFUSAL, create, north, owner, same, state_of_others, token, web

DEVICE, MODULE = "/devices/{device}", "/devices/{device}/modules/{module}"
CALL = {"methodName": "reboot", "payload": 1}
# With their bodies, in the order of the calls.
OF_A_DEVICE = {
    f"PUT {MODULE}": {},
    **dict.fromkeys([f"GET {DEVICE}", f"GET {DEVICE}/modules", f"GET {MODULE}", "GET /twins/{device}", "GET /twins/{device}/modules/{module}"]),
    **dict.fromkeys([f"{method} /twins/{{device}}{module}" for method in ("PATCH", "PUT") for module in ("", "/modules/{module}")], {"tags": NORTH}),
    f"PUT {DEVICE}": {"status": "enabled"},
    "GET /digitaltwins/{device}": None,
    "PATCH /digitaltwins/{device}": [{"op": "add", "path": "/rate", "value": 1}],
    "POST /twins/{device}/methods": CALL,
    "POST /twins/{device}/modules/{module}/methods": CALL,
    "POST /digitaltwins/{device}/commands/{command}": 1,
    "POST /digitaltwins/{device}/components/{component}/commands/{command}": 1,
    f"POST {DEVICE}/messages/devicebound": "open",
    f"POST {MODULE}/messages/devicebound": "open",
    **dict.fromkeys([f"DELETE {DEVICE}/commands", f"DELETE {MODULE}", f"DELETE {DEVICE}"]),
}
# `with_the_sdk` calls them.
OF_THE_FLEET = ["GET /devices", "POST /devices", "POST /devices/query", "POST /devices/keys/regenerate", "GET /statistics/devices", "GET /statistics/service"]
REFUSED = [
    *"""GET /configurations, GET /configurations/{id}, PUT /configurations/{id}, DELETE /configurations/{id}, POST /configurations/testQueries,
    POST /devices/{device}/applyConfigurationContent, GET /messages/serviceBound/feedback, DELETE /messages/serviceBound/feedback/{lock},
    POST /messages/serviceBound/feedback/{lock}/abandon, POST /jobs/create, GET /jobs, GET /jobs/{job}, DELETE /jobs/{job}, PUT /jobs/v2/{job},
    GET /jobs/v2/{job}, POST /jobs/v2/{job}/cancel, GET /jobs/v2/query, GET /registrations/{id}, POST /registrations/{id}/query,
    DELETE /registrations/{id}""".replace(",\n    ", ", ").split(", "),
    *(
        request.replace("@", kind)
        for kind in ("/enrollments", "/enrollmentGroups")
        for request in ("GET @/{id}", "PUT @/{id}", "DELETE @/{id}", "POST @", "POST @/query", "POST @/{id}/attestationmechanism")
    ),
]
TABLES = "alarms asset_members assets audit commands devices events geofences latest messages modules readings readings_hourly type_readings".split()
FILTERS = """$dps/registrations/res/# $iothub/methods/POST/# $iothub/twin/PATCH/properties/desired/# $iothub/twin/res/#
    devices/+/messages/devicebound/# /messages/devicebound/# /# /inputs/# $drover/#""".split()


def source(*patterns):
    """The product code of files, without their tests."""
    files = [file for pattern in patterns for file in sorted(CHECKOUT.glob(pattern)) if file.name != "tests.rs"]
    return "".join(file.read_text().split("#[cfg(test)]\nmod tests {")[0] for file in files)


def filled(request, device):
    return re.sub(r"\{\*?\w+\}", "x", request.replace("{device}", device))


def rest():
    served = set(re.findall(r'"((?:GET|PUT|POST|PATCH|DELETE) /[^" ]*)"', source("node/http/src/service/**/*.rs")))
    same(sorted(served ^ {*OF_A_DEVICE, *OF_THE_FLEET, *REFUSED}), [], "paths that only the hub or only this test knows")
    for request in REFUSED:
        answer = north.rest(filled(request, "n-pump"), {})
        assert answer.status_code == 401 and (REFUSAL in answer.text or "ClusterAdmin" in answer.text), (request, answer.text)
    create(north, "n-rest", NORTH)
    for request, body in OF_A_DEVICE.items():
        headers = {"If-Match": "*"} if request == f"PUT {DEVICE}" else {}
        missing, hidden, own = (north.rest(filled(request, device), body, **headers) for device in ("nowhere", "south-pump", "n-rest"))
        same((missing.status_code, hidden.status_code), (404, 404), request)
        same(hidden.headers["iothub-errorcode"], missing.headers["iothub-errorcode"], request)
        assert "there is no" in hidden.text and (own.ok or own.headers["iothub-errorcode"] == "DeviceNotOnline"), (request, hidden.text, own.text)


def paths_of_devices():
    """A scope excludes device-connect, so its token opens no path of a device: telemetry, uploads, firmware, provisioning."""
    prefixes = {"devices/mod.rs": f"{DEVICE}/messages/", "firmware/ddi.rs": "/default/controller/v1/{device}", "firmware/mod.rs": "", "server/registrations.rs": ""}
    with_routes = {str(file.relative_to(CHECKOUT / "node/http/src")) for file in CHECKOUT.glob("node/http/src/**/*.rs") if ".route(" in file.read_text()}
    same(sorted(with_routes - {*prefixes, "server/landing_page.rs", "service/router.rs"}), [], "files with routes that this test does not know")
    for file, prefix in prefixes.items():
        routes = re.findall(r'\.route\((&at\()?"([^"]*)"\)?, (\w+)\(', source(f"node/http/src/{file}"))
        assert routes, file
        for is_relative, path, method in routes:
            request = filled(f"{method.upper()} {prefix if is_relative else ''}{path}", "n-fan")
            body = None if method == "get" else {"blobName": "a", "correlationId": "a", "isSuccess": True, "registrationId": "x"}
            # The hub closes a connection whose body it has not read.
            web.close()
            answer = north.rest(request, body)
            assert answer.status_code in (401, 403, 404), (request, answer.status_code, answer.text)


def with_the_sdk():
    registry = IoTHubRegistryManager.from_connection_string(f"HostName={HOST}:{os.environ['HTTPS_PORT']};SharedAccessKeyName=north;SharedAccessKey={KEY}")
    same(sorted(it.device_id for it in registry.get_devices()), sorted(OWN))
    same(sorted(it.device_id for it in registry.query_iot_hub(models.QuerySpecification(query="SELECT * FROM devices")).items), sorted(OWN))
    same(registry.get_device_registry_statistics().total_device_count, len(OWN))
    same(registry.get_service_statistics().connected_device_count, 0)
    # Back ends send the whole twin back, with the tag of their scope.
    twin = registry.get_twin("n-fan")
    twin.properties.desired["rate"] = 7
    same(registry.update_twin("n-fan", twin, twin.etag).properties.desired["rate"], 7)
    same(registry.replace_twin("n-fan", twin).tags, NORTH)
    rotated = north.rest("POST /devices/keys/regenerate", {"policyKey": "secondaryKey", "devices": [{"id": "n-fan"}, {"id": "south-pump"}]}).json()
    same(([it["id"] for it in rotated["rotatedKeys"]], [it["errorCode"] for it in rotated["errors"]]), (["n-fan"], ["DeviceNotFound"]))
    entries = [{"id": "n-fan", "importMode": "updateTwin", "tags": {"floor": 1}}, {"id": "south-pump", "importMode": "delete"}]
    same([(it["deviceId"], it["errorCode"]) for it in north.rest("POST /devices", entries).json()["errors"]], [("south-pump", "DeviceNotFound")])


def sql():
    """`tables.py` compares the rows of each table."""
    catalog = "SELECT table_name FROM information_schema.tables WHERE table_schema = 'public'"
    with owner.connect() as hub, north.connect() as own:
        same(sorted(name for (name,) in hub.execute(catalog)), TABLES, "the tables of the catalog")
        tables = sorted(name for (name,) in own.execute(catalog))
        same(tables, [it for it in TABLES if it != "audit"])
        for table in tables:
            assert "south" not in str(own.execute(f"SELECT * FROM {table}").fetchall()), table
    assert north.outcome("Sql/QuerySql", {"statement": "SELECT * FROM audit"})[0] != "OK"


def subscribe(client, user, password):
    """Sends CONNECT and SUBSCRIBE of MQTT 3.1.1 at once. Returns the return code, and whether the subscription was answered."""

    def text(value):
        return len(value).to_bytes(2, "big") + value.encode()

    def packet(kind, body):
        return bytes([kind, len(body) % 128 + 128, len(body) // 128] if len(body) > 127 else [kind, len(body)]) + body

    connect = packet(0x10, text("MQTT") + b"\x04\xc2\x00\x3c" + text(client) + text(user) + text(password))
    filters = [f"devices/{client}{it}" if it.startswith("/") else it for it in FILTERS]
    context = ssl.create_default_context(cafile=os.environ["CA"])
    with context.wrap_socket(socket.create_connection((HOST, int(os.environ["MQTTS_PORT"])), 60), server_hostname=HOST) as link:
        link.sendall(connect + packet(0x82, b"\x00\x01" + b"".join(text(it) + b"\x00" for it in filters)))
        answer = link.makefile("rb").read(5)
    return answer[3], answer[4:] == b"\x90"


def mqtt():
    """The broker admits devices and its own users, and no policy. So the login refuses all filters."""
    served = re.findall(r'"([^"\n]*#)"', source("node/mqtt/src/topics.rs"))
    served += [f"{it}#" for it in re.findall(r'const HUB: &str = "([^"]+)"', source("node/mqtt/src/broker/**/*.rs"))]
    same(sorted(served), sorted(FILTERS), "the filters of the hub")
    as_device = f"{HOST}/n-fan/?api-version=2021-04-12"
    same(subscribe("n-fan", as_device, token("/devices/n-fan")), (0, True), "the device's own key")
    for user, password in [(as_device, north.token), (as_device, token("/devices/n-fan", "north")), ("north", KEY), ("north", north.token)]:
        code, is_answered = subscribe("n-fan", user, password)
        assert code in (4, 5) and not is_answered, (user, code)


before = state_of_others()
for step in (rest, paths_of_devices, with_the_sdk, sql, mqtt):
    print("step", step.__name__)
    step()
same(state_of_others(), before)
