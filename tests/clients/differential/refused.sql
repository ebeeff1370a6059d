-- Statements that the hub refuses, with their SQLSTATE and a part of the advice. If PostgreSQL refuses one too, it has the same code.
SELECT round(value, 1) FROM readings -- 42883 -- round(numeric, integer)
SELECT median(value) FROM readings -- 42883 -- percentile_cont(0.5)
SELECT time_bucket('1 month 1 day', time) FROM readings -- 22023 -- cannot mix
SELECT time_bucket('1 week', time::date, date '2026-01-04') FROM readings -- 0A000 -- cast the date
SELECT time_bucket('1 week', time::date, origin => '2026-01-04') FROM readings -- 0A000 -- cast the date
SELECT time_bucket('1 week', time::date, interval '1 day') FROM readings -- 0A000 -- cast the date
SELECT time_bucket_gapfill('1 hour', time) FROM readings WHERE time > now() GROUP BY 1 -- 22023 -- a start and a finish
SELECT time_bucket_gapfill('1 second', time, '2020-01-01', '2021-01-01') FROM readings GROUP BY 1 -- 54000 -- wider buckets
SELECT time_bucket_gapfill('1 hour', time, time, now()) FROM readings GROUP BY 1 -- 0A000 -- use constants
SELECT time_bucket('1 hour', time), locf(avg(value)) FROM readings GROUP BY 1 -- 42803 -- must list time_bucket_gapfill
SELECT locf(value) FROM readings -- 42803 -- must list time_bucket_gapfill
SELECT delta(time_weight('LOCF', time, value)) FROM readings -- 22023 -- the result of counter_agg
SELECT time_weight('cubic', time, value) FROM readings -- 22023 -- 'Linear' or 'LOCF'
SELECT arrow_cast(1, 'Int8') -- 42883 -- drover_functions()
SELECT ln(0.0) -- 2201E -- logarithm
SELECT 10.0 ^ 2000 -- 22003 -- float8
SELECT 'NaN'::numeric -- 0A000 -- float8
SELECT 'a'::char(3) -- 0A000 -- text
SELECT '{{1}}'::int[][] -- 0A000 -- one dimension
SELECT 'Feb 3 2026'::date -- 22007 -- write it like
SELECT 'infinity'::timestamptz -- 22007 -- write it like
SELECT time::bigint FROM readings -- 42846 -- extract(epoch
SELECT * FROM readings WHERE time > 1700000000 -- 42883 -- cast one
SELECT * FROM readings WHERE value -- 42804 -- must be boolean
SELECT * FROM readings WHERE device = "pump" -- 42703 -- use time, device
SELECT device, value FROM readings GROUP BY device -- 42803 -- GROUP BY
SELECT device, (SELECT r.value) FROM readings r GROUP BY device -- 42803 -- GROUP BY
SELECT * FROM readings WHERE avg(value) > 1 -- 42803 -- HAVING
SELECT max(count(*)) FROM readings -- 42803 -- subquery
SELECT * FROM readings WHERE row_number() OVER () = 1 -- 42P20 -- subquery
SELECT device FROM readings, devices -- 42702 -- TABLE.device
SELECT DISTINCT device FROM readings ORDER BY time -- 42P10 -- in the result
SELECT (SELECT value FROM readings) -- 21000 -- more than one row
SELECT (SELECT value FROM readings r WHERE r.device = d.device) FROM devices d -- 21000 -- more than one row
SELECT (SELECT max(d.version)) FROM devices d -- 0A000 -- compute it in that query
SELECT value / (value - value) FROM readings -- 22012 -- nullif
SELECT 2147483647 + (stream_offset * 0 + 1)::int FROM readings -- 22003 -- out of range
SELECT text::int FROM readings -- 22P02 -- invalid input
SELECT body::jsonb FROM messages -- 22P02 -- invalid input
SELECT date_bin('1 month', time, '2026-01-01') FROM readings -- 0A000 -- date_trunc
SELECT now() AT TIME ZONE 'Mars/Olympus' -- 22023 -- Europe/Berlin
SET TIME ZONE 'Mars/Olympus' -- 22023 -- Europe/Berlin
SELECT substring('abc' FROM 'a|ab') -- 0A000 -- longer alternatives first
SELECT 'aa' ~ '(a)\1' -- 2201B -- the escapes are
SELECT value ISNULL FROM readings -- 0A000 -- IS NULL
SELECT device FROM devices ORDER BY device COLLATE "en_US" -- 0A000 -- lower(
SELECT * FROM readings ORDER BY value FETCH FIRST 1 ROW WITH TIES -- 0A000 -- rank()
SELECT * FROM readings TABLESAMPLE SYSTEM (10) -- 0A000 -- not supported
SELECT * FROM devices FOR UPDATE -- 0A000 -- only reads
SELECT tags @? '$.site' FROM devices -- 42883 -- ->
WITH r AS (SELECT random() AS x) SELECT a.x = b.x FROM r a, r b -- 0A000 -- random()
SELECT (SELECT count(*) FROM devices WHERE version > x) FROM (SELECT random() AS x) r -- 0A000 -- random()
SELECT 60 AS step, count(*) * 60 FROM devices GROUP BY ROLLUP (step) -- 0A000 -- remove it
SELECT @ 1 - 5 -- 0A000 -- add brackets
SELECT 1 END garbage -- 42601 -- syntax error
SELECT device FROM devices ORDER BY -1 -- 42P10 -- DESC
SELECT temperature FROM readings -- 42703 -- WHERE name = 'temperature'
SELECT desired.rate FROM devices -- 42P01 -- desired->>
SELECT to_timestamp(1774396800250) -- 22008 -- takes seconds
