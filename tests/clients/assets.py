"""Compares formulas, assets and consumption with pandas, on generated fleets with late, repeated and missing samples.

The argument is JSON: `drover` and its `options`, the `mqtt` port, the `sql` parameters of psycopg, and a `folder`.
The test takes a backup when the script says "billed", and kills a node when it says "kill".
With `again`, the script only compares the bills of an earlier run.
SEED selects other fleets.
"""
import json
import os
import random
import subprocess
import sys
import threading
import time
from pathlib import Path

import numpy
import paho.mqtt.client
import pandas
import psycopg

HUB = json.loads(sys.argv[1])
FOLDER = Path(HUB["folder"])
PASSWORD = "a-password-for-meters"
PATIENCE_S = 90
KW_MAX = 100
# The hub computes no time before its logs are half a second beyond it.
MARGIN_MS = 400
ZONE = "Europe/Berlin"
draw = random.Random(int(os.environ.get("SEED", "1")))

METER = {
    "own": ["meters/{device}/#"],
    "up": [{"topic": "meters/{device}/data", "decode": "json"}],
    "readings": {"kw": {"formula": "volts * amps / 1000", "maximum": KW_MAX}, "ohms": {"formula": "volts / amps"}},
}
HALL = {
    "total": {"formula": "SUM(meters.kw)"},
    "peak": {"formula": "MAX(meters.kw)"},
    "rest": {"formula": "SUM(meters.kw) - feed.kw"},
    "mean": {"formula": "AVG(meters.kw)", "atLeast": "60%"},
    "heard": {"formula": "COUNT(meters.kw)"},
}
# These results need all members, so a late member leaves a gap in them, and not a value that stays.
COMPLETE = ["total", "peak", "rest"]


def now_ms():
    return time.time_ns() // 1_000_000


def drover(*arguments, fails=False):
    done = subprocess.run([HUB["drover"], *arguments, *HUB["options"]], capture_output=True, text=True)
    assert (done.returncode != 0) == fails, (arguments, done.stdout, done.stderr)
    return done.stderr if fails else done.stdout


def sql(statement, *parameters):
    """Times become milliseconds."""
    with psycopg.connect(**HUB["sql"], autocommit=True) as hub:
        answer = hub.execute(statement, parameters or None)
        plain = lambda cell: round(cell.timestamp() * 1000) if hasattr(cell, "timestamp") else cell
        return pandas.DataFrame([[plain(cell) for cell in row] for row in answer], columns=[it.name for it in answer.description])


def until(check, *arguments):
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return check(*arguments)
        except (AssertionError, psycopg.Error):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


def same(what, found, expected, judged=True):
    """Compares two frames with the same labels, where `judged` is true. A gap equals only a gap."""
    is_wrong = ~numpy.isclose(found.astype(float), expected.astype(float), rtol=1e-9, equal_nan=True) & judged
    rows = numpy.asarray(is_wrong).any(axis=1)
    assert not rows.any(), f"{what} has\n{found[rows].to_string()}\nbut pandas has\n{expected[rows].to_string()}"


SEEN = {}


def stored(device, names):
    """The readings of a device or an asset, with a column for each name. It fails if one is there twice, or has changed."""
    rows = sql("SELECT time, name, value FROM readings WHERE device = %s", device)
    assert not rows.duplicated(["time", "name"]).any(), f"{device} has a reading twice"
    for at, name, value in rows.itertuples(index=False):
        assert SEEN.setdefault((device, at, name), value) == value, f"{name} of {device} has changed at {at}"
    return rows.pivot(index="time", columns="name", values="value").reindex(columns=names).astype(float)


def as_of(times, samples, stale_ms):
    """For each time, the last sample that is younger than `stale_ms`."""
    samples = samples.rename_axis("time").reset_index().astype({"time": "int64"}).sort_values("time")
    return pandas.merge_asof(pandas.DataFrame({"time": times}), samples, on="time", tolerance=stale_ms - 1).set_index("time")


