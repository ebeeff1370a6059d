//! SQL, as other people's clients send it: `psql`, Grafana, psycopg, pandas, and the command line.

use anyhow::{Context as _, Result};
use drover_proto::admin::{ListPoliciesRequest, Policy};
use drover_tests::clients::{Device, HOST};
use drover_tests::needs;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, Running};
use drover_tests::until;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

const TABLES: &str = "alarms asset_members assets commands devices events geofences latest messages modules readings readings_hourly type_readings";

pub(crate) async fn policy(nodes: &Nodes, name: &str) -> Result<Policy> {
    let listed = nodes.admin(0)?.cluster.clone().list_policies(ListPoliciesRequest {}).await?;
    let mut policies = listed.into_inner().policies.into_iter();
    policies.find(|policy| policy.name == name).with_context(|| format!("no policy {name}"))
}

/// `psql` as a user, with this password.
pub(crate) fn psql(nodes: &Nodes, node: usize, user: &str, password: &str) -> Command {
    let mut psql = Command::new("psql");
    let port = nodes.sql(node).port().to_string();
    psql.args([
        "--no-psqlrc",
        "--quiet",
        "--no-align",
        "--tuples-only",
        "--host",
        HOST,
        "--port",
        &port,
    ]);
    psql.args([
        "--username",
        user,
        "--set",
        "ON_ERROR_STOP=1",
        "--set",
        "VERBOSITY=verbose",
        "hub",
    ]);
    psql.env("PGPASSWORD", password)
        .env("PGSSLMODE", "verify-full")
        .env("PGSSLROOTCERT", nodes.ca());
    psql
}

/// A reader of the hub.
struct Reader<'a> {
    nodes: &'a Nodes,
    password: String,
}

impl<'a> Reader<'a> {
    async fn new(nodes: &'a Nodes) -> Result<Self> {
        Ok(Self { nodes, password: policy(nodes, "serviceRead").await?.primary_key })
    }

    /// The lines of an answer.
    async fn ask(&self, node: usize, statement: &str) -> Result<Vec<String>> {
        let mut psql = psql(self.nodes, node, "serviceRead", &self.password);
        let said = programs::run(psql.args(["--command", statement])).await?;
        Ok(said.lines().map(str::to_owned).collect())
    }

    /// The text of the error that a statement ends with.
    async fn refused(&self, statement: &str) -> String {
        let answer = self.ask(0, statement).await;
        answer.expect_err("it is refused").to_string()
    }
}

/// A script that connects as a reader.
async fn driver(nodes: &Nodes, script: &str) -> Result<Running> {
    Running::start(programs::python(script).arg(connection(nodes, "serviceRead").await?))
}

/// The arguments of `psycopg.connect`, as JSON.
async fn connection(nodes: &Nodes, user: &str) -> Result<String> {
    let given = json!({
        "host": HOST,
        "port": nodes.sql(0).port(),
        "user": user,
        "password": policy(nodes, user).await?.primary_key,
        "dbname": "hub",
        "sslmode": "verify-full",
        "sslrootcert": nodes.ca(),
    });
    Ok(given.to_string())
}

