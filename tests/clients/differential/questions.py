"""Compares the statements of `questions.sql` and `time_series.sql`, which the hub must answer, and those of `refused.sql`."""
import re
from pathlib import Path

from compare import TIMESCALE, Answer, Refusal, counts, fail, finish, hub, is_close, postgres, set_zone

# Messages arrive within seconds. This table has their own times, which span the change to summer time in Europe.
SAMPLES = """(SELECT to_timestamp((body::jsonb->>'at')::float8) AS time, device, (body::jsonb->>'temperature')::float8 AS value,
  (body::jsonb->>'level')::int AS level, body::jsonb->>'state' AS state FROM messages WHERE body LIKE '{"at":%')"""
DAYS = "(SELECT *, time::date AS day FROM $samples s) s GROUP BY 1, 2"
TIMES = """(SELECT night + step * interval '20 minutes' AS t FROM unnest(ARRAY[timestamptz '2026-03-29 01:00Z', '2026-10-25 01:00Z']) night,
  generate_series(-12, 12) step UNION ALL VALUES (timestamptz '1969-12-31 23:59:59.999999Z'), ('2000-01-03'), ('2024-02-29 23:30Z'), (NULL)) times"""


def statements(name):
    lines = (Path(__file__).parent / name).read_text().splitlines()
    lines = [line.replace("$days", DAYS).replace("$times", TIMES) for line in lines if line and not line.startswith("--")]
    return [line.replace("$samples", SAMPLES) for line in lines]


def in_any_order(answer):
    rounded = lambda row: [re.sub(r"(\.\d{6})\d+$", r"\1", str(value)) for value in row]
    return answer._replace(rows=sorted(answer.rows, key=rounded)) if isinstance(answer, Answer) else answer


def compare(statement, reference):
    expected, actual = postgres.ask(reference), hub.ask(statement)
    if not re.search(r"ORDER BY [^()]*(\([^()]*\)[^()]*)*$|/\* ordered \*/", statement):
        expected, actual = in_any_order(expected), in_any_order(actual)
    if isinstance(expected, Answer) and is_close(expected, actual):
        counts["equal answers"] += 1
    else:
        fail(statement, expected, actual)


for statement in statements("questions.sql"):
    compare(statement, statement)

set_zone("UTC")
pairs = statements("time_series.sql")
for statement, reference in zip(pairs[::2], pairs[1::2], strict=True):
    compare(statement, reference.removeprefix("= "))

for line in statements("refused.sql"):
    statement, code, advice = (part.strip() for part in line.split(" -- "))
    expected, actual = postgres.ask(statement), hub.ask(statement)
    is_same_error = isinstance(expected, Answer) or code in (expected.code, "0A000") or TIMESCALE & set(re.findall(r"(\w+)\(", statement))
    if isinstance(actual, Refusal) and actual.code == code and advice in actual.text and is_same_error:
        counts["refusals with advice"] += 1
    else:
        fail(line, expected, actual)
finish()
