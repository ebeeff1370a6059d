"""Hosts and units at the hub under test, and the type of a pump. `tests/tests/e2e/modbus.rs` sets the environment."""

import base64
import json
import pathlib
import sys
import time

sys.path.append(str(pathlib.Path(__file__).parents[1] / "scopes"))
from fleet import PATIENCE_SECONDS, define, owner, same, stamp
from machines import IP

PUMP = {
    "modbus": {
        "base": 0,
        "order": "ABCD",
        "registers": {
            "level": {"holding": 0, "type": "uint16"},
            "limit": {"holding": 10, "type": "uint16", "scale": 0.1, "write": 6},
            "target": {"holding": 11, "type": "float32", "write": 16},
            "strokes": {"holding": 13, "type": "int32", "order": "CDAB", "write": 16},
            "run": {"coil": 0, "write": 5},
        },
    },
    "desired": {"limit": {"minimum": 0, "maximum": 100}},
}
COMMAND_STATES = {3: "completed", 4: "rejected", 5: "expired", 6: "dead"}


def eventually(check, *arguments):
    """Repeats `check` until its assertions hold, and returns its result. After a time-out, the last one fails."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            return check(*arguments)
        except Exception:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def host(server, units, **more):
    """The document of a host. `units` has the type of each unit with the id 1, or its members."""
    units = {name: {"id": 1, "every": "1s", **(it if isinstance(it, dict) else {"type": it})} for name, it in units.items()}
    return {"address": f"{IP}:{server.port}", "framing": getattr(server, "framing", "tcp"), "units": units, **more}


def add_host(name, server, units, **more):
    define("modbus-host", name, host(server, units, **more))


def messages(device, source="telemetry"):
    return owner.call("Messages/ReadHistory", device_id=device, sources=[source], page_size=1000, until=stamp(600), **{"from": stamp(-600)}).messages


def samples(device):
    return [json.loads(it.body) for it in messages(device)]


def polled(device, count=1):
    """Waits for this number of samples, and returns the last one."""
    return eventually(lambda: samples(device)[count - 1 :][-1])


def polled_again(device, count=2):
    """The second new sample is of a poll that began after this call."""
    return polled(device, len(samples(device)) + count)


def problems(device):
    return "\n".join(it.reason for it in owner.call("Past/ListDeviceProblems", device_id=device).problems)


def has_problem(device, words):
    def check():
        found = problems(device)
        assert words in found, f"{device} lacks the problem {words!r}, and has {found!r}"

    eventually(check)


def is_connected(device):
    return owner.call("Devices/GetDevice", id=device).connected


def desire(device, **values):
    """Returns the new version."""
    return owner.call("Twins/PatchTwin", device_id=device, desired=json.dumps(values)).desired.version


def reports(device, name, **expected):
    """Waits until the reported setpoint has these members, and returns it."""

    def check():
        found = json.loads(owner.call("Twins/GetTwin", device_id=device).reported.properties)[name]
        same(found, found | expected, f"{name} of {device}")
        return found

    return eventually(check)


def command(device, **value):
    """Returns the id."""
    return owner.call("Commands/SendCommand", device_id=device, body=base64.b64encode(json.dumps(value).encode()).decode()).command.message_id


def ends(device, message_id, state):
    """Waits for the end of a command, and returns the command."""

    def ended():
        found = owner.call("Commands/GetCommand", device_id=device, message_id=message_id)
        assert found.state in COMMAND_STATES, found
        return found

    found = eventually(ended)
    same(COMMAND_STATES[found.state], state, found)
    return found


def sql(statement):
    return [json.loads(row) for page in owner.open("Sql/QuerySql", {"statement": statement}) for row in page.rows]


def run(*steps):
    for step in steps:
        started = time.monotonic()
        step()
        print(f"{step.__name__}: {time.monotonic() - started:.1f} s")
