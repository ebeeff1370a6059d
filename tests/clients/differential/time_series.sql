-- Each statement with functions of TimescaleDB is followed by "=" and the same question in plain PostgreSQL.
-- $times are the nights in which Berlin changes its clocks, and some other times. $days are the groups of a device and day.

SELECT t, time_bucket('5 minutes', t) a, time_bucket('300.000s', t) b, time_bucket('3 days', t) c, time_bucket('1 week', t) d, time_bucket('1 month', t) e, time_bucket('3 months', t) f, time_bucket('1 year', t::timestamp) g FROM $times
= SELECT t, date_bin('5 minutes', t, 'epoch') a, date_bin('5 minutes', t, 'epoch') b, date_bin('3 days', t, '2000-01-03') c, date_trunc('week', t) d, date_trunc('month', t) e, date_trunc('quarter', t) f, date_trunc('year', t::timestamp) g FROM $times
SELECT t, time_bucket('1 hour', t, zone) a, time_bucket('1 day', t, zone) b, time_bucket('1 week', t, zone) c, time_bucket('1 month', t, zone) d FROM $times, unnest(ARRAY['Europe/Berlin', 'Asia/Kathmandu', NULL]) zone
= SELECT t, date_trunc('hour', t, zone) a, date_trunc('day', t, zone) b, date_trunc('week', t, zone) c, date_trunc('month', t, zone) d FROM $times, unnest(ARRAY['Europe/Berlin', 'Asia/Kathmandu', NULL]) zone
SELECT t, time_bucket('15 minutes', t, 'Europe/Berlin') a, time_bucket('1 day', t, timezone => 'Europe/Berlin') b, time_bucket('1 day', t, 'Europe/Berlin', origin => '2026-01-01 06:00+01') c, time_bucket('1 day', t, 'Europe/Berlin', NULL, '6 hours') d FROM $times
= SELECT t, date_bin('15 minutes', t, 'epoch') a, date_trunc('day', t, 'Europe/Berlin') b, date_bin('1 day', t AT TIME ZONE 'Europe/Berlin', '2026-01-01 06:00') AT TIME ZONE 'Europe/Berlin' c, date_trunc('day', t - interval '6 hours', 'Europe/Berlin') + interval '6 hours' d FROM $times
SELECT t, time_bucket('1 week', t, timestamptz '2017-12-31') a, time_bucket('1 hour', t, interval '-2.5 minutes') b, time_bucket('1 day', t, "offset" => '6 hours') c, time_bucket('1 year', t, origin => '2020-04-01') d FROM $times
= SELECT t, date_bin('7 days', t, '2017-12-31') a, date_bin('1 hour', t, '1999-12-31 23:57:30') b, date_bin('1 day', t, '2000-01-01 06:00') c, date_trunc('year', t - interval '3 months') + interval '3 months' d FROM $times