async fn with_readings(nodes: &Nodes) -> Result<Device> {
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    for body in
        [r#"{"t":20.5,"on":true}"#, "no JSON", r#"{"t":21.5,"state":"open","cells":[{"v":3}]}"#]
    {
        pump.send(body).await?;
    }
    Ok(pump)
}

#[needs("psql")]
#[tokio::test]
async fn psql_shows_the_tables_and_reads_what_was_just_acknowledged_at_any_node() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let reader = Reader::new(&nodes).await?;
    let mut pump = with_readings(&nodes).await?;

    let tables = reader.ask(0, r"\dt").await?;
    let names: Vec<_> = tables.iter().filter_map(|line| line.split('|').nth(1)).collect();
    assert_eq!(names.join(" "), TABLES);
    let columns = reader.ask(0, r"\d readings").await?.join("\n");
    for column in ["time|timestamp with time zone", "value|double precision", "name|text"] {
        assert!(columns.contains(column), "{column}: {columns}");
    }

    for (node, sent) in [(1, 3), (2, 4), (0, 5)] {
        let count = reader.ask(node, "SELECT count(*) FROM messages WHERE device = 'pump'").await?;
        assert_eq!(count, [sent.to_string()], "node {node}");
        pump.send(r#"{"t":22}"#).await?;
    }
    let readings = "SELECT name, value, text FROM readings WHERE time > now() - interval '1 hour' \
                    ORDER BY time, name LIMIT 5";
    let readings = reader.ask(1, readings).await?;
    assert_eq!(readings, ["on|1|", "t|20.5|", "cells[0].v|3|", "state||open", "t|21.5|"]);
    let hours = "SELECT date_bin('1 hour', time) AS hour, max(value) FROM readings \
                 WHERE device = 'pump' AND name = 't' GROUP BY 1 ORDER BY 2 DESC LIMIT 1";
    assert!(reader.ask(2, hours).await?[0].ends_with("|22"));
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn twins_events_and_commands_are_tables() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let reader = Reader::new(&nodes).await?;
    let _pump = with_readings(&nodes).await?;
    nodes.admin(0)?.create_device("valve").await?;
    let tags = r#"{"site":"north","at":{"floor":2}}"#;
    nodes
        .drover(0, &["twins", "patch", "pump", "--tags", tags, "--desired", r#"{"rate":5}"#])
        .await?;
    let twin = "SELECT tags->>'site', tags->'at'->>'floor', desired, connected FROM devices \
                WHERE tags->>'site' = 'north'";
    assert_eq!(reader.ask(0, twin).await?, [r#"north|2|{"rate": 5}|t"#]);
    let dotted = "SELECT d.tags.site, tags.at.floor FROM devices d WHERE tags.site = 'north'";
    assert_eq!(reader.ask(0, dotted).await?, ["north|2"]);
    assert_eq!(reader.ask(0, "SELECT device FROM devices ORDER BY 1").await?, ["pump", "valve"]);

    for body in ["open", "close"] {
        nodes.drover(0, &["commands", "send", "valve", body]).await?;
    }
    nodes.drover(0, &["commands", "purge", "valve"]).await?;
    nodes.drover(0, &["commands", "send", "valve", "later"]).await?;
    let commands = "SELECT body, outcome, ended >= time FROM commands ORDER BY stream_offset";
    assert_eq!(reader.ask(0, commands).await?, ["open|Purged|t", "close|Purged|t", "later||"]);
    let events =
        "SELECT source, event FROM events WHERE device = 'valve' ORDER BY stream_offset LIMIT 2";
    let events = reader.ask(0, events).await?;
    assert_eq!(events, ["lifecycle|createDeviceIdentity", "commands|queueCommand"]);

    let depot = r#"{"type":"Point","coordinates":[8,47],"radius":500}"#;
    nodes.drover(0, &["definitions", "put", "geofence", "depot", depot]).await?;
    let places = "SELECT name, inside(area, 47, 8), distance(area, 47.01, 8)::int, inside(area, 0, 0), \
                  distance(0, 1, 0, 2)::int FROM geofences";
    assert_eq!(reader.ask(0, places).await?, ["depot|t|612||111319"]);
    assert!(reader.ask(0, "SELECT name FROM geofences WHERE name = 'yard'").await?.is_empty());

    let joined = "SELECT d.tags->>'site' AS site, avg(r.value) AS mean FROM readings r \
                  JOIN devices d USING (device) WHERE r.name = 't' GROUP BY 1";
    let table = nodes.drover(0, &["sql", joined]).await?;
    assert_eq!(table, "SITE   MEAN\nnorth  21\n");
    let csv = nodes.drover(0, &["sql", joined, "--csv"]).await?;
    assert_eq!(csv, "site,mean\nnorth,21\n");
    let json = nodes.drover(0, &["sql", joined, "--json"]).await?;
    assert_eq!(serde_json::from_str::<Value>(&json)?, json!({ "site": "north", "mean": 21 }));
    Ok(())
}

#[needs("python:SQLAlchemy", "python:pandas", "python:psycopg")]
#[tokio::test]
async fn drivers_bind_parameters_in_both_forms_and_pandas_reads_a_frame() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let _pump = with_readings(&nodes).await?;
    let mut driver = driver(&nodes, "sql.py").await?;
    let rows = json!([["t", 20.5], ["t", 21.5]]);
    assert_eq!(driver.says_json("text").await?, rows);
    assert_eq!(driver.says_json("binary").await?, rows);
    assert_eq!(driver.says_json("time").await?, true);
    assert_eq!(driver.says_json("rows").await?, 3);
    let column = driver.says("column").await?;
    assert!(column.contains("there is no column nothing: use"), "{column}");
    assert_eq!(driver.says_json("afterwards").await?, json!([1]));
    let frame = driver.says_json("pandas").await?;
    assert_eq!(frame, json!({ "types": ["datetime64[ns, UTC]", "float64"], "mean": 21.0 }));
    let tables = driver.says_json("tables").await?;
    assert!(
        tables.as_array().is_some_and(|tables| tables.contains(&json!("readings"))),
        "{tables}"
    );
    Ok(())
}

/// Grafana's condition that a table is on the search path. The parser recognises it token by token.
const ON_SEARCH_PATH: &str = r#"quote_ident(table_schema) IN (
    SELECT CASE WHEN trim(s[i]) = '"$user"' THEN user ELSE trim(s[i]) END
    FROM generate_series(
        array_lower(string_to_array(current_setting('search_path'),','),1),
        array_upper(string_to_array(current_setting('search_path'),','),1)
    ) as i, string_to_array(current_setting('search_path'),',') s)"#;

/// The statements that Grafana's data source for PostgreSQL sends: for its lists of tables and columns, for a variable, and in place
/// of its macros.
#[needs("psql")]
#[tokio::test]
async fn a_dashboard_finds_tables_and_columns_and_groups_by_time() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let reader = Reader::new(&nodes).await?;
    let _pump = with_readings(&nodes).await?;
    assert_eq!(
        reader.ask(0, "SELECT current_setting('server_version_num')::int/100").await?,
        ["1600"]
    );
    assert!(
        reader
            .ask(0, "SELECT extversion FROM pg_extension WHERE extname = 'other'")
            .await?
            .is_empty()
    );
    let tables = format!(
        "SELECT CASE WHEN {ON_SEARCH_PATH} THEN quote_ident(table_name) \
         ELSE quote_ident(table_schema) || '.' || quote_ident(table_name) END AS \"table\" \
         FROM information_schema.tables \
         WHERE quote_ident(table_schema) NOT IN ('information_schema', 'pg_catalog', '_timescaledb_cache', 'timescaledb_information') \
         ORDER BY CASE WHEN {ON_SEARCH_PATH} THEN 0 ELSE 1 END, 1"
    );
    assert_eq!(reader.ask(0, &tables).await?.join(" "), TABLES, "no name needs its schema");
    for table in ["readings", "public.readings"] {
        let parts = format!("parse_ident('{table}')");
        let columns = format!(
            "SELECT quote_ident(column_name) AS \"column\", data_type AS \"type\" FROM information_schema.columns \
             WHERE CASE WHEN array_length({parts},1) = 2 \
             THEN quote_ident(table_schema) = ({parts})[1] AND quote_ident(table_name) = ({parts})[2] \
             ELSE quote_ident(table_name) = '{table}' AND {ON_SEARCH_PATH} END"
        );
        let columns = reader.ask(0, &columns).await?;
        assert_eq!(columns.len(), 8, "{table}");
        assert_eq!(columns[0], "\"time\"|timestamp with time zone");
    }

    let variable = "SELECT device AS __text, device AS __value FROM devices";
    assert_eq!(reader.ask(0, variable).await?, ["pump|pump"]);
    let of = |devices: &str| {
        format!("SELECT value FROM readings WHERE device IN ({devices}) AND name = 't' ORDER BY 1")
    };
    assert_eq!(reader.ask(0, &of("'pump','fan'")).await?, ["20.5", "21.5"]);
    assert!(reader.ask(0, &of("'valve','fan'")).await?.is_empty());

    let times = "time BETWEEN '2020-01-01T00:00:00Z' AND '2100-01-01T00:00:00.123Z'";
    let series = format!(
        "SELECT floor(extract(epoch from time)/300)*300 AS \"time\", avg(value) AS v FROM readings \
                          WHERE {times} AND name = 't' GROUP BY 1 ORDER BY 1"
    );
    let series = reader.ask(0, &series).await?;
    let start: f64 = series[0].split('|').next().context("a time")?.parse()?;
    assert!(start > 1.7e9 && start % 300.0 == 0.0, "{series:?}");
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn a_bad_statement_gets_a_clear_answer_and_devices_go_on() -> Result<()> {
    let budget = [("sql.time", "5s"), ("sql.memory", "32MiB"), ("sql.rows", "100000")];
    let nodes = Nodes::start_with(1, &budget).await?;
    let reader = Reader::new(&nodes).await?;
    let mut pump = with_readings(&nodes).await?;
    let nested = format!("SELECT {}1{}", "(".repeat(10_000), ")".repeat(10_000));
    let chain = format!("SELECT {}1", "1+".repeat(2_000));
    let (arrays, doubling) = (format!("SELECT 1::int{}", "[]".repeat(900)), doubling());
    let many = "generate_series(1, 1000000)";
    let everything = format!("SELECT count(*) FROM {many} a(x) JOIN {many} b(y) ON x * y % 7 = 8");
    for (statement, code, advice) in [
        ("SELEC 1", "42601", "syntax error"),
        ("SELECT * FROM pumps", "42P01", "use devices, modules"),
        ("SELECT temperature FROM readings", "42703", "use time, device"),
        ("DELETE FROM messages", "0A000", "SQL only reads"),
        ("CREATE EXTERNAL TABLE x STORED AS CSV LOCATION '/etc/passwd'", "42601", "syntax error"),
        ("COPY readings TO '/tmp/readings'", "0A000", "SQL only reads"),
        ("SET TIME ZONE 'Berlin'", "22023", "Europe/Berlin"),
        ("SELECT * FROM generate_series(1, 200000)", "53400", "more than 100000 rows"),
        (
            "SELECT array_agg(repeat('x', 1000)) FROM generate_series(1, 1000000)",
            "53200",
            "sql.memory",
        ),
        ("SELECT repeat('x', 2000000000)", "54000", "too large"),
        ("SELECT repeat('x', 1000000000)", "53200", "ran out of memory"),
        (
            "SELECT arrow_cast(NULL, 'FixedSizeList(2000000000, Int64)')",
            "42883",
            "drover_functions()",
        ),
        (arrays.as_str(), "0A000", "one dimension"),
        (doubling.as_str(), "54001", "each use of WITH counts"),
        (everything.as_str(), "57014", "longer than 5s"),
        (nested.as_str(), "54001", "fewer brackets"),
        (chain.as_str(), "54001", "operators"),
    ] {
        let sending = pump.send(r#"{"t":1}"#);
        let (refused, sent) = tokio::join!(reader.refused(statement), sending);
        sent?;
        let shown = &statement[..statement.len().min(60)];
        assert!(refused.contains(code) && refused.contains(advice), "{shown}: {refused}");
    }
    let file = nodes.folder().join("long.sql");
    std::fs::write(&file, format!("SELECT '{}';", "x".repeat(10 << 20)))?;
    let mut long = psql(&nodes, 0, "serviceRead", &reader.password);
    let long =
        programs::run(long.arg("--file").arg(&file)).await.expect_err("too long").to_string();
    assert!(long.contains("54000") && long.contains("at most 65536"), "{long}");
    assert_eq!(reader.ask(0, "SELECT count(*) FROM messages").await?, ["20"]);
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn only_a_policy_that_may_read_opens_the_port_and_only_with_tls() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let login = async |user: &str, password: &str, mode: &str| {
        let mut psql = psql(&nodes, 0, user, password);
        let said =
            programs::run(psql.env("PGSSLMODE", mode).args(["--command", "SELECT session_user"]));
        said.await.map_err(|error| error.to_string())
    };
    let reader = policy(&nodes, "serviceRead").await?;
    for key in [&reader.primary_key, &reader.secondary_key] {
        assert_eq!(login("serviceRead", key, "require").await.as_deref(), Ok("serviceRead\n"));
    }
    let device = policy(&nodes, "device").await?.primary_key;
    for (user, password, mode, reason) in [
        ("serviceRead", device.as_str(), "require", "login failed for serviceRead"),
        ("nobody", reader.primary_key.as_str(), "require", "login failed for nobody"),
        ("device", device.as_str(), "require", "lacks a permission"),
        ("serviceRead", reader.primary_key.as_str(), "disable", "this port needs TLS"),
    ] {
        let refused = login(user, password, mode).await.expect_err(reason);
        assert!(refused.contains(reason), "{refused}");
    }
    Ok(())
}

#[needs("python:psycopg")]
#[tokio::test]
async fn a_query_ends_when_its_client_cancels_it_reads_too_slowly_or_goes() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("sql.time", "5s"), ("sql.queries", "2")]).await?;
    let mut pump = with_readings(&nodes).await?;
    let mut slow = driver(&nodes, "sql_slow.py").await?;
    let cancelled = slow.says("cancelled").await?;
    assert!(cancelled.contains("as its client has asked"), "{cancelled}");
    let limited = slow.says("limited").await?;
    assert!(limited.contains("longer than 1s"), "{limited}");
    pump.send(r#"{"t":1}"#).await?;
    let late = slow.says("slow").await?;
    assert!(late.contains("longer than 5s"), "{late}");
    let waited = slow.says_json("permits are free again after").await?;
    assert!(waited.as_f64().is_some_and(|seconds| seconds < 4.0), "{waited}");
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn a_zero_byte_of_a_device_cuts_no_text_and_costs_no_reading() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let reader = Reader::new(&nodes).await?;
    with_readings(&nodes).await?.send("\u{feff}{\"z\":\"a\\u0000b\"}\0").await?;
    assert_eq!(reader.ask(0, "SELECT text FROM readings WHERE name = 'z'").await?, ["a\u{fffd}b"]);
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn a_subquery_about_data_is_computed_and_not_replaced() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let reader = Reader::new(&nodes).await?;
    let _pump = with_readings(&nodes).await?;
    let expected = reader.ask(0, "SELECT device, max(time) FROM messages GROUP BY 1").await?;
    let newest = "SELECT device, (SELECT max(time) FROM messages m WHERE m.device = d.device) FROM devices d";
    for statement in [
        newest.to_owned(),
        format!("{newest} WHERE device NOT IN (SELECT relname FROM pg_class)"),
        format!("BEGIN; SELECT 1 FROM pg_class WHERE false; ABORT; {newest}"),
    ] {
        assert_eq!(reader.ask(0, &statement).await?, expected, "{statement}");
    }
    let several = reader.refused("SELECT (SELECT value FROM readings)").await;
    assert!(several.contains("more than one row"), "{several}");
    Ok(())
}

/// A statement whose plan doubles with each of its 40 steps.
fn doubling() -> String {
    let step = |n| format!(", t{} AS (SELECT * FROM t{n} UNION ALL SELECT * FROM t{n})", n + 1);
    let steps: String = (0..40).map(step).collect();
    format!("WITH t0 AS (SELECT 1 AS v){steps} SELECT count(*) FROM t40")
}

#[needs("psql")]
#[tokio::test]
async fn a_statement_that_exhausts_the_engine_fails_and_the_node_continues() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("sql.memory", "8MiB")]).await?;
    let reader = Reader::new(&nodes).await?;
    let mut pump = with_readings(&nodes).await?;
    let huge = "SELECT repeat('x', 1000000000)";
    let doubled = (0..20).fold("SELECT repeat('x', 60000) AS v".to_owned(), |inner, _| {
        format!("SELECT v || v AS v FROM ({inner}) t")
    });
    for statement in [
        huge,
        &doubled,
        "SELECT lpad('x', 250000000, '€')",
        "SELECT string_to_array(repeat('x', 50000000), NULL)",
        "SELECT replace(repeat('x', 1000000), 'x', repeat('y', 1000))",
    ] {
        let refused = reader.refused(statement).await;
        let error = refused.rsplit("ERROR:").next().unwrap_or_default();
        assert!(
            error.contains("53200: the SQL engine ran out of memory"),
            "{statement:.60}: {error:.300}"
        );
        pump.send(r#"{"t":1}"#).await?;
    }
    let refused = nodes.drover(0, &["sql", huge]).await.expect_err("too large").to_string();
    assert!(refused.contains("ran out of memory"), "{refused}");
    let refused = reader.refused("SELECT generate_series(0, 1000000000)").await;
    assert!(refused.contains("use a larger step"), "{refused}");
    assert_eq!(reader.ask(0, "SELECT count(*) FROM messages").await?, ["8"]);
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn an_engine_that_is_stuck_is_killed() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("sql.time", "2s")]).await?;
    let reader = Reader::new(&nodes).await?;
    let slow = "SELECT translate(repeat('a', 1000000), repeat('b', 1000000), '')";
    // The first is stuck while it is planned, the second while it runs.
    let later = "SELECT translate(repeat('a', n), repeat('b', n), '') FROM generate_series(1000000, 1000001) n";
    for statement in [slow, later] {
        let refused = reader.refused(statement).await;
        assert!(refused.contains("longer than 2s"), "{refused:.500}");
        until("the engine is gone", async || nodes.engine(0), Option::is_none).await;
    }
    assert_eq!(reader.ask(0, "SELECT 1").await?, ["1"]);
    Ok(())
}

