"""Reads and writes at pymodbus and libmodbus. Other clients read the same values, and `mbpoll` checks each write."""

import json
import pathlib
import struct
import tempfile

from plant import PUMP, add_host, command, desire, ends, eventually, has_problem, host, polled, polled_again, reports, run, samples, sql
from fleet import define, drover, same
from machines import Libmodbus, Proxy, Pymodbus, mbpoll, words_of
from vendors import Inverter, Meter

NUMBERS = {"int32": ("i", -123456789), "uint32": ("I", 0xFEDCBA98), "int64": ("q", -(2**52) - 12345), "uint64": ("Q", 2**52 + 54321), "float32": ("f", 210.3), "float64": ("d", -1e-7 / 3)}
ORDERS = ("ABCD", "CDAB", "BADC", "DCBA")

meter, inverter, sampler = Meter(), Inverter(), Libmodbus()
meters = {framing: Proxy(meter, framing) for framing in ("tcp", "rtu")}
pumps = {"lib": Proxy(Libmodbus()), "tcp": Proxy(Pymodbus()), "rtu": Proxy(Pymodbus(), "rtu")}


def cli(*words):
    done = drover(*words)
    assert done.returncode == 0, done
    return done.stdout


def fill_sampler():
    """Returns a map with each type in each order, and its readings."""
    registers, expected, words = {}, {}, []

    def add(name, value, content, **keys):
        registers[name] = {"holding": len(words), **keys}
        words.extend(content)
        if value is not None:
            expected[name] = value

    for kind, (letter, value) in NUMBERS.items():
        big, little = (words_of(struct.pack(it + letter, value)) for it in "><")
        for order, content in zip(ORDERS, (big, big[::-1], little[::-1], little)):
            add(f"{kind}_{order}", value, content, type=kind, order=order)
    add("decimal", 21.7, [217], type="uint16", scale=0.1)
    add("cold", -40.3, [2**16 - 3], type="int16", scale=0.1, offset=-40)
    add("high_bit", True, [2, 0], type="uint32", order="ABCD", bit=17)
    add("low_bit", False, [2], type="uint16", bit=0)
    add("nan", None, [0x7FC0, 0], type="float32", order="ABCD")
    add("huge", None, [1, 99], type="int16", exponentAt=len(words) + 1)
    mbpoll(sampler, "4", 0, *words)
    # These two share a request at first, which the server refuses.
    registers |= {"last": {"holding": 199, "type": "uint16"}, "beyond": {"holding": 200, "type": "uint16", "write": 6}}
    mbpoll(sampler, "4", 199, 7)
    return {"modbus": {"base": 0, "registers": registers}}, expected | {"last": 7}


SAMPLER, SAMPLED = fill_sampler()


def apply():
    """One folder has the hosts and the types that they need."""
    door = {"modbus": {"base": 0, "registers": {"open": {"discrete": 3}, "locked": {"discrete": 4}}}}
    meter.set("discrete", 3, [True])
    hosts = {f"meter-{name}": host(it, {"main": "sdm630", "door": "door"}) for name, it in meters.items()}
    hosts |= {f"pump-{name}": host(it, {"p": "pump"}) for name, it in pumps.items()}
    hosts |= {"roof": host(inverter, {"east": "sunspec"}), "sampler": host(sampler, {"all": "sampler"})}
    types = {"sdm630": meter.type, "sunspec": inverter.type, "sampler": SAMPLER, "pump": PUMP, "door": door}
    with tempfile.TemporaryDirectory() as folder:
        for kind, documents in (("device-type", types), ("modbus-host", hosts)):
            pathlib.Path(folder, kind).mkdir()
            for name, document in documents.items():
                pathlib.Path(folder, kind, f"{name}.json").write_text(json.dumps(document))
        cli("apply", "-f", folder)


def vendors():
    expected = meter.values()
    assert len(expected) > 80, expected
    for name, proxy in meters.items():
        # The hub has the shortest decimal of a float32, and the client has all its digits.
        as_float32 = {key: struct.unpack("f", struct.pack("f", it))[0] for key, it in polled(f"meter-{name}~main").items()}
        same(as_float32, expected, name)
        same(polled(f"meter-{name}~door"), {"open": True, "locked": False})
        assert 60 < max(it.argument for it in proxy.requests) <= Meter.REGISTERS_MAX and len(set(proxy.requests)) < 15, set(proxy.requests)
    same(polled("roof~east"), inverter.values())
    has_problem("roof~east", "the unit marks the value as invalid")
    version = desire("roof~east", WMaxLimPct=62.5)
    reports("roof~east", "WMaxLimPct", value=62.5, ac=200, av=version)
    same(inverter.values()["WMaxLimPct"], 62.5)