-- Each series gets all buckets. Aggregates are NULL in a gap, even count.
SELECT time_bucket_gapfill('2 hours', time) b, device, count(*) n, coalesce(avg(value), -1) v FROM $samples s WHERE time >= '2026-03-26 00:30' AND time < '2026-03-28' GROUP BY 1, 2
= SELECT b, device, nullif(count(time), 0) n, coalesce(avg(value), -1) v FROM generate_series(timestamptz '2026-03-26', '2026-03-27 22:00', '2 hours') b CROSS JOIN (SELECT DISTINCT device FROM $samples s) d LEFT JOIN (SELECT *, date_bin('2 hours', time, 'epoch') b FROM $samples s WHERE time >= '2026-03-26 00:30') s USING (b, device) GROUP BY 1, 2
-- Days of 23 hours, gaps before the first group and after the last, and groups outside of the bounds.
SELECT time_bucket_gapfill('1 day', time, 'Europe/Berlin', '2026-03-27', '2026-04-05') b, max(level) FROM $samples s GROUP BY b HAVING time_bucket_gapfill('1 day', time, 'Europe/Berlin', '2026-03-27', '2026-04-05') <> '2026-03-29 22:00Z' ORDER BY b
= SELECT b, max(level) FILTER (WHERE b <> '2026-03-29 22:00Z') FROM (SELECT d AT TIME ZONE 'Europe/Berlin' b FROM generate_series(timestamp '2026-03-27', '2026-04-05', '1 day') d) d FULL JOIN (SELECT level, date_trunc('day', time, 'Europe/Berlin') b FROM $samples s) s USING (b) GROUP BY b ORDER BY b
-- The night in which summer time ends has 25 hours, even without rows.
SELECT time_bucket_gapfill('1 hour', time, timezone => 'Europe/Berlin') b, locf(avg(value), 7) v FROM readings WHERE time BETWEEN '2020-10-24 22:00Z' AND '2020-10-25 22:00Z' GROUP BY 1 ORDER BY 1
= SELECT b, 7::float8 v FROM generate_series(timestamptz '2020-10-24 22:00Z', '2020-10-25 22:00Z', '1 hour') b ORDER BY 1
SELECT time_bucket_gapfill('1 hour', time) b, device FROM readings WHERE time > '2020-10-24' AND time <= '2020-10-25' GROUP BY 1, 2
= SELECT time b, device FROM readings WHERE false
SELECT time_bucket_gapfill('1 month', time::timestamp, '2025-11-30', '2026-06-01') b, count(*) FROM $samples s GROUP BY 1 ORDER BY 1 DESC LIMIT 6
= SELECT b, nullif(count(time), 0) count FROM generate_series(timestamp '2025-11-01', '2026-05-01', '1 month') b LEFT JOIN $samples s ON date_trunc('month', time) = b GROUP BY 1 ORDER BY 1 DESC LIMIT 6
SELECT time_bucket_gapfill('1 hour', time, start => '2026-03-24 20:00', finish => '2026-04-01') b, device, locf(avg(value)) a, locf(avg(value), treat_null_as_missing => true) c, locf(min(state), device) d, interpolate(avg(value)) e, round(interpolate(max(level))) + 1 f FROM $samples s GROUP BY device, b
= WITH g AS (SELECT date_trunc('hour', time) b, device, avg(value) v, min(state) state, max(level) level FROM $samples s GROUP BY 1, 2) SELECT h.b, d.device, p.v a, (SELECT v FROM g WHERE device = d.device AND b <= h.b AND v IS NOT NULL ORDER BY b DESC LIMIT 1) c, coalesce(p.state, d.device) d, CASE WHEN p.b = h.b THEN p.v ELSE p.v + (n.v - p.v) * share END e, CASE WHEN p.b = h.b THEN p.level ELSE round(p.level + (n.level - p.level) * share) END::float8 + 1 f FROM generate_series(timestamptz '2026-03-24 20:00', '2026-03-31 23:00', '1 hour') h(b) CROSS JOIN (SELECT DISTINCT device FROM g) d LEFT JOIN LATERAL (SELECT * FROM g WHERE device = d.device AND b <= h.b ORDER BY b DESC LIMIT 1) p ON true LEFT JOIN LATERAL (SELECT * FROM g WHERE device = d.device AND b > h.b ORDER BY b LIMIT 1) n ON true, LATERAL (SELECT extract(epoch FROM h.b - p.b) / extract(epoch FROM n.b - p.b) share) x
-- The value from before the period, as TimescaleDB's manual writes it.
SELECT time_bucket_gapfill('1 hour', time) b, device, locf(last(level, time), (SELECT level FROM $samples p WHERE p.device = s.device AND time < '2026-03-27' ORDER BY time DESC LIMIT 1)) v FROM $samples s WHERE time >= '2026-03-27' AND time < '2026-03-28' GROUP BY 1, 2
= SELECT b, device, (SELECT level FROM $samples p WHERE p.device = d.device AND time < b + interval '1 hour' ORDER BY time DESC LIMIT 1) v FROM generate_series(timestamptz '2026-03-27', '2026-03-27 23:00', '1 hour') b, (SELECT DISTINCT device FROM $samples s) d
-- Windows, outer conditions and correlated subqueries see the gaps.
SELECT * FROM (SELECT time_bucket_gapfill('1 hour', time) b, row_number() OVER (ORDER BY time_bucket_gapfill('1 hour', time)) r, sum(count(*)) OVER () total, count(*) n FROM $samples s WHERE device = 'fan' AND '2026-03-27' <= time AND time < '2026-03-28' GROUP BY 1) t WHERE n IS NULL AND b > '2026-03-27 06:00'
= SELECT * FROM (SELECT b, row_number() OVER (ORDER BY b) r, sum(count(time)) OVER () total, nullif(count(time), 0) n FROM generate_series(timestamptz '2026-03-27', '2026-03-27 23:00', '1 hour') b LEFT JOIN $samples s ON device = 'fan' AND date_trunc('hour', time) = b GROUP BY 1) t WHERE n IS NULL AND b > '2026-03-27 06:00'
SELECT device, (SELECT count(*) FROM (SELECT time_bucket_gapfill('1 hour', time), max(level) m FROM $samples s WHERE s.device = d.device AND time >= '2026-03-27' AND time < '2026-03-28' GROUP BY 1) t WHERE m IS NULL) gaps FROM devices d
= SELECT device, (SELECT 24 - count(*) FROM $samples s WHERE s.device = d.device AND time >= '2026-03-27' AND time < '2026-03-28') gaps FROM devices d