class Meter:
    def __init__(self, name, hall):
        self.name, self.sent, self.acknowledged = name, [], threading.Semaphore(0)
        drover("devices", "create", name, "--type", "meter", "--tags", json.dumps({"hall": hall}), f"--password={PASSWORD}")
        self.client = paho.mqtt.client.Client(name)
        self.client.username_pw_set(name, PASSWORD)
        self.client.on_publish = lambda *_: self.acknowledged.release()
        self.client.connect("127.0.0.1", HUB["mqtt"])
        self.client.loop_start()

    def send(self, samples):
        """A fifth of the messages is sent twice."""
        self.sent += samples
        for _ in range(1 + (draw.random() < 0.2)):
            self.client.publish(f"meters/{self.name}/data", json.dumps(samples), qos=1)
            assert self.acknowledged.acquire(timeout=PATIENCE_S), f"{self.name} has no PUBACK"

    def check_formulas(self):
        """Also keeps the samples that count for assets, with the time of their arrival."""
        sent = pandas.DataFrame(self.sent).set_index("ts").sort_index()
        # A result above the maximum is no reading.
        sent["kw"] = (sent.volts * sent.amps / 1000).where(lambda kw: kw <= KW_MAX)
        sent["ohms"] = (sent.volts / sent.amps).replace(numpy.inf, numpy.nan)
        found = stored(self.name, sent.columns)
        assert list(found.index) == list(sent.index), f"{self.name} has other samples"
        same(self.name, found, sent)
        arrivals = sql("SELECT time, received FROM readings WHERE device = %s AND name = 'volts'", self.name)
        self.counting = sent.loc[sent.kw <= KW_MAX, ["kw"]].join(arrivals.set_index("time"))


def sample(at):
    """Some samples lack the current, have none, or have too much."""
    amps = draw.choices([draw.randint(1, 400) / 4, None, 0, 9_000], [17, 1, 1, 1])[0]
    return {"ts": at, "volts": draw.randint(220, 240)} | ({} if amps is None else {"amps": amps})