/// A start, a part that is repeated, a middle, and a second repeated part.
const REPETITIONS: [[&str; 4]; 39] = [
    ["SELECT 1::int", "[]", "", ""],
    ["SELECT 1::", "ARRAY<", "int", " >"],
    ["SELECT 1::", "TABLE(a ", "int", ")"],
    ["SELECT x", "::int", "", ""],
    ["SELECT x", "+x", "", ""],
    ["SELECT x", " NOTNULL", "", ""],
    ["SELECT x", ".x", "", ""],
    ["SELECT x", ".x[1]", "", ""],
    ["SELECT to_jsonb(x)", "[1]", "", ""],
    ["SELECT to_timestamp(x)", " AT TIME ZONE 'Z'", "", ""],
    ["SELECT (x=1)", " IN (true,false)", "", ""],
    ["SELECT (x=1)", " BETWEEN false AND true", "", ""],
    ["SELECT ", "INTERVAL ", "'1'", ""],
    ["SELECT ", "INTERVAL DAY ", ",", ""],
    ["SELECT ", "- ", "x", ""],
    ["SELECT ", "(", "x", ")"],
    ["SELECT ", "ARRAY[", "x", "]"],
    ["SELECT ", "abs(", "x", ")"],
    ["SELECT ", "nullif(", "x", ",x)"],
    ["SELECT ", "coalesce(", "x", ",x)"],
    ["SELECT ", "CAST(", "x", ")"],
    ["SELECT ", "position(", "x", ")"],
    ["SELECT ", "CASE ", "x", " WHEN 1 THEN 1 WHEN 2 THEN 2 END"],
    ["SELECT ", "1/x=1 OR (", "1/x=1", ")"],
    ["SELECT ", "(SELECT ", "1", ")"],
    ["SELECT ", "(SELECT 1),", "1", ""],
    ["SELECT x IN (", "x,", "x)", ""],
    ["SELECT (x,x) IN (", "(1,1),", "(1,1))", ""],
    ["SELECT x > ALL('{", "1,", "1}')", ""],
    ["SELECT 1 FROM ", "(SELECT 1),", "t UNION SELECT 1", ""],
    ["SELECT 1", " UNION ALL SELECT 1", "", ""],
    ["SELECT 1", " MINUS SELECT 1", "", ""],
    ["SELECT '", "[", "'::jsonb", ""],
    ["SELECT '", "{", "'::int[]", ""],
    ["SELECT (concat('", "[", "', repeat(']', COUNT)))::jsonb", ""],
    ["SELECT (concat('", "[", "', repeat(']', COUNT)))::json->0", ""],
    ["SELECT 'a' ~ concat('", "(", "', repeat(')', COUNT))", ""],
    ["SELECT 'a' ~ 'a", "{9}", "'", ""],
    ["SELECT 1 ", "/* ", "", "*/ "],
];

