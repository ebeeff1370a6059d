-- Statements that the hub must answer as PostgreSQL does, one on each line. $samples is a table with the devices' own times.
-- Grafana's macros and panels
SELECT floor(extract(epoch from time)/300)*300 AS "time", avg(value) AS v FROM $samples s GROUP BY 1 ORDER BY 1
SELECT floor(extract(epoch from "time")/86400)*86400 AS "time", device AS metric, max(value) FROM $samples s WHERE "time" BETWEEN '2026-03-26T00:00:00Z' AND '2026-03-30T23:59:59.999Z' GROUP BY 1, 2 ORDER BY 1, 2
SELECT floor(extract(epoch from t)/7)*7 AS g, floor(extract(epoch from t)/7)*2, count(*), grouping(floor(extract(epoch from t)/7)*7) FROM generate_series(timestamptz '1969-12-31 23:59:40.5', '1970-01-01 00:00:20', '1.5 s') t GROUP BY ROLLUP (floor(extract(epoch from t)/7)*7), 2
SELECT floor(extract(epoch from time)/0.5)*0.5 AS "time", count(*) FROM readings GROUP BY 1 ORDER BY 1
SELECT extract(epoch from time) AS "time", value FROM readings WHERE device = 'pump-1' AND name = 'temperature' ORDER BY stream_offset
SELECT time, value, device AS metric FROM readings WHERE time > now() - interval '6 hours' AND name = 'temperature' ORDER BY device, stream_offset
SELECT device AS __text, device AS __value FROM devices ORDER BY 1
SELECT 'All' AS __text UNION ALL SELECT 'north' UNION ALL SELECT 'east' UNION ALL SELECT 'west' /* ordered */
SELECT DISTINCT tags->>'site' FROM devices WHERE tags ? 'site' ORDER BY 1
SELECT count(*) FROM readings WHERE device IN ('pump-1','fan') AND name IN ('level') AND time >= to_timestamp(1700000000) AND time <= to_timestamp(4102444800)
SELECT count(*) FROM readings WHERE ('All' = 'All' OR device = 'All') AND device ~ '^(pump-1|fan)$'
SELECT device, count(*) FROM readings WHERE device = ANY (string_to_array('pump-1,valve', ',')) GROUP BY 1
SELECT time AS "time", state AS text, device AS tags FROM $samples s WHERE state <> 'ok' ORDER BY 1, 3
SELECT (extract(epoch FROM time) * 1000)::bigint AS ms, value FROM $samples s WHERE device = 'fan' ORDER BY 1 LIMIT 5
SELECT to_timestamp(floor(extract(epoch FROM time) / 21600) * 21600) AS t, avg(value) FROM $samples s GROUP BY t ORDER BY t
SELECT current_setting('server_version_num')::int / 10000 >= 15, version() LIKE 'PostgreSQL 1%', current_database(), current_schema, current_user, session_user, user, current_role, current_catalog
-- The newest values
SELECT device, (SELECT max(time) FROM messages m WHERE m.device = d.device) FROM devices d
SELECT DISTINCT ON (device) device, time, value FROM readings WHERE name = 'temperature' ORDER BY device, stream_offset DESC
SELECT DISTINCT ON (device, name) device, name, value, text FROM readings ORDER BY device, name, stream_offset DESC
SELECT DISTINCT ON (device, time::date) device, time, value FROM $samples s WHERE value IS NOT NULL ORDER BY device, time::date, value DESC, time
SELECT d.device, l.value FROM devices d LEFT JOIN LATERAL (SELECT value FROM readings r WHERE r.device = d.device AND name = 'temperature' ORDER BY stream_offset DESC LIMIT 1) l ON true
SELECT d.device, l.* FROM devices d, LATERAL (SELECT name, value FROM readings r WHERE r.device = d.device AND name = 'level' ORDER BY stream_offset DESC LIMIT 3 OFFSET 1) l
SELECT d.device, l.* FROM devices d CROSS JOIN LATERAL (SELECT count(*) AS n, avg(value), d.status FROM readings r WHERE r.device = d.device AND name = 'level') l
SELECT device, (SELECT value FROM readings r WHERE r.device = d.device AND name = 'temperature' ORDER BY stream_offset DESC LIMIT 1) AS t, (SELECT count(*) FROM messages m WHERE m.device = d.device) AS n, (SELECT count(*) + 1 FROM commands c WHERE c.device = d.device) FROM devices d
SELECT device, time, value FROM $samples s WHERE (device, time) IN (SELECT device, max(time) FROM $samples t GROUP BY device)
SELECT s.device, s.value FROM $samples s WHERE s.time = (SELECT max(time) FROM $samples t WHERE t.device = s.device)
SELECT * FROM (SELECT device, value, row_number() OVER (PARTITION BY device ORDER BY time DESC) AS n FROM $samples s) t WHERE n <= 2
SELECT * FROM (SELECT device, level, rank() OVER (PARTITION BY device ORDER BY level DESC) AS n FROM $samples s) t WHERE n <= 2
SELECT * FROM (SELECT device, value, row_number() OVER w AS n, lead(value) OVER w FROM $samples s WINDOW w AS (PARTITION BY device ORDER BY time DESC)) t WHERE n <= 1
SELECT device, a FROM (SELECT device, row_number() OVER (PARTITION BY device ORDER BY time) AS a, rank() OVER (PARTITION BY state ORDER BY level) AS b FROM $samples s) t WHERE b <= 1
SELECT device, (array_agg(value ORDER BY time DESC))[1] AS newest, (array_agg(value ORDER BY time))[1:3] FROM $samples s GROUP BY device
SELECT s.* FROM $samples s JOIN (SELECT device, max(time) AS time FROM $samples t GROUP BY 1) m USING (device, time)
SELECT * FROM (SELECT time, value FROM $samples s WHERE device = 'fan' ORDER BY time DESC LIMIT 10) t ORDER BY time
SELECT value FROM (SELECT time, value FROM $samples s ORDER BY time DESC, device) t /* ordered */
SELECT array_agg(level), string_agg(state, '') FROM (SELECT * FROM $samples s ORDER BY time DESC, device) t
SELECT row_number() OVER (), device FROM (SELECT device FROM devices ORDER BY device DESC) d /* ordered */
-- Silent and missing devices
SELECT device FROM devices WHERE device NOT IN (SELECT device FROM messages)
SELECT device FROM devices WHERE device NOT IN (SELECT text FROM readings)
SELECT device FROM devices d WHERE NOT EXISTS (SELECT 1 FROM messages m WHERE m.device = d.device AND m.time > now() - interval '1 day')
SELECT device, EXISTS (SELECT FROM commands c WHERE c.device = d.device), device IN (SELECT device FROM messages) AS sends FROM devices d
SELECT d.device, count(m.device), count(*), max(m.time) IS NULL AS silent FROM devices d LEFT JOIN messages m ON m.device = d.device GROUP BY 1
SELECT d.device FROM devices d LEFT JOIN readings r ON r.device = d.device AND r.name = 'temperature' AND r.value > 25 WHERE r.device IS NULL
SELECT device FROM devices EXCEPT SELECT device FROM messages
SELECT device FROM devices INTERSECT SELECT device FROM commands
SELECT level FROM $samples s WHERE device = 'fan' EXCEPT ALL SELECT level FROM $samples s WHERE device = 'valve'
SELECT level FROM $samples s WHERE device = 'fan' INTERSECT ALL SELECT level FROM $samples s WHERE device = 'valve'
SELECT device FROM devices WHERE connected OR device IN (SELECT device FROM commands) OR tags->>'site' IN (SELECT 'south' UNION SELECT NULL)
SELECT tags->>'site', tags->>'site' IN (SELECT text FROM readings), tags->>'site' NOT IN (SELECT 'north'), tags->>'site' IN (SELECT 'x' WHERE false) FROM devices
SELECT device FROM devices d WHERE 'alarm' IN (SELECT text FROM readings r WHERE r.device = d.device)
SELECT device, 3 NOT IN (SELECT level FROM $samples s WHERE s.device = d.device) FROM devices d
SELECT device, value FROM $samples s WHERE value >= ALL (SELECT value FROM $samples t WHERE value IS NOT NULL)
SELECT count(*) FROM $samples s WHERE level < ANY (SELECT level FROM $samples t WHERE t.device = s.device)
SELECT device, last_activity < now() - interval '15 minutes' AS stale, now() - last_activity < '1 day' FROM devices
SELECT count(*) FILTER (WHERE connected) AS online, count(*) FILTER (WHERE NOT connected) AS offline, round(100.0 * count(*) FILTER (WHERE status = 'enabled') / count(*), 1) FROM devices
SELECT device, max(time) - min(time) > interval '1 day', max(time) - min(time), age(max(time), min(time)) FROM $samples s GROUP BY device
SELECT device FROM $samples s GROUP BY device HAVING timestamptz '2026-04-10' - max(time) > interval '1 day'
-- Statistics
SELECT device, count(*), count(value), sum(value), avg(value), min(value), max(value), stddev(value), variance(value), var_pop(value), stddev_pop(value) FROM $samples s GROUP BY device
SELECT device, sum(level), avg(level), variance(level), stddev(level), min(level), bit_or(level), bool_and(level > 0), every(state = 'ok') FROM $samples s GROUP BY device
SELECT round(avg(value)::numeric, 2), round(stddev(value)::numeric, 3), round(avg(value)), avg(value)::int, avg(value)::numeric(5,1), trunc(max(value)) FROM readings WHERE name = 'temperature'
SELECT avg(value::numeric), sum(value::numeric), max(value::numeric), stddev(value::numeric), sum(stream_offset), avg(stream_offset) FROM readings WHERE name = 'temperature'
SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY value), percentile_cont(ARRAY[0.05, 0.95]) WITHIN GROUP (ORDER BY value), percentile_disc(0.9) WITHIN GROUP (ORDER BY time), mode() WITHIN GROUP (ORDER BY level) FROM $samples s
SELECT device, percentile_cont(0.99) WITHIN GROUP (ORDER BY level) FILTER (WHERE state = 'ok') FROM $samples s GROUP BY 1
SELECT device, corr(value, level), regr_slope(value, extract(epoch FROM time)) * 3600 AS per_hour, regr_r2(value, level), covar_samp(value, level) FROM $samples s GROUP BY 1
SELECT count(*), sum(value), avg(value), max(text), array_agg(value), stddev(value), string_agg(text, ','), percentile_cont(0.5) WITHIN GROUP (ORDER BY value) FROM readings WHERE name = 'nothing'
SELECT name, stddev(value), var_pop(value) FROM readings WHERE device = 'fan' AND stream_offset = (SELECT min(stream_offset) FROM messages WHERE device = 'fan') GROUP BY 1
SELECT count(DISTINCT device), count(DISTINCT value), count(DISTINCT value::numeric), sum(DISTINCT level), avg(DISTINCT level), count(DISTINCT time::date) FROM $samples s
SELECT device, count(DISTINCT state) FROM $samples s GROUP BY 1
SELECT width_bucket(value, -5, 30, 7) AS bucket, count(*) FROM $samples s GROUP BY 1 ORDER BY 1
SELECT floor(value / 5) * 5 AS bucket, count(*), repeat('#', (count(*) / 4)::int) FROM $samples s GROUP BY bucket ORDER BY bucket NULLS FIRST
SELECT round(value) + 0 AS degrees, count(*) FROM $samples s GROUP BY round(value) ORDER BY 1 DESC
SELECT count(*) FILTER (WHERE value = 0), count(*) FILTER (WHERE value < 0), count(*) FILTER (WHERE value >= 0), count(*) FILTER (WHERE value IN (0, 21.7)) FROM readings WHERE name = 'temperature'
SELECT CASE WHEN value < 5 THEN 'cold' WHEN value < 20 THEN 'mild' ELSE 'warm' END AS band, count(*), round(count(*) * 100.0 / sum(count(*)) OVER (), 1) AS percent FROM $samples s GROUP BY 1
SELECT state, count(*) / 7, count(*) % 7, count(*) / 7.0, count(*)::float / 7, sum(level) / count(*) FROM $samples s GROUP BY state
SELECT device, sum(CASE WHEN state = 'alarm' THEN 1 ELSE 0 END), avg((state = 'ok')::int), max(value) - min(value) AS spread FROM $samples s GROUP BY 1 HAVING count(*) > 3 ORDER BY spread DESC, 1
SELECT device, max(value) FILTER (WHERE name = 'temperature') AS t, max(value) FILTER (WHERE name = 'level') AS l, max(text) FILTER (WHERE name = 'state') FROM readings GROUP BY device, stream_offset
SELECT device, state, count(*), grouping(device, state) FROM $samples s GROUP BY ROLLUP (device, state) ORDER BY 1, 2, 4
SELECT coalesce(device, 'all'), level, avg(value) FROM $samples s GROUP BY CUBE (device, level)
SELECT device, time::date, count(*) FROM $samples s GROUP BY GROUPING SETS ((device), (time::date), ())
SELECT device, avg(value) FROM $samples s GROUP BY device HAVING avg(value) > (SELECT avg(value) FROM $samples t) ORDER BY avg(value) DESC
SELECT device, count(*), (SELECT tags->>'site' FROM devices d WHERE d.device = s.device) FROM $samples s GROUP BY device
SELECT device, sum((SELECT count(*) FROM commands c WHERE c.device = m.device)) FROM messages m GROUP BY 1
SELECT device FROM $samples s GROUP BY 1 HAVING max(level) IN (SELECT level + 1 FROM $samples t WHERE state = 'alarm')
SELECT count(*) FROM $samples s WHERE value > (SELECT avg(value) + stddev(value) FROM $samples t WHERE t.device = s.device)
SELECT 'fleet' AS name, count(*) FROM devices GROUP BY 1
SELECT 'fleet', count(*) FROM devices WHERE false GROUP BY 1
SELECT 1 FROM devices HAVING count(*) > 1
SELECT avg(n), max(n) FROM (SELECT count(*) AS n FROM messages GROUP BY device) c
SELECT string_agg(device, ', ' ORDER BY device DESC), array_agg(DISTINCT tags->>'site'), string_agg(DISTINCT status, '/') FROM devices
SELECT max(value * 1.8 + 32), min(-value), sqrt(avg(value * value)), exp(avg(ln(abs(value) + 1))), max(power(value, 2)), sum(value ^ 2) FROM $samples s
-- Windows
SELECT time, value - lag(value) OVER (ORDER BY time) AS delta, time - lag(time) OVER (ORDER BY time) AS gap FROM $samples s WHERE device = 'fan' ORDER BY time
SELECT device, time, (value - lag(value) OVER w) / nullif(extract(epoch FROM time - lag(time) OVER w), 0) AS rate FROM $samples s WINDOW w AS (PARTITION BY device ORDER BY time) ORDER BY 1, 2
SELECT device, time, avg(value) OVER (PARTITION BY device ORDER BY time ROWS BETWEEN 5 PRECEDING AND CURRENT ROW), stddev(value) OVER (PARTITION BY device ORDER BY time ROWS 3 PRECEDING) FROM $samples s ORDER BY 1, 2
SELECT device, time, avg(value) OVER (PARTITION BY device ORDER BY time RANGE BETWEEN interval '12 hours' PRECEDING AND CURRENT ROW), count(*) OVER (PARTITION BY device ORDER BY time RANGE BETWEEN '1 day' PRECEDING AND '3 hours' FOLLOWING) FROM $samples s ORDER BY 1, 2
SELECT device, time, count(*) OVER (ORDER BY level RANGE BETWEEN 1 PRECEDING AND 1 FOLLOWING), count(*) OVER (ORDER BY value DESC RANGE 2.5 PRECEDING), max(value) OVER (ORDER BY level GROUPS 1 PRECEDING) FROM $samples s ORDER BY 1, 2
SELECT device, time, sum(level) OVER (PARTITION BY device ORDER BY time), sum(level) OVER (ORDER BY state), sum(value) OVER (), max(value) OVER (PARTITION BY device ORDER BY time), sum(value::numeric) OVER (ORDER BY value::numeric) FROM $samples s ORDER BY 1, 2
SELECT device, time, (value - avg(value) OVER w) / stddev(value) OVER w AS z FROM $samples s WINDOW w AS (PARTITION BY device) ORDER BY 1, 2
SELECT device, time, first_value(value) OVER (w ORDER BY time), last_value(value) OVER (w ORDER BY time), last_value(value) OVER (w ORDER BY time ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING), nth_value(state, 3) OVER (w ORDER BY time DESC) FROM $samples s WINDOW w AS (PARTITION BY device) ORDER BY 1, 2
SELECT device, time, rank() OVER (ORDER BY level), dense_rank() OVER (ORDER BY state DESC), ntile(7) OVER (ORDER BY time, device), percent_rank() OVER (ORDER BY value), cume_dist() OVER (ORDER BY value), rank() OVER () FROM $samples s ORDER BY 1, 2
SELECT device, time, lead(time, 1, time + '1 hour') OVER w, lag(value, 2, 0) OVER w, lag(level, -1) OVER w, lag(state, 0) OVER w FROM $samples s WINDOW w AS (PARTITION BY device ORDER BY time) ORDER BY 1, 2
SELECT device, time, state FROM (SELECT *, lag(state) OVER (PARTITION BY device ORDER BY time) AS before FROM $samples s) t WHERE state IS DISTINCT FROM before AND device <> 'fan' ORDER BY 1, 2
SELECT device, state, sum(length), avg(length), max(length), extract(epoch FROM sum(length)) / 3600 FROM (SELECT *, lead(time) OVER (PARTITION BY device ORDER BY time) - time AS length FROM $samples s) t GROUP BY 1, 2
SELECT device, min(time), max(time), count(*) FROM (SELECT *, row_number() OVER (PARTITION BY device ORDER BY time) - row_number() OVER (PARTITION BY device, state ORDER BY time) AS run FROM $samples s) t WHERE state = 'ok' GROUP BY device, run
SELECT time, max(value) OVER (PARTITION BY run) FROM (SELECT *, count(value) OVER (ORDER BY time) AS run FROM $samples s WHERE device = 'valve') t ORDER BY 1
SELECT time::date AS day, sum(level), sum(sum(level)) OVER (ORDER BY time::date), avg(avg(value)) OVER (ORDER BY time::date ROWS 2 PRECEDING), rank() OVER (ORDER BY count(*) DESC) FROM $samples s GROUP BY 1 ORDER BY 1
SELECT device, time, count(*) FILTER (WHERE state = 'alarm') OVER (PARTITION BY device ORDER BY time), min(value) FILTER (WHERE level > 2) OVER (PARTITION BY device ORDER BY time ROWS 4 PRECEDING) FROM $samples s ORDER BY 1, 2
SELECT DISTINCT device, first_value(state) OVER (PARTITION BY device ORDER BY time DESC) FROM $samples s
SELECT device, (SELECT max(n) FROM (SELECT row_number() OVER (ORDER BY time) AS n FROM messages m WHERE m.device = d.device) t) FROM devices d
-- Time
SELECT date_bin('1 day', time AT TIME ZONE 'Europe/Berlin', '2000-01-01') AS day, count(*) FROM $samples s GROUP BY 1 ORDER BY 1
SELECT date_bin('15 minutes', time, TIMESTAMPTZ '2001-01-01'), date_bin('6 hours', time, '2026-01-01 06:00+01') FROM $samples s
SELECT date_trunc('day', time, 'Europe/Berlin'), date_trunc('day', time AT TIME ZONE 'America/New_York') AT TIME ZONE 'America/New_York', count(*) FROM $samples s GROUP BY 1, 2
SELECT date_trunc('hour', time) AS hour, avg(value) FROM $samples s GROUP BY hour ORDER BY hour
SELECT date_trunc('week', time), date_trunc('month', time)::date, count(*) FROM $samples s GROUP BY 1, 2
SELECT date(time), count(*), to_char(min(time), 'YYYY-MM-DD'), to_char(max(time), 'Dy HH24:MI') FROM $samples s GROUP BY date(time) ORDER BY 1
SELECT extract(dow FROM time) AS dow, extract(hour FROM time)::int / 8 AS shift, date_part('doy', time), count(*) FROM $samples s GROUP BY 1, 2, 3 ORDER BY 1, 2, 3
SELECT count(*) FROM $samples s WHERE time::time BETWEEN '06:00' AND '14:00' AND extract(isodow FROM time) < 6
SELECT count(*) FROM $samples s WHERE time >= '2026-03-28' AND time < date '2026-03-28' + 2
SELECT count(*) FROM $samples s WHERE time::date = '2026-03-29' OR time > timestamp '2026-03-31 12:00'
SELECT count(*) FROM readings WHERE time >= current_date - 1 AND time < date_trunc('day', now()) + interval '2 days' AND time > 'yesterday' AND time <= current_timestamp
SELECT count(*) FROM readings WHERE time > now() - 3 * interval '1 hour' AND time > now() - make_interval(mins => 90) AND time > now() - (2 || ' days')::interval AND time > now() - INTERVAL '1' DAY
SELECT now() = transaction_timestamp(), now() - statement_timestamp() < '1 minute', localtimestamp = now()::timestamp, localtime = now()::time, current_date = now()::date, age(current_date), random() < 1
SELECT h, count(s.time), coalesce(avg(value), 0) FROM generate_series(timestamptz '2026-03-25', '2026-03-27', '3 hours') h LEFT JOIN $samples s ON s.time >= h AND s.time < h + interval '3 hours' AND device = 'fan' GROUP BY h ORDER BY h
SELECT d::date, n FROM generate_series(date '2026-03-22', date '2026-04-03', interval '1 day') AS g(d) LEFT JOIN (SELECT date_trunc('day', time) AS d, count(*) AS n FROM $samples s GROUP BY 1) c USING (d) ORDER BY 1
SELECT device, generate_series(min(time), max(time), '2 days') FROM $samples s GROUP BY device
SELECT device, day FROM (SELECT device, min(time) AS first FROM $samples s GROUP BY 1) f, generate_series(first, first + '2 days', '1 day') day
SELECT a.time, a.value - b.value FROM $samples a JOIN $samples b ON a.device = b.device AND date_trunc('hour', a.time) = date_trunc('hour', b.time + interval '25 hours')
SELECT time + interval '1 month', time - interval '1 year 1 day', time::date - date '2026-01-01', time::date + time '08:00', (time - timestamptz '2026-03-01') / 2, justify_interval(time - '2026-01-01') FROM $samples s WHERE device = 'fan'
SELECT time::text, time::timestamp(0), time AT TIME ZONE 'UTC', timezone('Asia/Tokyo', time), (time AT TIME ZONE 'CET')::date, 'at ' || time, to_json(time) FROM $samples s WHERE device = 'fan'
SELECT outcome, count(*), max(ended - time) < interval '1 hour' FROM commands GROUP BY outcome
SET TIME ZONE 'Europe/Berlin'
SHOW TIME ZONE
SELECT date_trunc('day', time), count(*), min(time), max(time)::date, extract(hour FROM min(time)) FROM $samples s GROUP BY 1 ORDER BY 1
SELECT time, time::timestamp, time + interval '1 day', time + interval '24 hours', to_char(time, 'HH24:MI TZ'), time AT TIME ZONE 'UTC', to_jsonb(time) FROM $samples s WHERE device = 'pump-1'
SELECT count(*) FROM $samples s WHERE time >= '2026-03-29' AND time < '2026-03-30 00:00'
SELECT d FROM generate_series(timestamptz '2026-03-28', '2026-03-31', '1 day') d /* ordered */
SELECT date_bin('1 day', time, '2026-01-01'), count(*), current_setting('TimeZone') FROM $samples s GROUP BY 1
SELECT device, max(time) FROM messages GROUP BY 1
SET timezone = 'america/los_angeles'
SELECT current_setting('timezone'), timestamptz '2026-11-01 01:30', timestamptz '2026-03-08 02:30', 'epoch'::timestamptz
SET TIME ZONE -7
SELECT current_setting('timezone'), timestamptz '2026-01-01 00:00+00'
SET TIME ZONE 'GMT-02:00'
SELECT current_setting('timezone'), timestamptz '2026-01-01 00:00+00'
SET TIME ZONE '+05:30'
SELECT timestamptz '2026-01-01 00:00+00'
SET TIME ZONE 5.5
SELECT current_setting('timezone'), timestamptz '2026-01-01 00:00+00'
RESET timezone
SELECT timestamptz '2026-01-01 00:00+01'
-- Twins and JSON
SELECT device, tags, desired, tags->'at', tags->'at'->>'floor', tags #>> '{at,floor}', tags #> '{kinds,0}', tags['at']['floor'] FROM devices
SELECT tags->>'site' AS site, count(*) FROM devices GROUP BY 1 ORDER BY 2 DESC, 1
SELECT tags->'site', count(*) FROM devices GROUP BY tags->'site' ORDER BY 1
SELECT device FROM devices WHERE tags @> '{"site": "north"}' OR tags->'kinds' ? 'fan' OR tags ?& array['a', 'b']
SELECT device FROM devices WHERE (tags->'at'->>'floor')::int >= 2 AND tags->>'site' = 'north'
SELECT device, (desired->'rate')::numeric * 2, (desired->>'rate')::float, desired->'rate' = '2.5', desired->'rate' > '2' FROM devices WHERE jsonb_typeof(desired->'rate') = 'number'
SELECT device FROM devices WHERE desired->'rate' IS DISTINCT FROM reported->'rate' AND status = 'enabled'
SELECT device, key, value FROM devices, jsonb_each(tags)
SELECT key, count(*), max(value) FROM devices d CROSS JOIN LATERAL jsonb_each_text(d.tags) AS t(key, value) GROUP BY 1
SELECT device, kind, n FROM devices LEFT JOIN LATERAL jsonb_array_elements_text(tags->'kinds') WITH ORDINALITY k(kind, n) ON true
SELECT DISTINCT jsonb_object_keys(tags) AS key FROM devices ORDER BY 1
SELECT device, cell->>'v', (cell->'v')::float8 FROM messages, jsonb_array_elements(body::jsonb->'cells') cell WHERE body LIKE '{"cells%'
SELECT device, avg((body::jsonb->>'temperature')::numeric), max((body::json->>'level')::int) FROM messages WHERE device <> 'pump' GROUP BY 1
SELECT count(*) FROM messages WHERE device <> 'pump' AND body::jsonb @> '{"state": "alarm"}'
SELECT count(*) FROM readings WHERE text::int > 3 AND name = 'serial'
SELECT count(*) FROM readings WHERE text ~ '^\d+$' AND text::int > 3
SELECT properties->>'unit', count(*), bool_or(system_properties = '{}') FROM messages GROUP BY 1
SELECT event, count(*), count(body->'properties') FROM events GROUP BY 1
SELECT jsonb_build_object('device', device, 'n', count(*), 'mean', round(avg(level), 2), 'since', min(time)), json_build_object('device', device) FROM $samples s GROUP BY device
SELECT jsonb_object_agg(device, tags - 'at'), json_agg(device ORDER BY device), jsonb_agg(desired || '{"seen": true}' ORDER BY device) FROM devices
SELECT json_agg(t) FROM (SELECT device, connected, tags FROM devices ORDER BY device) t
SELECT row_to_json(s), to_jsonb(s) FROM $samples s WHERE device = 'valve'
SELECT jsonb_pretty(tags), jsonb_array_length(tags->'kinds'), tags::text, length(tags::text) FROM devices
SELECT d.tags->>'site' AS site, avg(r.value), count(DISTINCT r.device) FROM readings r JOIN devices d USING (device) WHERE r.name = 'temperature' GROUP BY 1
SELECT DISTINCT desired FROM devices ORDER BY 1
-- Text, numbers and casts
SELECT 21.7::float8::int, 1792108861::float, 2.5::int, 2.5::float8::int, 7 / 2, -7 / 2, 7 % -3, 1 / 3.0, 0.1 + 0.2, 0.1::float8 + 0.2, -2 ^ 2, 1e3, 10::real / 3
SELECT value::int, value::numeric, value::text, round(value::numeric, 1), to_char(value, 'FM990.0'), value || ' °C', ceil(value), value::real, sign(value) FROM $samples s WHERE device = 'valve'
SELECT upper(device), initcap(device), length(device), split_part(device, '-', 2), left(device, 3), substring(device FROM 2 FOR 3), substring(device FROM '\d+'), position('-' IN device), lpad(device, 8, '.') FROM devices
SELECT trim(BOTH 'p' FROM device), trim(LEADING 'pv' FROM device), trim('  x '), replace(device, 'pump', 'P'), regexp_replace(device, '-\d+$', ''), concat(device, '/', tags->>'site'), device || '/' || (tags->>'site'), format('%s (%s)', device, version) FROM devices
SELECT device FROM devices WHERE device LIKE 'pump-_' OR device ILIKE 'FA%' OR device SIMILAR TO '(val|x)v_' OR device LIKE 'a!%' ESCAPE '!'
SELECT device, device NOT LIKE '%-%', device LIKE ANY (ARRAY['f%', 'v%']), device !~* 'PUMP', device <> ALL ('{fan,valve}'), device < 'g', device BETWEEN 'a' AND 'q' FROM devices
SELECT device FROM devices ORDER BY length(device) DESC, device COLLATE "C"
SELECT (level & 2) <> 0, level >> 1, level::boolean, level::text || '%', greatest(level, value, 3), least(level, NULL), nullif(level, 0), coalesce(value, level, -1), mod(level, 2) FROM $samples s WHERE device = 'valve'
SELECT CASE state WHEN 'ok' THEN 0 WHEN 'alarm' THEN 2.5 END, CASE WHEN level <> 0 THEN 10 / level END, CASE WHEN false THEN 1 / 0 ELSE 1 END FROM $samples s
SELECT count(*) FROM $samples s WHERE level <> 0 AND 10 / level > 2
SELECT length(binary_body), encode(binary_body, 'hex'), get_byte(binary_body, 0), md5(binary_body), body IS NULL FROM messages WHERE device = 'pump'
SELECT pg_typeof(avg(level)), pg_typeof(sum(level)), pg_typeof(count(*)), pg_typeof(1.5), pg_typeof(max(time) - min(time)) FROM $samples s
SELECT 'a', NULL, true, 1, 1.0, (1), 'x'::varchar, -level, level + 1, s.level, (s.level)::text, E'a\tb', $$it's$$, CAST('1' AS int), date '2026-01-01', interval '1 day', ARRAY[1, 2] FROM $samples s WHERE level = 4
SELECT "device", Device AS "Name", DEVICE AS Lower, device AS same, device AS same FROM DEVICES
SELECT level IN (1, 2, NULL), level NOT IN (1, NULL), level IN (1, 2) AND level IN (3, 4), value IN (1, 2) OR value NOT IN (1, 2), value = value, NOT (value > 5) OR value > 5, value * 0 FROM $samples s
-- The shapes of queries
SELECT * FROM readings WHERE device = 'pump'
SELECT * FROM devices JOIN commands USING (device)
SELECT * FROM (VALUES (1, 'a'), (2, 'b')) l(n, x) FULL JOIN (VALUES (2.0, 'c'), (3, 'd')) r(n, y) USING (n)
SELECT * FROM (VALUES (1, 'a'), (2, 'b')) l(n, x) NATURAL RIGHT JOIN (VALUES (2, 'c'), (NULL, 'd')) r(n, y)
SELECT a.device, b.device FROM devices a, devices b WHERE a.device < b.device AND a.tags->'site' = b.tags->'site'
SELECT d.device, l.limit_, count(*) FROM (VALUES ('north', 20), ('south', 10.5)) l(site, limit_) JOIN devices d ON d.tags->>'site' = l.site JOIN readings r ON r.device = d.device AND r.value > l.limit_ WHERE name = 'temperature' GROUP BY 1, 2
SELECT d.device, c.one FROM devices d LEFT JOIN (SELECT DISTINCT device, 1 AS one FROM commands) c ON c.device = d.device
SELECT d.device, c.body FROM devices d LEFT JOIN (commands c JOIN devices e ON e.device = c.device) ON c.device = d.device
WITH s AS $samples, daily AS (SELECT device, time::date AS day, avg(value) AS mean FROM s GROUP BY 1, 2) SELECT a.device, a.day, a.mean - b.mean FROM daily a JOIN daily b ON a.device = b.device AND a.day = b.day + 1
WITH devices (name) AS (SELECT upper(device) FROM devices) SELECT name FROM devices
WITH RECURSIVE n(i, total) AS (SELECT 1, 0.5 UNION ALL SELECT i + 1, total * 2 FROM n WHERE i < 5) SELECT * FROM n
WITH RECURSIVE r(x) AS (VALUES (0) UNION SELECT (x + 3) % 7 FROM r) SELECT x FROM r
WITH RECURSIVE s AS (SELECT row_number() OVER (ORDER BY time) AS n, level FROM $samples t WHERE device = 'fan' ORDER BY time LIMIT 9), e AS (SELECT n, level::float8 AS ema FROM s WHERE n = 1 UNION ALL SELECT s.n, 0.3 * s.level + 0.7 * ema FROM e JOIN s ON s.n = e.n + 1) SELECT * FROM e
SELECT device, 'message' AS kind, count(*) FROM messages GROUP BY 1 UNION ALL SELECT device, 'command', count(*) FROM commands GROUP BY 1 ORDER BY 3 DESC, device, kind
SELECT 1 UNION SELECT 2.5 UNION SELECT NULL UNION SELECT '0.50' UNION SELECT 1 ORDER BY 1 DESC
(SELECT device FROM devices ORDER BY 1 LIMIT 1) UNION ALL (SELECT device FROM devices ORDER BY 1 DESC LIMIT 1) /* ordered */
SELECT device FROM devices ORDER BY tags->>'site' DESC NULLS LAST, 1 LIMIT 2 OFFSET 1
SELECT device FROM devices ORDER BY 1 OFFSET 2 ROWS FETCH FIRST 2 ROWS ONLY
SELECT device FROM devices ORDER BY 1 LIMIT ALL
SELECT * FROM devices LIMIT 0
SELECT -value AS value FROM $samples s WHERE device = 'fan' ORDER BY value, time
SELECT level % 2 AS level, count(*) FROM $samples s GROUP BY level
SELECT device, time FROM $samples s WHERE (time, device) > ('2026-03-30', 'fan') AND (device, state) IN (('fan', 'ok'), ('valve', 'alarm')) ORDER BY time, device LIMIT 5
SELECT v + v AS v FROM (SELECT v + v AS v FROM (SELECT v + v AS v FROM (SELECT 1 AS v) a) b) c
SELECT sum(n), count(*), max(n) FROM generate_series(1, 20000, 3) n
SELECT n FROM generate_series(10000, 1, -1) n /* ordered */
SELECT unnest(ARRAY['a', 'b', 'c']), generate_series(1, 2) /* ordered */
SELECT device, ARRAY(SELECT body FROM commands c WHERE c.device = d.device ORDER BY stream_offset DESC) FROM devices d
SELECT device, (SELECT count(*) FROM (SELECT device FROM messages m WHERE m.device = d.device UNION ALL SELECT device FROM commands c WHERE c.device = d.device) u) FROM devices d
SELECT device FROM devices d WHERE EXISTS (SELECT 1 FROM commands c WHERE c.device = d.device AND EXISTS (SELECT 1 FROM events e WHERE e.device = d.device AND e.stream_offset = c.stream_offset))
SELECT device, (SELECT count(*) FROM devices e WHERE e.device <= d.device) AS place, (SELECT upper(d.device)), (SELECT string_agg(name, ',' ORDER BY name) FROM (SELECT DISTINCT name FROM readings r WHERE r.device = d.device) n) FROM devices d
SELECT m.device, v.* FROM (SELECT device, count(*) AS n FROM messages GROUP BY 1) m CROSS JOIN LATERAL (VALUES ('once', n), ('twice', n * 2)) v(name, value)
SELECT (SELECT count(*) FROM devices) AS devices, (SELECT count(*) FROM messages), (SELECT max(value) FROM readings WHERE false), (SELECT device FROM devices WHERE false)
VALUES (1, 'a'), (2.5, NULL) ORDER BY 1 DESC
SELECT public.devices.device, pg_catalog.upper(status) FROM public.devices
-- Corners in which DataFusion's own rules differ
SELECT count(*) FROM (SELECT DISTINCT 1, 'a' FROM devices) a
SELECT DISTINCT ON (1) 1, 2 FROM devices
SELECT bool_and(x = y) FROM (SELECT x, x AS y FROM (SELECT random() x FROM generate_series(1,50)) t) u
SELECT device, var_samp(value) FILTER (WHERE level=99), sum(level) FILTER (WHERE level=99), array_agg(level) FILTER (WHERE level=99), min(value*2) FILTER (WHERE level=99) FROM $samples s GROUP BY 1
SELECT a.device, b.device FROM devices a FULL JOIN commands b ON a.device = b.device AND b.body = 'open'
SELECT a.device FROM devices a LEFT JOIN commands b USING (device) WHERE concat(b.body, 'x') = 'x'
SELECT a.device, (SELECT count(*) FROM commands c WHERE c.device = a.device HAVING count(*) < 2) FROM devices a
SELECT a.device, (SELECT count(*) FROM devices c WHERE c.tags->>'site' IS NOT DISTINCT FROM a.tags->>'site') FROM devices a
SELECT a.device, EXISTS (SELECT max(time) FROM commands c WHERE c.device = a.device) FROM devices a
SELECT a.device, l.n, m.k FROM devices a, LATERAL (SELECT length(a.device) n) l, LATERAL (SELECT count(*) k FROM devices b WHERE length(b.device) > l.n) m
SELECT (SELECT count(*) FROM commands c WHERE c.device = d.device) AS n, count(*) FROM devices d GROUP BY n
SELECT device, (SELECT count(*) FROM jsonb_each(d.tags)), (SELECT sum(x) FROM generate_series(1, length(d.device)) x), EXISTS (SELECT 1 FROM jsonb_array_elements_text(tags->'kinds') k WHERE k = 'fan') FROM devices d
SELECT count(*) FROM readings WHERE name = 'cells[0].v'
SELECT count(*) FROM readings WHERE name = 'cells[00].v' OR name = '["level"]' OR name = '[level]' OR name='$body.level'
SELECT count(*) FROM readings WHERE name = 'level '
SELECT count(*) FROM readings WHERE name = '[[level]]'
SELECT count(*) FROM readings WHERE time < '1960-01-01' OR time > '9000-01-01'
SELECT x, sum(v) OVER (ORDER BY x), sum(v) OVER (ORDER BY x DESC), max(v) OVER (ORDER BY x DESC), count(v) OVER (ORDER BY x DESC) FROM (VALUES (1, 1e20::float8), (2, 1), (3, NULL), (4, 2)) t(x, v) ORDER BY x
SELECT x, count(*) OVER (ORDER BY v RANGE 1 PRECEDING), count(*) OVER (ORDER BY v NULLS FIRST), first_value(x) OVER (ORDER BY x ROWS BETWEEN 1 FOLLOWING AND 2 FOLLOWING), last_value(v) OVER (ORDER BY x RANGE BETWEEN 5 PRECEDING AND 2 PRECEDING) FROM (VALUES (1, 1), (2, NULL), (3, NULL), (4, 2)) t(x, v) ORDER BY x
SELECT x, ntile(4) OVER (ORDER BY x) FROM generate_series(1,10) x ORDER BY x
SELECT jsonb_object_keys(tags) k, count(*) FROM devices GROUP BY 1
SELECT 1 AS aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
SELECT CASE WHEN true THEN 1 ELSE 2.5 END, CASE WHEN true THEN 'a' END, coalesce(NULL, 1, 2.5), nullif(1, 1.0), greatest(1, 2.5, NULL), CASE 1 WHEN 1.0 THEN 'x' END, coalesce(1, 1/0)
SELECT stddev(x), variance(x), avg(x), sum(x) FROM (SELECT 21.7::float8 x FROM generate_series(1, 1000)) t
SELECT x FROM (VALUES ('NaN'::float8), (1), ('-Infinity'), (NULL), (-0.0), ('Infinity')) t(x) WHERE x > 0.5 OR x IS NULL ORDER BY x DESC
SELECT device, (WITH RECURSIVE n(i) AS (SELECT length(d.device) UNION ALL SELECT i - 2 FROM n WHERE i > 1) SELECT sum(i) FROM n) FROM devices d
SELECT d.device, r.value FROM devices d LEFT JOIN readings r ON r.device = d.device AND r.name = 'level' AND r.stream_offset = (SELECT max(stream_offset) FROM readings x WHERE x.device = d.device AND x.name = 'level')
SELECT d.device FROM devices d LEFT JOIN commands c USING (device) WHERE c.body !~ '^o' AND length(c.body) > 1
SELECT count(*) FROM (SELECT DISTINCT device, g FROM (SELECT DISTINCT device FROM commands) c, generate_series(1, 3) g) t
SELECT device, generate_series(1, count(*)) FROM commands GROUP BY 1 ORDER BY 1, 2 DESC
SELECT d.device, h, count(s.time) FROM (SELECT DISTINCT device FROM messages) d CROSS JOIN generate_series(timestamptz '2026-03-25', '2026-03-28', '1 day') h LEFT JOIN $samples s ON s.device = d.device AND date_trunc('day', s.time) = h GROUP BY 1, 2 ORDER BY 1, 2 DESC
SELECT d.device, c.body FROM devices d LEFT JOIN commands c ON c.device = d.device AND c.body = 'open' ORDER BY 2, 1
SELECT d.device, rank() OVER (ORDER BY c.one), c.one FROM (SELECT DISTINCT device, 1 AS one FROM commands) c RIGHT JOIN devices d USING (device) ORDER BY 3, 1
SELECT device, (SELECT 'yes' FROM commands c WHERE c.device = d.device LIMIT 1) FROM devices d ORDER BY 2, 1
SELECT count(*) FROM readings WHERE NOT (text IN ('a', 'b') AND text IN ('c', 'd'))
SELECT count(*) FROM readings WHERE text NOT IN ('a', 'b') OR text NOT IN ('c', 'd')
SELECT count(*) FROM readings WHERE text IN ('ok', 'alarm') AND text NOT IN ('alarm', NULL)
SELECT count(*) FROM readings WHERE text IN (NULL, NULL) OR value = ANY (ARRAY[NULL, 1])
SELECT x, sum(x) OVER (ROWS 1 PRECEDING) FROM (SELECT x FROM generate_series(1, 3) x ORDER BY x DESC) t
SELECT DISTINCT ON (device) device FROM messages
SELECT DISTINCT ON (device) * FROM devices ORDER BY device
SELECT device, (SELECT 1 FROM commands c WHERE c.device = d.device ORDER BY time LIMIT 0) FROM devices d WHERE EXISTS (SELECT 1 FROM messages m WHERE m.device = d.device LIMIT 1)
SELECT * FROM (SELECT device, row_number() OVER (PARTITION BY device ORDER BY time) AS n FROM messages) t WHERE n < 1
SELECT count(*), 3>+1, min(2*-value) FROM readings WHERE value>-5 AND value>=-4 AND value<>-3
SELECT tags->'kinds'->-1, device NOT LIKE ALL (ARRAY['p%', 'f%']) FROM devices
SELECT avg((desired->>'rate')::float) FILTER (WHERE jsonb_typeof(desired->'rate') = 'number') FROM devices
SELECT level <> 0 AND 10 / level > 2, value > 0 OR 10 / (level + 1) > 2, value > 0 AND 10 / nullif(level + 1, 1) > 2 FROM $samples s WHERE level = 1 OR level + 1 > 0 AND (level = 0 OR 10 / level > 2)
SELECT NOT EXISTS (SELECT 1) IS NULL, NOT EXISTS (SELECT 1 WHERE NOT EXISTS (SELECT (1))) IN (true, false), NOT EXISTS (SELECT 1) < true
SELECT n, (SELECT x::text), (SELECT x::text || count(*) FROM devices WHERE x = 0), (SELECT (SELECT min(y::text || x::text || z) FROM (VALUES ('a'), ('b')) v(z)) FROM (VALUES (1)) u LIMIT 1) FROM (VALUES (1, '-0'::float8, '-0'::float4), (2, 0, 0.1), (3, 'NaN', NULL), (4, '-Infinity', 0), (5, 0.30000000000000004, 1e-40), (6, NULL, 0)) t(n, x, y) ORDER BY n
SELECT n, s.* FROM (VALUES (1, '-0'::float8), (2, 0), (3, 2.5)) t(n, x), LATERAL (WITH RECURSIVE r(i, v) AS (SELECT 1, x::text UNION ALL SELECT i + 1, v || x::text FROM r WHERE i < 3) SELECT v FROM r UNION SELECT x::text || '!') s ORDER BY n, v
SELECT date_trunc('month', date '2026-02-10') + interval '1 month - 1 day', interval '+ 2 days - 3:04', interval '- 1.5 hours'
SELECT 1.5^2, 0.5^17, (-2.5)^(-3), 100^0.5, 1.0001^10000, 0.0^0, ln(2.0), ln(1.001), exp(ln(1000.0)), exp(-50.0), log(0.001), log(2, 64)
