"""Asks the hub and PostgreSQL the same, and compares names, types and values. The hub may refuse, but it may not differ.

The variables PGHOST, PGPORT and so on name the hub. The first argument is the port of PostgreSQL.
"""
import math
import sys
from collections import Counter, namedtuple

import psycopg

Answer = namedtuple("Answer", "columns rows")
Refusal = namedtuple("Refusal", "code text")

# PostgreSQL lacks these functions of TimescaleDB. `time_series.sql` compares them with plain SQL.
TIMESCALE = set("time_bucket time_bucket_gapfill locf interpolate first last time_weight average integral counter_agg delta rate num_resets".split())
FLOAT8, TEXT = 701, 25
# The hub has one type for text, varchar and name. 
LIKE_TEXT = {19: TEXT, 1043: TEXT}


class Server:
    def __init__(self, **parameters):
        self.connection = psycopg.connect(autocommit=True, **parameters)

    def ask(self, statement):
        result = self.connection.pgconn.exec_(statement.encode())
        if result.status == psycopg.pq.ExecStatus.FATAL_ERROR:
            code = result.error_field(psycopg.pq.DiagnosticField.SQLSTATE) or b"XX000"
            return Refusal(code.decode(), result.error_message.decode().strip())
        if result.status == psycopg.pq.ExecStatus.COPY_OUT:
            # libpq discards the rows with the next statement.
            return Answer([], [])
        places = range(result.nfields)
        columns = [(result.fname(place).decode(), LIKE_TEXT.get(result.ftype(place), result.ftype(place))) for place in places]
        text = lambda value: value if value is None else value.decode()
        return Answer(columns, [tuple(text(result.get_value(row, place)) for place in places) for row in range(result.ntuples)])


hub, postgres = Server(), Server(port=sys.argv[1])
counts, failures = Counter(), []


def set_zone(zone):
    for server in (hub, postgres):
        assert isinstance(server.ask(f"SET TIME ZONE '{zone}'"), Answer), zone


def fail(statement, expected, actual):
    if isinstance(expected, Answer) and isinstance(actual, Answer) and expected.columns == actual.columns:
        rows = [pair for pair in zip(expected.rows, actual.rows) if pair[0] != pair[1]]
        expected, actual = rows[0] if rows else (f"{len(expected.rows)} rows", f"{len(actual.rows)} rows")
    failures.append(f"{statement:.700}\n  PostgreSQL: {str(expected):.400}\n  hub:        {str(actual):.400}")


def is_close(expected, actual):
    """The last digits of a sum of floats depend on the order of its rows, in PostgreSQL too."""
    if not isinstance(actual, Answer) or expected.columns != actual.columns or len(expected.rows) != len(actual.rows):
        return False
    return all(
        left == right or (kind == FLOAT8 and None not in (left, right) and math.isclose(float(left), float(right), rel_tol=1e-9, abs_tol=1e-12))
        for rows in zip(expected.rows, actual.rows)
        for (_, kind), left, right in zip(expected.columns, *rows)
    )


def finish():
    print(", ".join(f"{count} {what}" for what, count in counts.items()), f"and {len(failures)} failures")
    sys.exit("\n".join(failures[:200]) or None)
