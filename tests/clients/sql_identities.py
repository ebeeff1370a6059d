"""Three policies use a node with two SQL engines. Each argument is like that of `sql.py`."""
import json
import sys
import time

import psycopg


def connect(place):
    return psycopg.connect(**json.loads(sys.argv[place]), autocommit=True)


def say(check, result):
    print(check, json.dumps(result), flush=True)


with connect(1) as reader, connect(2) as culprit:
    # The result is larger than all buffers on the way, so this query runs until it is read.
    rows = reader.cursor().stream("SELECT repeat('x', 1000) FROM generate_series(1, 50000)")
    next(rows)

    began = time.monotonic()
    for _ in range(7):
        try:
            culprit.execute("SELECT repeat('x', 1000000000)", prepare=False)
        except psycopg.Error as error:
            say("crash", error.sqlstate)
    culprit.execute("SET statement_timeout = '50s'")
    say("seconds until the next engine", time.monotonic() - began)

    # Most drivers leave a transaction open. That must not keep an engine from others.
    culprit.execute("BEGIN")
    before = culprit.execute("SELECT now(), %s::int", (1,)).fetchone()

    # The reader's engine was not used for longest, but only the idle ones make room.
    with connect(3) as third:
        third.execute("SELECT 1")
        say("resumed", culprit.execute("SHOW statement_timeout").fetchone())
        say("same transaction", culprit.execute("SELECT now(), 1").fetchone() == before)

        # A query and a savepoint keep both engines.
        third.execute("SET statement_timeout = '1s'")
        culprit.execute("SAVEPOINT kept")
        try:
            third.execute("SELECT %s::int", (1,))
        except psycopg.Error as error:
            say("waited", error.sqlstate)
        culprit.execute("ROLLBACK")
        say("in turn", third.execute("SHOW statement_timeout").fetchone())
    say("rows", 1 + sum(1 for _ in rows))