class Site:
    """Two halls of three meters. One hall names its meters, and the other has a condition."""

    def __init__(self, name, every_s, stale_s, parent_stale_s):
        self.name, self.every_ms, self.stale_ms, self.parent_stale_ms = name, every_s * 1000, stale_s * 1000, parent_stale_s * 1000
        self.halls = {hall: [Meter(f"{hall}{number}", hall) for number in range(3)] for hall in (f"{name}-a", f"{name}-b")}
        self.meters = [meter for meters in self.halls.values() for meter in meters]
        kind = lambda stale_s, readings: {"every": f"{every_s}s", "staleAfter": f"{stale_s}s", "readings": readings}
        self.types = {f"{name}-hall": kind(stale_s, HALL), f"{name}-site": kind(parent_stale_s, {"total": {"formula": "SUM(halls.total)"}})}
        self.assets = {}
        for hall, meters in self.halls.items():
            members = [it.name for it in meters] if hall.endswith("a") else {"where": f"tags.hall = '{hall}'"}
            self.assets[hall] = {"type": f"{name}-hall", "inputs": {"meters": members, "feed": meters[0].name}}
        self.assets[name] = {"type": f"{name}-site", "inputs": {"halls": list(self.halls)}}

    def check(self, start, end, is_live):
        times = numpy.arange(-(-start // self.every_ms) * self.every_ms, end, self.every_ms)
        judged = [self.check_hall(hall, times, is_live) for hall in self.halls]
        totals = [as_of(times, stored(hall, ["total"]).dropna(), self.parent_stale_ms) for hall in self.halls]
        same(self.name, stored(self.name, ["total"]).reindex(times), totals[0] + totals[1])
        return pandas.concat(judged)

    def check_hall(self, hall, times, is_live):
        """Returns the expected results that it has judged."""
        last = [as_of(times, it.counting, self.stale_ms) for it in self.halls[hall]]
        kw = pandas.concat([it.kw for it in last], axis=1)
        heard, total = kw.count(axis=1), kw.sum(axis=1, skipna=False)
        results = [total, kw.max(axis=1, skipna=False), total - last[0].kw, kw.mean(axis=1).where(heard >= 2), heard]
        expected, found = pandas.DataFrame(dict(zip(HALL, results))), stored(hall, list(HALL)).reindex(times)
        judged = pandas.DataFrame(True, index=times, columns=list(HALL))
        for meter, newest in zip(self.halls[hall], last) if is_live else []:
            # A stored value stays. So a late sample decides only if the member had nothing else that the hub could have used.
            is_late = newest.received > times + MARGIN_MS
            first = [meter.counting.received.loc[at - self.stale_ms + 1 : at].min() for at in times]
            judged.loc[is_late, judged.columns.difference(COMPLETE)] = False
            judged.loc[is_late & (newest.received > first)] = False
        if is_live:
            # An outage may excuse a silent member, and then all results are gaps.
            judged.loc[(heard < 3) & found.isna().all(axis=1), judged.columns.difference(COMPLETE)] = False
        same(hall, found, expected, judged.to_numpy())
        return expected.where(judged)


def send_history(meter, start, end):
    """The times are whole seconds, so some are exactly on the grid, or exactly stale. The batches are in any order."""
    samples, at = [], start
    while (at := at + 1000 * draw.choices([draw.randint(1, 15), 30, 100], [18, 1, 1])[0]) < end:
        samples.append(sample(at))
    batches = [samples[first : first + 25] for first in range(0, len(samples), 25)]
    for batch in draw.sample(batches, len(batches)):
        meter.send(batch)


def send_live(site, rounds, buffers=None, silent=None):
    """Each meter measures twice a second. `buffers` sends its samples at the end, and `silent` loses them."""
    backlog = []
    for _ in range(rounds):
        for meter in site.meters:
            if meter is buffers:
                backlog.append(sample(now_ms()))
            elif meter is not silent and draw.random() < 0.9:
                meter.send([sample(now_ms())])
        time.sleep(0.5 - time.time() % 0.5)
    if backlog:
        buffers.send(backlog)


def import_counters():
    """Both changes of summer time, each with the end of a month. Counters pause, are corrected, fall, and send false readings."""
    rows = []
    for device in ("gas", "water"):
        drover("devices", "create", device)
        value, false = 5_000, []
        for first, last in (("2020-03-27", "2020-04-03"), ("2020-10-23", "2020-11-03")):
            at, end = (int(pandas.Timestamp(day, tz=ZONE).timestamp()) for day in (first, last))
            while (at := at + 900 * draw.choices([1, 2, 4, 130], [100, 100, 100, 1])[0]) < end:
                half, most = (value + 1) // 2, (9 * value + 9) // 10
                # After a fall by less than an eighth, rollups may show a dip where single readings have none. The guide says so.
                falls = [max(it, 0) for it in (most, value * 6 // 7, half, half - 1, 0)]
                value = draw.choices([value + draw.randint(0, 90), max(value - 3, 0), *falls], [200, 2, 1, 1, 1, 1, 1])[0]
                false = false[1:] or draw.choices([[], [value // 4], [0, 0, 0], [value * 9]], [200, 1, 1, 1])[0]
                rows.append((at, device, false[0] if false else value))
    counters = pandas.DataFrame(rows, columns=["time", "device", "kwh"])
    counters.to_csv(FOLDER / "counters.csv", index=False)
    drover("import", "readings", str(FOLDER / "counters.csv"))
    return counters


def is_fall(earlier, later):
    return earlier > 0 and 10 * later < 9 * earlier


def leading(readings, condition):
    return next((place for place, (_, value) in enumerate(readings) if not condition(value)), len(readings))


def spike(before, after):
    """The seconds and the number of the high readings before a decrease, if they are a spike. Readings are times and values."""
    margin = (before[-1][1] - after[0][1]) / 10
    count = leading(before[::-1], lambda it: it >= before[-1][1] - margin)
    base = before[-count - 1][1] if count < len(before) else 0
    if 0 < base <= after[0][1] + margin and not is_fall(base, after[0][1]):
        return after[0][0] - before[-count][0], "before", count


def dip(before, after):
    """The same for the low readings after it."""
    margin = (before[-1][1] - after[0][1]) / 10
    low = after[0][1] + margin
    count = leading(after, lambda it: it <= low)
    if count == len(after) or after[count][1] < before[-1][1] - margin:
        return None
    seconds, end = after[count][0] - after[0][0], count + leading(after[count:], lambda it: it > low)
    ends_in_spike = end < len(after) and after[end][0] - after[count][0] < seconds and spike(after[:end], after[end:])
    return None if ends_in_spike else (seconds, "following", count)


def steps_of(device, counter):
    """The steps of one counter, by the table in the guide. A skipped reading has no increase."""
    kept, left, rows = [], list(zip(counter.time, counter.kwh)), []
    while left:
        found = [it(kept, left) for it in (spike, dip)] if kept and is_fall(kept[-1][1], left[0][1]) else []
        _, side, count = min((it for it in found if it and it[0] <= 32 * 86_400), default=(0, None, 0))
        if side == "before":
            kept, skipped = kept[:-count], kept[-count:]
        else:
            skipped, left = left[:count], left[count:]
        rows += [(device, at, 0, False, True, "skipped") for at, _ in skipped]
        if not side:
            kept.append(left.pop(0))
    times, totals = [at for at, _ in kept], [0]
    for (at, value), (_, following) in zip(kept, kept[1:]):
        step, kind = following - value, "step"
        if is_fall(value, following):
            day = totals[-1] - numpy.interp(at - 86_400, times[: len(totals)], totals)
            step, kind = (following, "from zero") if 2 * following < value and following <= day else (0, "unknown")
        totals.append(totals[-1] + step)
        rows.append((device, at, step, kind != "step", kind == "unknown", kind))
    return rows


def check_consumption(counters):
    rows = [row for device, counter in counters.groupby("device") for row in steps_of(device, counter)]
    steps = pandas.DataFrame(rows, columns=["device", "time", "increase", "resets", "incomplete", "kind"])
    assert steps.kind.nunique() == 4 and (steps.increase < 0).any(), "the seed lacks a kind of fall"
    local = pandas.to_datetime(steps.time, unit="s", utc=True).dt.tz_convert(ZONE).dt.tz_localize(None)
    for per, period in (("day", "D"), ("month", "M")):
        bars = local.dt.to_period(period).dt.start_time.dt.tz_localize(ZONE).dt.as_unit("ms").astype("int64")
        expected = steps.assign(time=bars).groupby(["device", "time"])[["increase", "resets", "incomplete"]].sum()
        found = sql(f"SELECT device, time, increase, resets, incomplete FROM consumption('kwh', '{per}', '{ZONE}', '2020-03-01 12:00+00', '2020-11-30 12:00+00')")
        found, expected = found.set_index(["device", "time"]).astype(float).align(expected.astype(float))
        assert found.pop("incomplete")[expected.pop("incomplete") > 0].eq(1).all(), f"an ambiguous {per} is not marked"
        same(f"consumption by {per}", found.fillna(0), expected.fillna(0))


MOVED, SWAPPED = (pandas.Timestamp(it, tz="UTC") for it in ("2020-05-02 13:07", "2020-05-03 09:00"))
SITES = {"stays": "north", "moves": "north", "gone": "south", "reused": "south", "old": "north", "spare": ""}


def billed():
    """Four days of counters, with the site of each reading. `spare` has counted elsewhere before it replaces `old`."""
    times, numbers = pandas.date_range("2020-05-01", "2020-05-05", freq="20min", tz="UTC"), random.Random(2)
    counts = lambda: 9_000 + numpy.cumsum([numbers.randint(0, 9) for _ in times])
    rows = pandas.concat([pandas.DataFrame({"time": times, "device": device, "wh": counts(), "site": site}) for device, site in SITES.items()], ignore_index=True)
    rows.loc[(rows.device == "moves") & (rows.time >= MOVED), "site"] = "south"
    rows.loc[(rows.device == "spare") & (rows.time >= SWAPPED), "site"] = "north"
    return rows[(rows.device != "old") | (rows.time <= SWAPPED)]


def change_meters():
    for device, site in SITES.items():
        drover("devices", "create", device, "--tags", json.dumps({"site": site} if site else {}))
    billed()[["time", "device", "wh"]].to_csv(FOLDER / "bills.csv", index=False, date_format="%Y-%m-%dT%H:%M:%SZ")
    drover("import", "readings", str(FOLDER / "bills.csv"))
    drover("twins", "patch", "moves", "--tags", '{"site": "south"}', "--since", MOVED.isoformat())
    drover("devices", "replace", "old", "spare")
    for device in ("stays", "gone"):
        drover("twins", "patch", device, "--tags", '{"site": "east"}')
    for device in ("gone", "reused"):
        drover("devices", "delete", device)
    drover("devices", "create", "reused", "--tags", '{"site": "west"}')


def check_bills():
    rows, (since, until_) = billed(), ("2020-05-01T00:00:00Z", "2020-05-05T12:00:00Z")
    ms = lambda times: pandas.to_datetime(times, utc=True).dt.as_unit("ms").astype("int64")
    answer = lambda *arguments: pandas.DataFrame(map(json.loads, drover(*arguments, "--since", since, "--until", until_, "--json").splitlines()))
    compare = lambda what, found, expected: same(what, *found.astype(float).align(expected.astype(float), fill_value=0))

    steps = rows.assign(increase=-rows.groupby("device").wh.diff(-1), time=ms(rows.time.dt.tz_convert(ZONE).dt.normalize()))
    expected = steps.groupby(["time", "site"])[["increase"]].sum()
    found = answer("consumption", "wh", "--by", "tags.site", "--zone", ZONE)
    compare("consumption by site", found.assign(time=ms(found.time), site=found.group).groupby(["time", "site"])[["increase"]].sum(), expected)
    found = sql(f"SELECT time, coalesce(tags->>'site', '') AS site, increase FROM consumption('wh', 'day', '{ZONE}', '{since}', '{until_}')")
    compare("SQL's consumption by site", found.groupby(["time", "site"]).sum(), expected)

    for device in ("stays", "moves", "old", "spare"):
        own = rows[rows.device == device]
        hours = own.groupby(ms(own.time.dt.floor("h"))).wh.agg(["count", "max"])
        found = sql("SELECT time, count, max FROM readings_hourly WHERE device = %s AND name = 'wh'", device)
        compare(f"the rollups of {device}", found.set_index("time"), hours)
        found = answer("readings", device, "wh", "--every", "1h").rename(columns={"greatest": "max"}).dropna(subset="max")
        compare(f"the chart of {device}", found.set_index(ms(found.time))[["count", "max"]], hours)
        compare(f"the readings of {device}", stored(device, ["wh"]), own.set_index(ms(own.time))[["wh"]])


def apply(kind, documents):
    (FOLDER / "plant" / kind).mkdir(parents=True, exist_ok=True)
    for name, document in documents.items():
        (FOLDER / "plant" / kind / f"{name}.json").write_text(json.dumps(document))
    drover("apply", "-f", str(FOLDER / "plant"))


def check_begun():
    rows = sql("SELECT asset, computed_until, problem FROM assets")
    assert len(rows) == 6 and rows.computed_until.notna().all() and rows.problem.isna().all(), rows


def check_tree(sites):
    members = sql("SELECT asset, input, member FROM asset_members")
    for site in sites:
        for hall, meters in site.halls.items():
            found = members[(members.asset == hall) & (members.input == "meters")]
            assert sorted(found.member) == [it.name for it in meters], members
        assert sorted(members[members.asset == site.name].member) == list(site.halls), members
    lines = drover("assets", "tree").splitlines()[1:]
    tree = [(line.split()[0], line.startswith(" ")) for line in lines]
    assert tree == [(name, name != site.name) for site in sites for name in (site.name, *site.halls)], lines
    shown = json.loads(drover("assets", "get", "live-b", "--json"))
    assert shown["parents"] == ["live"] and shown["asset"]["type"] == "live-hall", shown


def check_gone():
    assert sorted(sql("SELECT asset FROM assets").asset) == ["live", "live-a", "live-b", "past-b"]


def main():
    change_meters()
    check_bills()
    print("billed", flush=True)
    apply("device-type", {"meter": METER})
    # The live parent holds no value, so its results do not depend on when the gaps of its halls are filled.
    live, past = Site("live", 1, 2, parent_stale_s=1), Site("past", 10, 30, parent_stale_s=30)
    apply("device-type", live.types | past.types)
    apply("asset", live.assets)
    counters = import_counters()
    history_end = now_ms() // 1000 * 1000 - 600_000
    history_start = history_end - 1_200_000
    for meter in past.meters:
        send_history(meter, history_start, history_end)
    for name, document in past.assets.items():
        drover("assets", "put", name, json.dumps(document), "--since", "40m")
    until(check_begun)

    start = now_ms()
    send_live(live, 6)
    send_live(live, 14, buffers=live.meters[1], silent=live.meters[4])
    for hall in live.halls:
        stored(hall, list(HALL))
    # The next leader must fill the gaps.
    print("kill", flush=True)
    send_live(live, 8)
    end = now_ms()

    for meter in live.meters + past.meters:
        until(meter.check_formulas)
    until(check_consumption, counters)
    until(check_bills)
    judged = until(past.check, history_start - 60_000, history_end + 60_000, False)
    assert set(judged.heard) == {0, 1, 2, 3}, judged
    judged = until(live.check, start, end, True)
    assert judged.total.count() >= 5, f"too few live results were judged:\n{judged}"

    until(check_tree, [live, past])
    assert "is a member of past" in drover("assets", "delete", "past-a", fails=True)
    for name in ("past", "past-a"):
        drover("assets", "delete", name)
    until(check_gone)


if __name__ == "__main__":
    until(check_bills) if HUB["again"] else main()
    print("done", flush=True)
