"""Writes readings into a folder as pandas and DuckDB do by default, for `drover import readings`."""

import sys

import duckdb
import pandas

folder = sys.argv[1]
times = pandas.DatetimeIndex(["2021-06-01 14:00", "2021-06-01 15:00"], name="measured")
wide = pandas.DataFrame({"t": pandas.array([21.1, None], dtype="float32"), "on": [True, False]}, index=times)
wide.to_parquet(f"{folder}/pandas.parquet")
duckdb.sql(f"""
    COPY (SELECT 'pump' AS device, TIMESTAMPTZ '2021-06-01 12:00:00+00' + to_hours(n) AS time, 't' AS name, 0.25 * n AS value
          FROM range(3) AS numbers(n)) TO '{folder}/duckdb.parquet'
""")