def types_and_orders():
    same(polled("sampler~all"), SAMPLED)
    for problem in ("beyond (holding 200): illegal address (exception 2)", "not a finite number", "the exponent 99 is outside -10 to 10"):
        has_problem("sampler~all", problem)


def preview():
    """A draft with the wrong order shows the right one, and stores nothing."""
    address = SAMPLER["modbus"]["registers"]["float32_CDAB"]["holding"]
    registers = {"draft": {"holding": address, "type": "float32"}, "far": {"holding": 500, "type": "uint16"}}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"modbus": {"base": 0, "order": "ABCD", "registers": registers}}, file)
        file.flush()
        draft, far = map(json.loads, cli("types", "test", "new", "--live", "sampler~all", "--draft", f"@{file.name}", "--json").splitlines())
    same(draft["registers"], words_of(struct.pack(">f", 210.3))[::-1])
    same([it["order"] for it in draft["orders"] if it.get("value") == 210.3], ["CDAB"])
    same((far["problem"], far.get("value")), ("illegal address (exception 2)", None))
    polled_again("sampler~all", 1)
    assert all(it == SAMPLED for it in samples("sampler~all"))


def setpoints():
    wanted = {"limit": 21.7, "target": 210.3, "strokes": -70000, "run": True}
    for name, proxy in pumps.items():
        unit = f"pump-{name}~p"
        reports(unit, "limit", value=0, ac=203, av=0)
        same(proxy.writes, [])
        version = desire(unit, **wanted)
        for key, value in wanted.items():
            reports(unit, key, value=value, ac=200, av=version)
        same([mbpoll(proxy.server, *it) for it in (("4", 10), ("4:float -B", 11), ("4:int", 13), ("0", 0))], [217, 210.3, -70000, 1], name)
        same(sorted((it.function, it.address) for it in proxy.writes), [(5, 0), (6, 10), (16, 11), (16, 13)], name)


def no_other_writes():
    """Values that do not fit, a change at the machine, and a value that the machine has already."""
    unit, proxy = "pump-lib~p", pumps["lib"]
    assert "above the maximum" in drover("twins", "patch", unit, "--desired", '{"limit": 100.1}').stderr
    for key, value in [("limit", 21.75), ("target", "50"), ("strokes", 2**31), ("target", 1e39), ("run", 2)]:
        reports(unit, key, ac=400, av=desire(unit, **{key: value}))
    version = desire(unit, limit=21.7, level=5)
    reports(unit, "limit", value=21.7, ac=200, av=version)
    mbpoll(proxy.server, "4", 10, 300)
    reports(unit, "limit", value=30, ac=409, av=version)
    for value in ({"level": 1}, {"nothing": 1}, {"strokes": 0.5}, {"limit": 1, "run": True}):
        assert ends(unit, command(unit, **value), "rejected").reason, value
    polled_again(unit)
    same((len(proxy.writes), mbpoll(proxy.server, "4", 10)), (4, 300))
    assert "exception 2" in ends("sampler~all", command("sampler~all", beyond=1), "rejected").reason


def a_tank_stops_a_pump():
    tank, pump = pumps["tcp"], pumps["rtu"]
    actions = ["--to", "pump-rtu~p", "--command", '{"run": false}', "--on-clear-command", '{"run": true}']
    cli("rules", "put", "full", "--devices", "deviceId = 'pump-tcp~p'", "--when", "level > 90", "--until", "level < 70", *actions, "--enable")
    for level, running in ((93, 0), (60, 1)):
        mbpoll(tank.server, "4", 0, level)
        eventually(lambda: same(mbpoll(pump.server, "0", 0), running))
    polled_again("pump-rtu~p", 1)
    same([it.argument for it in pump.writes[4:]], [0, 0xFF00])


def sql_and_assets():
    define("device-type", "site", {"every": "1s", "readings": {"total": {"formula": "SUM(pumps.limit)"}}})
    define("asset", "works", {"type": "site", "inputs": {"pumps": ["pump-lib~p", "pump-tcp~p"]}})
    same(sql("SELECT DISTINCT device, value FROM readings WHERE name IN ('decimal', 'nan', 'beyond')"), [["sampler~all", 21.7]])
    eventually(lambda: same(sql("SELECT DISTINCT value FROM readings WHERE device = 'works' AND name = 'total'"), [[30 + 21.7]]))
    same([it.overlaps for it in (*meters.values(), *pumps.values())], [0] * 5)


run(apply, vendors, types_and_orders, preview, setpoints, no_other_writes, a_tank_stops_a_pump, sql_and_assets)
