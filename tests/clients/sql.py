"""Reads a hub as PostgreSQL's drivers do: psycopg with parameters of both forms, and pandas through SQLAlchemy.

The argument is JSON: the parameters of the connection, as psycopg names them. Each check prints a line with its name and its result as JSON.
"""
import json
import sys
from datetime import datetime, timedelta, timezone

import pandas
import psycopg
import sqlalchemy

connection = json.loads(sys.argv[1])


def say(check, result):
    print(check, json.dumps(result, default=str), flush=True)


an_hour_ago = datetime.now(timezone.utc) - timedelta(hours=1)
of_device = "SELECT name, value FROM readings WHERE device = %s AND time > %s AND value >= %s ORDER BY value LIMIT %s"
with psycopg.connect(**connection, autocommit=True) as hub:
    for binary in (False, True):
        with hub.cursor(binary=binary) as cursor:
            rows = cursor.execute(of_device, ("pump", an_hour_ago, 20.5, 10), prepare=True).fetchall()
            say("binary" if binary else "text", rows)
    newest = hub.execute("SELECT max(time) FROM messages").fetchone()[0]
    say("time", newest.tzinfo is not None and newest > an_hour_ago)
    with hub.cursor() as cursor:
        say("rows", sum(1 for _ in cursor.stream("SELECT * FROM messages")))

with psycopg.connect(**connection) as hub:
    try:
        hub.execute("SELECT nothing FROM readings")
    except psycopg.errors.UndefinedColumn as error:
        say("column", str(error))
    hub.rollback()
    say("afterwards", hub.execute("SELECT 1").fetchone())

engine = sqlalchemy.create_engine("postgresql+psycopg://", creator=lambda: psycopg.connect(**connection))
frame = pandas.read_sql("SELECT time, value FROM readings WHERE name = 't' ORDER BY time", engine)
# pandas 2 chooses nanoseconds, and pandas 3 microseconds.
frame["time"] = frame["time"].dt.as_unit("ns")
say("pandas", {"types": [str(kind) for kind in frame.dtypes], "mean": frame["value"].mean()})
say("tables", sorted(sqlalchemy.inspect(engine).get_table_names()))
