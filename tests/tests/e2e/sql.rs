//! SQL, as other people's clients send it: `psql`, Grafana, psycopg, pandas, and the command line.

use anyhow::{Context as _, Result};
use drover_proto::admin::{ListPoliciesRequest, Policy};
use drover_tests::clients::{Device, HOST};
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use serde_json::{Value, json};
use tokio::process::Command;

async fn policy(nodes: &Nodes, name: &str) -> Result<Policy> {
    let listed = nodes.admin(0)?.cluster.clone().list_policies(ListPoliciesRequest {}).await?;
    let mut policies = listed.into_inner().policies.into_iter();
    policies.find(|policy| policy.name == name).with_context(|| format!("no policy {name}"))
}

/// `psql` as a user, with this password.
fn psql(nodes: &Nodes, node: usize, user: &str, password: &str) -> Command {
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
    let given = json!({
        "host": HOST,
        "port": nodes.sql(0).port(),
        "user": "serviceRead",
        "password": policy(nodes, "serviceRead").await?.primary_key,
        "dbname": "hub",
        "sslmode": "verify-full",
        "sslrootcert": nodes.ca(),
    });
    Running::start(programs::python(script).arg(given.to_string()))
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

#[tokio::test]
async fn psql_shows_the_tables_and_reads_what_was_just_acknowledged_at_any_node() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let reader = Reader::new(&nodes).await?;
    let mut pump = with_readings(&nodes).await?;

    let tables = reader.ask(0, r"\dt").await?;
    let names: Vec<_> = tables.iter().filter_map(|line| line.split('|').nth(1)).collect();
    assert_eq!(names, ["commands", "devices", "events", "messages", "modules", "readings"]);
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
    assert_eq!(readings, ["on|1.0|", "t|20.5|", "cells[0].v|3.0|", "state||open", "t|21.5|"]);
    let hours = "SELECT date_bin('1 hour', time) AS hour, max(value) FROM readings \
                 WHERE device = 'pump' AND name = 't' GROUP BY 1 ORDER BY 2 DESC LIMIT 1";
    assert!(reader.ask(2, hours).await?[0].ends_with("|22.0"));
    Ok(())
}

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
    assert_eq!(reader.ask(0, twin).await?, [r#"north|2|{"rate":5}|t"#]);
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

    let joined = "SELECT d.tags->>'site' AS site, avg(r.value) AS mean FROM readings r \
                  JOIN devices d USING (device) WHERE r.name = 't' GROUP BY 1";
    let table = nodes.drover(0, &["sql", joined]).await?;
    assert_eq!(table, "SITE   MEAN\nnorth  21.0\n");
    let csv = nodes.drover(0, &["sql", joined, "--csv"]).await?;
    assert_eq!(csv, "site,mean\nnorth,21.0\n");
    let json = nodes.drover(0, &["sql", joined, "--json"]).await?;
    assert_eq!(serde_json::from_str::<Value>(&json)?, json!({ "site": "north", "mean": 21.0 }));
    Ok(())
}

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
    let names = ["commands", "devices", "events", "messages", "modules", "readings"];
    assert_eq!(reader.ask(0, &tables).await?, names, "no name needs its schema");
    for table in ["readings", "public.readings"] {
        let parts = format!("parse_ident('{table}')");
        let columns = format!(
            "SELECT quote_ident(column_name) AS \"column\", data_type AS \"type\" FROM information_schema.columns \
             WHERE CASE WHEN array_length({parts},1) = 2 \
             THEN quote_ident(table_schema) = ({parts})[1] AND quote_ident(table_name) = ({parts})[2] \
             ELSE quote_ident(table_name) = '{table}' AND {ON_SEARCH_PATH} END"
        );
        let columns = reader.ask(0, &columns).await?;
        assert_eq!(columns.len(), 7, "{table}");
        assert_eq!(columns[0], "time|timestamp with time zone");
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

#[tokio::test]
async fn a_bad_statement_gets_a_clear_answer_and_devices_go_on() -> Result<()> {
    let budget = [("sql.time", "5s"), ("sql.memory", "32MiB"), ("sql.rows", "100000")];
    let nodes = Nodes::start_with(1, &budget).await?;
    let reader = Reader::new(&nodes).await?;
    let mut pump = with_readings(&nodes).await?;
    let nested = format!("SELECT {}1{}", "(".repeat(10_000), ")".repeat(10_000));
    let chain = format!("SELECT {}1", "1+".repeat(2_000));
    let many = "generate_series(1, 1000000)";
    let everything = format!("SELECT count(*) FROM {many} a(x) JOIN {many} b(y) ON x * y % 7 = 8");
    for (statement, code, advice) in [
        ("SELEC 1", "42601", "syntax error"),
        ("SELECT * FROM pumps", "42P01", "use devices, modules"),
        ("SELECT temperature FROM readings", "42703", "use time, device"),
        ("DELETE FROM messages", "0A000", "SQL only reads"),
        ("CREATE EXTERNAL TABLE x STORED AS CSV LOCATION '/etc/passwd'", "42601", "syntax error"),
        ("COPY readings TO '/tmp/readings'", "0A000", "SQL only reads"),
        ("SET TIME ZONE 'Europe/Berlin'", "0A000", "AT TIME ZONE"),
        ("SELECT * FROM generate_series(1, 200000)", "53400", "more than 100000 rows"),
        (
            "SELECT array_agg(repeat('x', 1000)) FROM generate_series(1, 1000000)",
            "53200",
            "sql.memory",
        ),
        ("SELECT repeat('x', 2000000000)", "54000", "make shorter texts"),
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
    assert_eq!(reader.ask(0, "SELECT count(*) FROM messages").await?, ["16"]);
    Ok(())
}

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
    let waited = slow.says_json("places are free again after").await?;
    assert!(waited.as_f64().is_some_and(|seconds| seconds < 4.0), "{waited}");
    Ok(())
}
