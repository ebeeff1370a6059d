"""The hub dials only the listed networks, and only an administrator chooses addresses and registers."""

import json
import select
import socket

from plant import PUMP, add_host, command, desire, ends, has_problem, host, polled, polled_again, reports, run, samples
from fleet import KEY, NORTH, SCOPE, Caller, define, north, owner, retag, same, stamp
from machines import IP, Libmodbus, Proxy, mbpoll

pump = Proxy(Libmodbus())
# The setting does not list this address.
forbidden = socket.create_server(("127.0.0.1", 0))
PORT = forbidden.getsockname()[1]


def with_register(**keys):
    return {"modbus": {"base": 0, "order": "ABCD", "registers": {"x": keys}}}


def begin():
    define("device-type", "pump", PUMP)
    add_host("works", pump, {"own": "pump", "south": "pump"})
    for unit in ("own", "south"):
        polled(f"works~{unit}")


def networks():
    unlisted = "no connection: the address is not in the setting modbus.networks"
    names = {it: unlisted for it in ("127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "0.0.0.0")}
    # The setting lists a network that contains these.
    names |= {it: "no connection: link-local addresses are refused" for it in ("169.254.7.7", "[::ffff:169.254.7.8]")}
    for number, name in enumerate(names):
        define("modbus-host", f"far-{number}", host(pump, {"p": "pump"}, address=f"{name}:{PORT}"))
    for number, problem in enumerate(names.values()):
        has_problem(f"far-{number}~p", problem)
        previewed = owner.call("Types/PreviewRegisters", name="pump", device_id=f"far-{number}~p").values
        same(({it.problem for it in previewed}, samples(f"far-{number}~p")), ({problem}, []))
    same(select.select([forbidden], [], [], 0)[0], [], "connections to the forbidden address")


def bad_input():
    """Each error names its key."""
    units = {f"u{number}": "pump" for number in range(248)}
    for kind, document, key in [
        ("device-type", with_register(holding=65536, type="uint16"), "registers.x.holding"),
        ("device-type", with_register(holding=65535, type="uint32"), "registers.x.holding"),
        ("device-type", with_register(holding=1, type="uint16", bit=0, write=6), "registers.x."),
        ("device-type", with_register(input=1, type="uint16", write=6), "registers.x.write"),
        ("device-type", with_register(holding=1, type="uint16", exponentAt=200), "registers.x.exponentAt"),
        ("device-type", {"modbus": {"registers": PUMP["modbus"]["registers"]}}, "modbus.base"),
        ("modbus-host", host(pump, {}), "address"),
        ("modbus-host", host(pump, {"p": "absent"}, address=f"{IP}:1"), "units.p.type"),
        ("modbus-host", host(pump, units, address=f"{IP}:1"), "units"),
    ]:
        status, text = owner.outcome("Definitions/PutDefinition", {"kind": kind, "name": "bad", "document": json.dumps(document)})
        assert status in ("INVALID_ARGUMENT", "FAILED_PRECONDITION") and key in text, (document, status, text)
    for name, request in [("Types/DeleteType", {}), ("Types/PutType", {"document": "{}", "force": True})]:
        status, text = owner.outcome(name, {"name": "pump", **request})
        assert status != "OK" and "host" in text, (name, status, text)


def administrators_only():
    """The engineer has each permission but `cluster-admin`."""
    rights = {"permissions": ["registry-write", "service-connect"], "primaryKey": KEY, "secondaryKey": KEY}
    define("policy", "engineer", rights)
    define("policy", "north", {**rights, "scope": SCOPE})
    define("device-type", "unused", PUMP)
    new_map, new_host = json.dumps(with_register(holding=99, type="uint16", write=6)), json.dumps(host(pump, {}, address=f"{IP}:1"))
    for name, request in [
        ("Definitions/PutDefinition", {"kind": "modbus-host", "name": "new", "document": new_host}),
        ("Definitions/PutDefinition", {"kind": "device-type", "name": "new", "document": new_map}),
        ("Definitions/DeleteDefinition", {"kind": "modbus-host", "name": "works"}),
        ("Definitions/DeleteDefinition", {"kind": "device-type", "name": "unused"}),
        ("Definitions/GetDefinition", {"kind": "modbus-host", "name": "works"}),
        ("Definitions/ListDefinitions", {"kind": "modbus-host"}),
        ("Types/PutType", {"name": "pump", "document": new_map}),
        ("Types/PutType", {"name": "unused", "document": "{}"}),
        ("Types/DeleteType", {"name": "unused"}),
        ("Types/PreviewRegisters", {"document": new_map, "device_id": "works~own"}),
        ("Types/ListModbusHosts", {}),
    ]:
        for caller in (Caller("engineer", KEY), north):
            status, text = caller.outcome(name, request)
            assert status == "PERMISSION_DENIED" and IP not in text, (caller.policy, name, request, status, text)


def no_other_way_to_registers():
    """Neither a tag nor a direct method selects a map or its limits."""
    define("device-type", "wide", with_register(holding=99, type="uint16", write=6))
    retag("works~south", deviceType="wide")
    reports("works~south", "limit", ac=400, av=desire("works~south", x=1, limit=150))
    for value in ({"x": 1}, {"limit": 150}):
        ends("works~south", command("works~south", **value), "rejected")
    for device in ("works", "works~south"):
        for method in ("preview", "$preview", "limit"):
            status, text = owner.outcome("Methods/InvokeMethod", {"device_id": device, "method_name": method, "payload": "1"})
            assert status != "OK" or "status: 200" not in text, (device, method, text)
    polled_again("works~own")
    same([it for it in pump.requests if it.is_write or it.address == 99], [])


def scopes():
    """A scope operates its unit. It sees no address, even if it has the gateway and the host fails."""
    retag("works", **NORTH)
    retag("works~south", site="south")
    version = north.call("Twins/PatchTwin", device_id="works~own", desired='{"limit": 12.5}').desired.version
    reports("works~own", "limit", ac=200, av=version)
    same(mbpoll(pump.server, "4", 10), 125)
    same(north.outcome("Twins/PatchTwin", {"device_id": "works~south", "desired": '{"limit": 1}'})[0], "NOT_FOUND")
    pump.handle = lambda it: it.hang_up()
    has_problem("works~own", "the connection was closed")
    history = {"sources": ["telemetry", "lifecycle", "alarms", "commands"], "from": stamp(-600), "until": stamp(600)}
    requests = [("Queries/QueryDevices", {"query": "SELECT * FROM devices"}), ("Types/ListTypes", {})]
    requests += [("Sql/QuerySql", {"statement": f"SELECT * FROM {table}"}) for table in ("devices", "events")]
    for device in ("works", "works~own"):
        requests += [("Devices/GetDevice", {"id": device}), ("Messages/ReadHistory", {"device_id": device, **history})]
        requests += [(name, {"device_id": device}) for name in ("Twins/GetTwin", "Past/ListDeviceProblems", "Past/GetDeviceThen")]
    for name, request in requests:
        status, text = north.outcome(name, request)
        assert status == "OK" and IP not in text and "works~south" not in text, (name, request, status, text)


run(begin, networks, bad_input, administrators_only, no_other_way_to_registers, scopes)