#[needs("time")]
#[tokio::test]
async fn no_repetition_of_a_construct_ends_the_engine() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.drover(0, &["sql", "SELECT 1"]).await?;
    let engine = nodes.engine(0).context("no engine")?;
    for [start, open, middle, close] in REPETITIONS {
        // Just within the limit of nesting, and as many as fit into a statement.
        for count in [23, 65_000 / (open.len() + close.len())] {
            let middle = middle.replace("COUNT", &count.to_string());
            let (open, close) = (open.repeat(count), close.repeat(count));
            let statement =
                format!("WITH t(x) AS (VALUES (1), (2)) {start}{open}{middle}{close} FROM t");
            // Rows and a refusal are both right.
            nodes.drover(0, &["sql", &statement]).await.ok();
            assert_eq!(nodes.engine(0), Some(engine), "{count} times: {statement:.100}");
        }
    }
    assert!(!nodes.log(0).contains("the SQL engine ended"));
    Ok(())
}

#[needs("python:psycopg")]
#[tokio::test]
async fn crashes_delay_their_sender_and_end_no_query_of_another_policy() -> Result<()> {
    let settings = [("sql.engines", "2"), ("sql.time", "5m")];
    let nodes = Nodes::start_with(1, &settings).await?;
    let mut script = programs::python("sql_identities.py");
    for user in ["serviceRead", "service", "iothubowner"] {
        script.arg(connection(&nodes, user).await?);
    }
    let mut driver = Running::start(&mut script)?;
    for _ in 0..7 {
        assert_eq!(driver.says_json("crash").await?, "53200");
    }
    let waited = driver.says_json("seconds until the next engine").await?;
    assert!(waited.as_f64().is_some_and(|seconds| seconds >= 10.0), "{waited}");
    assert_eq!(driver.says_json("resumed").await?, json!(["50s"]));
    assert_eq!(driver.says_json("same transaction").await?, json!(true));
    assert_eq!(driver.says_json("waited").await?, "57014");
    assert_eq!(driver.says_json("in turn").await?, json!(["1s"]));
    assert_eq!(driver.says_json("rows").await?, 50_000);
    // One for the reader, eight for the culprit, and five that have replaced an idle one.
    assert_eq!(nodes.log(0).matches("started the SQL engine").count(), 14);
    Ok(())
}

