"""Compares generated expressions: each function that the hub lists, all casts and operators with all types, and nested operators.

The second argument is a seed. With the third, the number of cases grows by this factor.
"""
import itertools
import random
import re
import sys
from collections import Counter

from compare import TIMESCALE, Answer, Refusal, counts, fail, failures, finish, hub, is_close, postgres, set_zone
from values import INTEGERS, NUMBER_TEMPLATES, SPECIAL, SPELLINGS, TIME_TEMPLATES, VALUES

chance = random.Random(int(sys.argv[2]))
EFFORT = int(sys.argv[3])
ZONES = ["UTC", "Europe/Berlin", "America/St_Johns"]
SCALARS = [kind for kind in VALUES if "[" not in kind]
ELEMENTS = [kind[:-2] for kind in VALUES if "[" in kind]
# Their results depend on the moment or the server, or they have a syntax of their own. `questions.sql` has them.
ASKED_BY_HAND = set("""now current_timestamp transaction_timestamp statement_timestamp localtimestamp localtime current_date random version
    current_user session_user user current_role current_catalog current_schema grouping pg_typeof row_to_json""".split())
# The reasons for which the hub may refuse what PostgreSQL computes: a missing feature, an unusual spelling, or a narrower range.
LIMITS = {"0A000", "42883", "22007", "22008", "2201B", "22P02", "22003", "22023", "2201G", "42601", "54000"}
refusals = Counter()


def quoted(text):
    return "'" + text.replace("'", "''") + "'"


def literal(kind, text):
    return f"NULL::{kind}" if text is None else f"{quoted(text)}::{kind}"


def some(kind):
    if kind == "unknown":
        return quoted(chance.choice(["1", "2.5", "2026-03-29", "1 day", "t"]))
    return literal(kind, chance.choice(VALUES[kind]))


def is_extension(statement, expected):
    """The guide lists these: JSON operators on text, functions of json on jsonb, and date_bin without an origin. The hub also infers some types that PostgreSQL asks for."""
    if expected.code == "42883":
        return re.search(r"text (->>?|#>>?|@>|\?) |function json_\w+\(jsonb|date_bin\([a-z ]+, [a-z ]+\)|\[\] (@>|<@|&&|[<=>]+) \S", expected.text)
    return expected.code in ("42725", "42804") and re.search(r"unknown|time without time zone \+", expected.text)


def judge(statement, expected, actual, same=Answer.__eq__):
    """Returns whether both have returned the same value, which is not NULL."""
    if isinstance(actual, Refusal) and actual.code != "XX000" and isinstance(expected, Refusal):
        counts["errors in both"] += 1
    elif isinstance(actual, Refusal) and actual.code in LIMITS:
        counts["refused by the hub"] += 1
        refusals[re.sub(r'"[^"]*"', "…", actual.text)[:110]] += 1
    elif isinstance(expected, Answer) and isinstance(actual, Answer) and same(expected, actual):
        counts["equal values"] += 1
        return any(row[0] is not None for row in actual.rows)
    elif isinstance(expected, Refusal) and isinstance(actual, Answer) and is_extension(statement, expected):
        counts["extensions"] += 1
    else:
        fail(statement, expected, actual)
    return False