SELECT device, day, first(value, time) a, last(value, time) b, last(state, time) c, first(time, value) FILTER (WHERE value > 1) IS NULL d, last(level::numeric, nullif(time, time)) e, first(level, time) FILTER (WHERE state = 'alarm') f FROM $days
= SELECT device, day, (array_agg(value ORDER BY time))[1] a, (array_agg(value ORDER BY time DESC))[1] b, (array_agg(state ORDER BY time DESC))[1] c, count(*) FILTER (WHERE value > 1) = 0 d, NULL::numeric e, (array_agg(level ORDER BY time) FILTER (WHERE state = 'alarm'))[1] f FROM $days
SELECT first(value, time) a, last(device, time) b FROM $samples s
= SELECT (array_agg(value ORDER BY time))[1] a, (array_agg(device ORDER BY time DESC))[1] b FROM $samples s
SELECT time, first(value, time) OVER w a, last(state, time) OVER w b FROM $samples s WINDOW w AS (PARTITION BY device ORDER BY time ROWS 2 PRECEDING)
= SELECT time, first_value(value) OVER w a, state b FROM $samples s WINDOW w AS (PARTITION BY device ORDER BY time ROWS 2 PRECEDING)

SELECT device, day, average(w) a, integral(w) b, c FROM (SELECT device, day, time_weight('Linear', time, value) w, average(time_weight('LOCF', time, value)) c FROM $days) t WHERE w IS NOT NULL
= SELECT device, day, sum((value + next) / 2 * seconds) / sum(seconds) a, coalesce(sum((value + next) / 2 * seconds), 0) b, sum(value * seconds) / sum(seconds) c FROM (SELECT device, time::date AS day, value, lead(value) OVER w AS next, extract(epoch FROM lead(time) OVER w - time)::float8 seconds FROM $samples s WHERE value IS NOT NULL WINDOW w AS (PARTITION BY device, time::date ORDER BY time)) t GROUP BY 1, 2
SELECT device, day, delta(counter_agg(time, level)) a, rate(counter_agg(time, level)) b, num_resets(counter_agg(time, level)) c FROM $days
= SELECT device, day, coalesce(sum(step), 0) a, sum(step) / extract(epoch FROM max(time) - min(time))::float8 b, count(*) FILTER (WHERE level < before) c FROM (SELECT *, CASE WHEN level < before THEN level ELSE level - before END::float8 step FROM (SELECT *, time::date AS day, lag(level) OVER (PARTITION BY device, time::date ORDER BY time) before FROM $samples s) s) t GROUP BY 1, 2
SELECT average(time_weight('locf', time, value)) a, delta(counter_agg(time, value)) b, rate(counter_agg(time, value)) c FROM (VALUES (now(), 4), (now(), 5), (NULL, 9)) t(time, value)
= SELECT NULL::float8 a, 0::float8 b, NULL::float8 c
-- The functions of json also read jsonb.
SELECT device, cell->>'v' AS v, json_typeof(cell) AS kind FROM messages, json_array_elements(body->'cells') cell WHERE body LIKE '{"cells%'
= SELECT device, cell->>'v' AS v, jsonb_typeof(cell) AS kind FROM messages, jsonb_array_elements(body::jsonb->'cells') cell WHERE body LIKE '{"cells%'
SELECT device, key, value FROM devices, json_each_text(tags)
= SELECT device, key, value FROM devices, jsonb_each_text(tags)
