"""Rules and people write to pumps that refuse, are disabled, or are away for longer than `commands.time_to_live`."""

import json

from plant import PUMP, add_host, command, desire, ends, eventually, has_problem, is_connected, messages, polled, polled_again, reports, run
from fleet import define, drover, owner, same
from machines import Exchange, Libmodbus, Proxy, mbpoll

HOSTS = {name: Proxy(Libmodbus()) for name in ("tank", "refusing", "stopped", "disabled", "needed", "away", "filling", "shared", "second")}
STOP = {"desired": {"run": False}}
DISABLED = "the unit was disabled while the write waited"


def cli(*arguments: str) -> str:
    result = drover(*arguments)
    same(result.returncode, 0, result.stderr)
    return result.stdout


def outcomes(name: str) -> list[str]:
    events = [json.loads(it.body) for it in messages(f"{name}~p", "commands")]
    return [it["result"] for it in events if "result" in it]


def logs(name: str, *expected: str) -> None:
    eventually(lambda: same(outcomes(name), list(expected), name))


def has_alarm(name: str, rule: str, expected: bool = True) -> None:
    def check() -> None:
        alarms = [json.loads(line) for line in cli("alarms", "list", "--json").splitlines()]
        same(any(it["rule"] == rule and it["deviceId"] == f"{name}~p" for it in alarms), expected, f"{rule} in {alarms}")

    eventually(check)


def fill(name: str, level: int) -> None:
    mbpoll(HOSTS[name].server, "4", 0, level)


def is_running(name: str) -> bool:
    return mbpoll(HOSTS[name].server, "0", 0) == 1


def begin() -> None:
    define("device-type", "pump", PUMP)
    for name in ("refusing", "away"):
        define("rule", name, {"devices": f"deviceId = '{name}~p'", "when": "level > 90", **STOP})
    define("rule", "full", {"devices": "deviceId = 'tank~p'", "when": "level > 90", "until": "level < 70", "to": "needed~p", **STOP})
    define("rule", "spike", {"devices": "deviceId = 'tank~p'", "when": "level > 95", "to": "disabled~p", "desired": {"strokes": 7}})
    define("rule", "low", {"devices": "deviceId = 'tank~p'", "when": "level < 75", "to": "filling~p", "desired": {"run": True}, "onClear": STOP})
    define("rule", "any", {"devices": "deviceId IN ['tank~p', 'second~p']", "when": "level > 90", "to": "shared~p", **STOP})
    fill("tank", 80)
    for name, proxy in HOSTS.items():
        mbpoll(proxy.server, "0", 0, 1)
        add_host(name, proxy, {"p": "pump"}, timeout="1s")
    for name in HOSTS:
        polled(f"{name}~p", 2)


def a_refused_stop_fails() -> None:
    HOSTS["refusing"].at_next_write(lambda it: it.answer(b"\x01\x85\x04"))
    fill("refusing", 95)
    logs("refusing", "sent", "failed")
    has_alarm("refusing", "refusing:@action")
    assert any("failed" in line and "exception 4" in line for line in cli("devices", "log", "refusing~p").splitlines())
    fill("refusing", 10)
    has_alarm("refusing", "refusing", False)
    fill("refusing", 95)
    logs("refusing", "sent", "failed", "sent", "confirmed")
    has_alarm("refusing", "refusing:@action", False)
    same(is_running("refusing"), False)


def a_twin_that_is_written_back_starts_no_pump() -> None:
    reports("stopped~p", "run", ac=200, av=desire("stopped~p", run=True))
    mbpoll(HOSTS["stopped"].server, "0", 0, 0)
    reports("stopped~p", "run", ac=409)
    tags, desired = json.dumps({"deviceType": "pump", "site": "north"}), json.dumps({"run": True, "limit": 5})
    version = owner.call("Twins/ReplaceTwin", device_id="stopped~p", tags=tags, desired=desired).desired.version
    reports("stopped~p", "limit", ac=200, av=version)
    polled_again("stopped~p")
    same(is_running("stopped"), False)
    reports("stopped~p", "run", ac=200, av=desire("stopped~p", run=True))
    same(is_running("stopped"), True)


def a_disabled_unit_gets_only_the_stop_that_is_still_needed() -> None:
    units = ("disabled", "needed", "filling", "shared")
    fill("tank", 10)
    logs("filling", "sent", "confirmed")
    for name in units:
        cli("devices", "disable", f"{name}~p")
    for name in units:
        has_problem(f"{name}~p", "the unit is disabled")
    before = len(HOSTS["disabled"].requests)
    sent = command("disabled~p", limit=3)
    fill("second", 99)
    ends("disabled~p", sent, "rejected")
    has_alarm("disabled", "modbus:write")
    cli("alarms", "clear", "disabled~p", "modbus:write")
    logs("shared", "sent", "failed")
    fill("tank", 99)
    for name, rule in (("disabled", "spike"), ("needed", "full")):
        logs(name, "sent", "failed")
        has_alarm(name, f"{rule}:@action")
    logs("shared", "sent", "failed", "sent", "failed")
    logs("filling", "sent", "confirmed", "sent", "failed")
    # Only `until` keeps the alarm of `full`.
    fill("tank", 80)
    has_alarm("tank", "spike", False)
    same(len(HOSTS["disabled"].requests), before)
    version = desire("disabled~p", limit=9)
    for name in units:
        cli("devices", "enable", f"{name}~p")
    reports("disabled~p", "limit", ac=408, av=version, ad=DISABLED)
    has_alarm("disabled", "modbus:write")
    logs("needed", "sent", "failed", "sent", "confirmed")
    has_alarm("needed", "full:@action", False)
    # The source that acted last has recovered, but the other one has not.
    logs("shared", "sent", "failed", "sent", "failed", "sent", "confirmed")
    logs("filling", "sent", "confirmed", "sent", "failed", "sent", "confirmed")
    same([is_running(name) for name in ("needed", "shared", "filling")], [False] * 3)
    polled_again("disabled~p")
    same((HOSTS["disabled"].writes, outcomes("disabled")), ([], ["sent", "failed"]))
    ends("disabled~p", command("disabled~p", limit=4), "completed")


def a_write_for_a_disabled_gateway_fails() -> None:
    cli("devices", "disable", "stopped")
    eventually(lambda: same(is_connected("stopped~p"), False))
    reports("stopped~p", "limit", ac=408, av=desire("stopped~p", limit=6), ad=DISABLED)
    has_alarm("stopped", "modbus:write")


def the_line_fails_at_a_stop() -> None:
    def handle(exchange: Exchange) -> None:
        if exchange.request.is_write:
            HOSTS["away"].handle = Exchange.hang_up
            exchange.hang_up()
        else:
            exchange.relay()

    HOSTS["away"].handle = handle
    fill("away", 95)
    logs("away", "sent", "failed")
    reports("away~p", "run", ac=408, ad="the write has waited longer than commands.time_to_live")
    has_alarm("away", "away:@action")
    HOSTS["away"].handle = Exchange.relay


def the_rule_stops_the_pump_when_the_line_returns() -> None:
    logs("away", "sent", "failed", "sent", "confirmed")
    same(is_running("away"), False)


run(
    begin,
    the_line_fails_at_a_stop,
    a_refused_stop_fails,
    a_twin_that_is_written_back_starts_no_pump,
    a_disabled_unit_gets_only_the_stop_that_is_still_needed,
    a_write_for_a_disabled_gateway_fails,
    the_rule_stops_the_pump_when_the_line_returns,
)