def compare(expressions):
    """Returns the expressions with equal values. The hub plans slowly in a test build, so it gets many in one statement."""
    expected = {expression: postgres.ask(f"SELECT {expression}") for expression in expressions}
    pending = [[expression] for expression, answer in expected.items() if isinstance(answer, Refusal)]
    valid = [expression for expression, answer in expected.items() if isinstance(answer, Answer)]
    pending += [valid[start : start + 32] for start in range(0, len(valid), 32)]
    equal = []
    while pending:
        batch = pending.pop()
        actual = hub.ask("SELECT " + ", ".join(batch))
        if isinstance(actual, Refusal) and len(batch) > 1:
            pending += [batch[: len(batch) // 2], batch[len(batch) // 2 :]]
            continue
        for place, expression in enumerate(batch):
            own = actual if isinstance(actual, Refusal) else Answer([actual.columns[place]], [(row[place],) for row in actual.rows])
            if judge(expression, expected[expression], own):
                equal.append(expression)
    return equal


def choices(name, parameters, place):
    kind = parameters[place]
    if name == "to_char" and place == 1:
        return TIME_TEMPLATES if re.match("time|interval", parameters[0]) else NUMBER_TEMPLATES
    if name == "generate_series":
        short = {"interval": ["7 hours", "1 day", "-1 month", "0"], "numeric": ["0.5", "2", "-1.25"]}
        return short.get(kind) or (VALUES[kind][:3] if "time" in kind else INTEGERS[name])
    special = {"text": SPECIAL.get((name, place)), "integer": INTEGERS.get(name)}
    return special.get(kind) or VALUES[kind]


def concrete(parameters):
    """Chooses the types of a call. A variadic parameter is repeated."""
    element, types = chance.choice(ELEMENTS), []
    for kind in parameters:
        if kind == "...":
            types += [types[-1] if parameters[-2] != "any" else chance.choice(SCALARS) for _ in range(chance.randrange(4))]
        else:
            types.append(chance.choice(list(VALUES)) if kind == "any" else kind.replace("anyelement", element))
    return types


def arguments(name, types):
    return [literal(kind, None if chance.random() < 0.03 else chance.choice(choices(name, types, place))) for place, kind in enumerate(types)]


def written(name, values):
    if name == "extract":
        return f'pg_catalog."extract"({", ".join(values)})'
    if re.match(r"\w", name):
        return f"{name}({', '.join(values)})"
    return f"({values[0]}) {name} ({values[1]})" if len(values) == 2 else f"{name} ({values[0]})"


def table(rows):
    names = [f"c{place}" for place in range(len(rows[0]))]
    values = ", ".join(f"({', '.join([str(number), *row])})" for number, row in enumerate(rows))
    return names, f"(VALUES {values}) t({', '.join(['n', *names])})"


def ask(statement):
    return judge(statement, postgres.ask(statement), hub.ask(statement), is_close)


def scalar(name, parameters):
    is_rich = any((name, place) in SPECIAL for place in range(4)) or name == "to_char" or name.startswith("make_")
    calls = {}
    for _ in range(EFFORT * (60 if is_rich else 6 + 7 * len(parameters))):
        types = concrete(parameters)
        values = arguments(name, types)
        calls[written(name, values)] = (tuple(types), values)
    equal = compare(calls)
    if equal and parameters:
        # Constants are computed while a statement is planned. Columns take another way.
        names, source = table([calls[call][1] for call in equal if calls[call][0] == calls[equal[0]][0]][:20])
        return ask(f"SELECT {written(name, names)} FROM {source} ORDER BY n")
    return bool(equal)


def of_rows(name, parameters, kind):
    """An aggregate, a window function or a function that returns rows."""
    types = concrete(parameters)
    if kind == "set":
        return ask(f"SELECT * FROM {written(name, arguments(name, types))} WITH ORDINALITY")
    rows = [arguments(name, types) for _ in range(chance.choice([2, 5, 12]))]
    if kind != "window":
        # Of equal values that look different, either may be returned. The order of a sum decides where extremes overflow or cancel.
        is_tame = lambda value: not re.search(r"'(-0|0\.0|24 hours|30 days|\{1,2\.5\}|\de\d+|5e-324|1e-30|NaN|-?Infinity)'", value)
        rows = [row for row in rows if all(map(is_tame, row))] or [[literal(kind, None) for kind in types]]
    names, source = table(rows)
    if kind == "ordered-set aggregate":
        fraction = {"double precision": ["0.3"], "double precision[]": ["ARRAY[0, 0.5, NULL, 0.99]"]}.get(types[0], []) if len(types) > 1 else []
        return ask(f"SELECT {written(name, fraction)} WITHIN GROUP (ORDER BY {names[-1]} {chance.choice(['', 'DESC'])}) FROM {source}")
    if kind == "window":
        names = [str(chance.randrange(1, 4)) if parameter == "integer" else column for parameter, column in zip(parameters, names)]
        return ask(f"SELECT {written(name, names)} OVER (PARTITION BY n % 2 ORDER BY {'n / 4' if 'rank' in name or 'dist' in name else 'n'}) FROM {source} ORDER BY n")
    frame = chance.choice(["", "ROWS BETWEEN 2 PRECEDING AND CURRENT ROW", "ROWS BETWEEN 1 FOLLOWING AND 3 FOLLOWING"])
    windowed = ask(f"SELECT {written(name, names)} OVER (ORDER BY n {frame}) FROM {source} ORDER BY n")
    return ask(f"SELECT {name}({', '.join(names)} ORDER BY n) FROM {source} GROUP BY n % 2 ORDER BY n % 2") and windowed


def functions(signatures):
    for name, listed, _, kind in signatures:
        parameters = listed.split(", ") if listed else []
        is_own = (name, len(parameters)) == ("date_bin", 2) or parameters[:1] == ["text"] and name in "-> ->> #> #>> @> ?".split()
        if name in ASKED_BY_HAND or is_own or kind == "catalog":
            continue
        results = []
        while len(results) < 40 and (not any(results) or kind not in ("function", "operator") and len(results) < EFFORT):
            set_zone(chance.choice(ZONES))
            results.append(scalar(name, parameters) if kind in ("function", "operator") else of_rows(name, parameters, kind))
        counts["functions"] += 1
        if not any(results):
            failures.append(f"{name}({listed}) is offered, but no call has returned PostgreSQL's value")


def casts():
    for zone in ZONES[:2]:
        set_zone(zone)
        allowed = [(source, to) for source, to in itertools.product(VALUES, VALUES) if isinstance(postgres.ask(f"SELECT NULL::{source}::{to}"), Answer)]
        pairs = [pair for pair in allowed if zone == "UTC" or "with time zone" in pair[0] + pair[1]]
        compare([f"{literal(source, value)}::{to}" for source, to in pairs for value in VALUES[source]])
    compare([f"{some(source)}::{to}" for source, to in itertools.product(VALUES, VALUES) if (source, to) not in allowed])
    targets = [*SCALARS[:1], *SCALARS[2:], "integer[]", "text[]"]
    spelled = [literal(to, text) for text in SPELLINGS for to in targets]
    is_valid = lambda expression: isinstance(postgres.ask(f"SELECT {expression}"), Answer)
    compare([expression for expression in spelled if is_valid(expression) or chance.random() < 0.3 * EFFORT])
    modified = {"numeric": ["numeric(5,2)", "numeric(3)", "float(10)", "varchar(3)"], "interval": ["interval(1)"], "time without time zone": ["time(0)"]}
    modified["timestamp with time zone"] = ["timestamptz(0)", "timestamp(1)"]
    compare([f"{literal(source, value)}::{to}" for source, targets in modified.items() for to in targets for value in VALUES[source]])


def mixed_types(signatures):
    """PostgreSQL has overloads that the hub lacks, so it could choose another one for the same arguments."""
    types = [*VALUES, "unknown"]
    numbers = ["smallint", "integer", "bigint", "numeric", "real", "double precision", "unknown"]
    times = ["date", "time without time zone", "timestamp without time zone", "timestamp with time zone", "interval", "integer", "unknown"]
    calls = {(name, len(listed.split(", "))) for name, listed, _, kind in signatures if kind in ("function", "operator") and listed}
    calls = sorted(calls | {(name, 2) for name in ("=", "<", ">=", "<>", "nullif", "coalesce", "greatest")})
    expressions = []
    for name, count in calls:
        if name not in ("repeat", "lpad", "rpad", "age"):
            pools = [chance.choice([types, numbers, numbers, times]) for _ in range(EFFORT * (8 if name[0].isalpha() else 16))]
            expressions += [written(name, [some(chance.choice(pool)) for _ in range(count)]) for pool in pools]
    for pool in (numbers, times):
        for left, right in itertools.product(pool, pool):
            expressions += [written(name, [some(left), some(right)]) for name in ("+", "-", "*", "/", "<", "=", "nullif")]
    compare(expressions)


def term(depth):
    if depth == 0:
        return chance.choice(["2", "3", "-2", "7", "0.5", "21.7::float8", "NULL", "'4'"])
    left, right = term(chance.randrange(depth)), term(chance.randrange(depth))
    return chance.choice([*(f"{left} {name} {right}" for name in "+-*/%^&|"), f"- {left}", f"({left})", f"{left}::int", f"{left} << 1"])


def condition(depth):
    if depth == 0:
        left, right, other = term(2), term(1), term(1)
        tests = [f"{name} {right}" for name in ("=", "<", "<>", "IS DISTINCT FROM", "IS NOT DISTINCT FROM")]
        tests += ["IS NULL", f"NOT BETWEEN {right} AND {other}", f"IN ({right}, {other})", f"NOT IN ({right}, {other})", f"> ALL (ARRAY[{right}, {other}]::int[])"]
        return f"{left} {chance.choice(tests)}"
    left, right = condition(chance.randrange(depth)), condition(chance.randrange(depth))
    return chance.choice([f"{left} AND {right}", f"{left} OR {right}", f"NOT {left}", f"({left}) IS NOT TRUE", f"CASE WHEN {left} THEN {right} END"])


def nested():
    """Without brackets, so that both must group the operators in the same way. PostgreSQL may fail in a part that the hub skips."""
    expressions = [term(4) for _ in range(200 * EFFORT)] + [condition(3) for _ in range(300 * EFFORT)]
    compare([expression for expression in expressions if isinstance(postgres.ask(f"SELECT {expression}"), Answer)])


# PostgreSQL has no counterpart of these.
PLACES = {"inside", "distance"}
offered = [row for row in hub.ask("SELECT * FROM drover_functions()").rows if row[0] not in TIMESCALE | PLACES]
functions(offered)
casts()
mixed_types(offered)
nested()
if EFFORT > 1:
    print("\n".join(f"{count} × {text}" for text, count in refusals.most_common(60)))
finish()