#[needs("python:psycopg")]
#[tokio::test]
async fn connections_keep_their_settings_and_statements_when_the_engine_ends() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut driver = driver(&nodes, "sql_restart.py").await?;
    assert_eq!(driver.says_json("simple").await?, json!(["53200", "INERROR", 1]));
    assert_eq!(driver.says_json("extended").await?, json!(["53200", "INERROR", 1]));
    assert_eq!(driver.says_json("bystander").await?, json!([42, "50s", "INTRANS"]));
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn the_engine_may_be_built_later_and_ends_with_its_node() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("drover");
    let mut nodes = Nodes::start_with(1, &[("sql_engine", &path.to_string_lossy())]).await?;
    let reader = Reader::new(&nodes).await?;
    let by_api = nodes.drover(0, &["sql", "SELECT 1"]).await.expect_err("no engine").to_string();
    assert!(by_api.contains("exit status: 4"), "it may be retried: {by_api}");
    for refused in [by_api, reader.refused("SELECT 1").await] {
        assert!(refused.contains("still being built: try again"), "{refused}");
    }
    std::os::unix::fs::symlink(program()?, &path)?;
    assert_eq!(reader.ask(0, "SELECT 1").await?, ["1"]);

    let engine = nodes.engine(0).context("no engine")?;
    let read = |file| std::fs::read_to_string(format!("/proc/{engine}/{file}")).unwrap_or_default();
    assert_eq!(read("oom_score_adj"), "1000\n");
    nodes.kill(0)?;
    // A zombie has no command line.
    until("the engine has ended", async || read("cmdline"), String::is_empty).await;
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn truncated_messages_before_the_login_get_an_error_and_start_no_engine() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let framed =
        |kind: &[u8], body: &[u8]| [kind, &(body.len() as u32 + 4).to_be_bytes(), body].concat();
    let (startup, cancel) = (b"\0\x03\0\0user\0serviceRead\0\0", b"\x04\xd2\x16\x2e\0\0\0");
    let first = b"SCRAM-SHA-256\0\0\0\0\x0bn,,n=,r=";
    let second = |kind, body: &[u8]| [framed(b"", startup), framed(&[kind], body)].concat();
    let mut inputs =
        vec![vec![0; 4], vec![0xff; 4], framed(b"", cancel), second(b'Q', b"SELECT 1\0")];
    inputs.extend((0..startup.len()).map(|end| framed(b"", &startup[..end])));
    inputs.extend((0..first.len()).map(|end| second(b'p', &first[..end])));
    inputs.extend(b"BCDEFPQdf".map(|kind| second(kind, b"")));
    for input in inputs {
        let mut client = nodes.tls()?.connect(nodes.sql(0)).await?;
        client.write_all(&input).await?;
        client.flush().await?;
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.with_context(|| format!("{input:?}"))?;
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.contains("FATAL\0C08P01"), "{input:?}: {answer}");
    }
    let stranger = Reader { nodes: &nodes, password: "wrong".to_owned() };
    assert!(stranger.refused("SELECT 1").await.contains("login failed"));
    assert_eq!(nodes.engine(0), None);
    Ok(())
}
