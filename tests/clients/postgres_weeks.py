"""Loads readings into PostgreSQL, asks it for the weeks of single devices, and prints the seconds of each query as JSON.

Arguments: the port of an empty PostgreSQL, and a CSV file. `chaos bench --only week` runs it.
"""

import json
import sys
import time
from datetime import timedelta

import duckdb
import psycopg

port, csv = sys.argv[1:]
ROWS = f"read_csv('{csv}', all_varchar = true)"
WEEK = """SELECT date_bin('1 hour', time, 'epoch'), count(temperature), avg(temperature), min(temperature), max(temperature)
          FROM readings WHERE device = %s AND time > now() - interval '8 days' GROUP BY 1 ORDER BY 1"""


def seconds(engine, *question):
    began = time.perf_counter()
    assert engine.execute(*question).fetchall(), "there are no readings"
    return time.perf_counter() - began


def fill(postgres):
    """Copies the rows into a table with a partition for each day and an index by device and time."""
    postgres.execute("""CREATE TABLE readings (device text, time timestamptz, temperature float8, humidity float8, pressure float8,
                        battery float8) PARTITION BY RANGE (time)""")
    for (day,) in duckdb.execute(f"SELECT DISTINCT left(time, 10)::date FROM {ROWS}").fetchall():
        postgres.execute(f"""CREATE TABLE readings_{day:%Y%m%d} PARTITION OF readings
                             FOR VALUES FROM ('{day} 00:00Z') TO ('{day + timedelta(1)} 00:00Z')""")
    postgres.execute("CREATE INDEX ON readings (device, time)")
    with open(csv, "rb") as file, postgres.cursor().copy("COPY readings FROM STDIN (FORMAT csv, HEADER)") as copy:
        while block := file.read(1 << 20):
            copy.write(block)
    postgres.execute("REINDEX TABLE readings")
    postgres.execute("VACUUM ANALYZE readings")


with psycopg.connect(host="127.0.0.1", port=port, user="postgres", options="-c TimeZone=UTC", autocommit=True) as postgres:
    fill(postgres)
    devices = duckdb.execute(f"SELECT DISTINCT device FROM {ROWS} LIMIT 100").fetchall()
    print(json.dumps([seconds(postgres, WEEK, devices[number % len(devices)]) for number in range(100)]))
