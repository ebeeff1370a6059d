"""Loads readings into PostgreSQL, asks it and DuckDB the questions of the bench, and prints the seconds of each step as JSON.

Arguments: the port of an empty PostgreSQL, the number of repetitions, a CSV file, and optionally an archive of the same traffic.
"""

import json
import sys
import time
from datetime import timedelta

import duckdb
import psycopg

port, repeats, csv, archive = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4:]
ROWS = f"read_csv('{csv}', all_varchar = true)"
WEEK = """SELECT date_bin('1 hour', time, 'epoch'), count(temperature), avg(temperature), min(temperature), max(temperature)
          FROM readings WHERE device = %s AND time > now() - interval '8 days' GROUP BY 1 ORDER BY 1"""


def seconds(engine, *question):
    began = time.perf_counter()
    assert engine.execute(*question).fetchall(), "there are no readings"
    return time.perf_counter() - began


def warm(engine, statement):
    return [seconds(engine, statement) for _ in range(repeats + 1)][1:]


def fill(postgres):
    """Copies the rows into a table with a partition for each day and an index by device and time. Returns the seconds of COPY."""
    postgres.execute("""CREATE TABLE readings (device text, time timestamptz, temperature float8, humidity float8, pressure float8,
                        battery float8) PARTITION BY RANGE (time)""")
    for (day,) in duckdb.execute(f"SELECT DISTINCT left(time, 10)::date FROM {ROWS}").fetchall():
        postgres.execute(f"""CREATE TABLE readings_{day:%Y%m%d} PARTITION OF readings
                             FOR VALUES FROM ('{day} 00:00Z') TO ('{day + timedelta(1)} 00:00Z')""")
    postgres.execute("CREATE INDEX ON readings (device, time)")
    began = time.perf_counter()
    with open(csv, "rb") as file, postgres.cursor().copy("COPY readings FROM STDIN (FORMAT csv, HEADER)") as copy:
        while block := file.read(1 << 20):
            copy.write(block)
    took = time.perf_counter() - began
    postgres.execute("REINDEX TABLE readings")
    postgres.execute("VACUUM ANALYZE readings")
    return took


figures = {"duckdb_means": [], "postgres_means": []}
with psycopg.connect(host="127.0.0.1", port=port, user="postgres", options="-c TimeZone=UTC", autocommit=True) as postgres:
    if archive:
        files = f"read_parquet('{archive[0]}/*/*/*.parquet', union_by_name = true)"
        figures["duckdb_means"] = warm(duckdb, f"SELECT device, avg(readings.temperature) FROM {files} GROUP BY device")
    figures["postgres_copy"] = fill(postgres)
    if archive:
        figures["postgres_means"] = warm(postgres, "SELECT device, avg(temperature) FROM readings GROUP BY device")
    devices = duckdb.execute(f"SELECT DISTINCT device FROM {ROWS} LIMIT 100").fetchall()
    figures["postgres_weeks"] = [seconds(postgres, WEEK, devices[number % len(devices)]) for number in range(100)]
    size = "SELECT sum(pg_total_relation_size(relid))::float8 FROM pg_partition_tree('readings')"
    (figures["postgres_bytes"],) = postgres.execute(size).fetchone()
print(json.dumps(figures))
