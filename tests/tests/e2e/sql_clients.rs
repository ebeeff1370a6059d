//! PostgreSQL's clients. Each runs against a hub and against Debian's PostgreSQL with the same rows, and must print the same.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use drover_proto::admin::ListPoliciesRequest;
use drover_tests::clients::{Device, HOST};
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use drover_tests::receivers::{PASSWORD, Postgres, USER};
use serde_json::json;
use tokio::process::Command;

const READER: &str = "serviceRead";
/// They have the characters that `COPY` must escape.
const MESSAGES: [&[u8]; 4] = [
    br#"{"t":20.5,"on":true,"empty":""}"#,
    "a,\"b\"\t\\ |ü\r\n".as_bytes(),
    b"\xff\x00",
    br#"{"t":21.5,"state":"it's; $1","cells":[{"v":3},{"v":-0.25}],"x":7}"#,
];

fn file(name: &str) -> PathBuf {
    programs::checkout().join("tests/clients/postgres").join(name)
}

fn python(script: &str) -> Command {
    programs::python(&format!("postgres/{script}"))
}

fn psql() -> Command {
    let mut psql = Command::new("psql");
    psql.args(["--no-psqlrc", "--set", "VERBOSITY=verbose"]);
    psql
}

/// A hub whose device has sent [`MESSAGES`] and has gone.
pub(crate) struct Hub {
    pub(crate) nodes: Nodes,
    password: String,
}

impl Hub {
    pub(crate) async fn start(settings: &[(&str, &str)]) -> Result<Self> {
        let nodes = Nodes::start_with(1, settings).await?;
        let key = nodes.admin(0)?.create_device("pump").await?;
        let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
        for body in MESSAGES {
            pump.publish("devices/pump/messages/events/", body).await?;
        }
        nodes.drover(0, &["devices", "disconnect", "pump"]).await?;
        let listed = nodes.admin(0)?.cluster.clone().list_policies(ListPoliciesRequest {}).await?;
        let reader = listed.into_inner().policies.into_iter().find(|policy| policy.name == READER);
        Ok(Self { nodes, password: reader.context("no reader")?.primary_key })
    }

    pub(crate) fn connect<'a>(&self, client: &'a mut Command) -> &'a mut Command {
        client.env("PGPORT", self.nodes.sql(0).port().to_string()).envs([
            ("PGHOST", HOST),
            ("PGUSER", READER),
            ("PGPASSWORD", &self.password),
            ("PGDATABASE", "hub"),
            ("PGSSLMODE", "require"),
            ("PYTHONDONTWRITEBYTECODE", "1"),
        ])
    }
}

/// A hub, and a PostgreSQL with the same tables, rows and login.
pub(crate) struct Servers {
    pub(crate) hub: Hub,
    pub(crate) postgres_port: String,
    _postgres: Postgres,
}

impl Servers {
    async fn start() -> Result<Self> {
        Self::beside(Hub::start(&[]).await?).await
    }

    pub(crate) async fn beside(hub: Hub) -> Result<Self> {
        let postgres = Postgres::start().await?;
        let ask = async || postgres.ask("SHOW port").await;
        let port = drover_tests::until_ok("PostgreSQL accepts logins", ask).await.concat();
        let superuser = format!("port={port} user={USER} password={PASSWORD} dbname=postgres");
        programs::run(hub.connect(python("mirror.py").arg(superuser))).await?;
        Ok(Self { hub, postgres_port: port, _postgres: postgres })
    }

    async fn compare(&self, client: &mut Command) -> Result<()> {
        let actual = programs::run(self.hub.connect(client)).await.context("at the hub")?;
        let expected = programs::run(client.env("PGPORT", &self.postgres_port)).await;
        let expected = expected.context("at PostgreSQL")?;
        let pairs = expected.lines().zip(actual.lines()).filter(|(left, right)| left != right);
        let shown =
            pairs.take(10).map(|(left, right)| format!("PostgreSQL: {left}\nhub:        {right}"));
        let shown = shown.collect::<Vec<_>>().join("\n");
        ensure!(!expected.is_empty() && actual == expected, "the outputs differ:\n{shown}");
        Ok(())
    }
}

async fn compare(client: &mut Command) -> Result<()> {
    Servers::start().await?.compare(client).await
}

#[needs("npm")]
#[tokio::test]
async fn a_driver_reads_an_acknowledged_reading_at_the_sql_port() -> Result<()> {
    let hub = Hub::start(&[]).await?;
    let said = programs::run(hub.connect(&mut programs::node("postgres/drivers.js"))).await?;
    assert!(said.contains(r#"parameters [{"value":21.5}]"#), "{said}");
    Ok(())
}

#[needs("postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn copy_writes_the_bytes_that_postgresql_writes() -> Result<()> {
    compare(python("statements.py").arg("copy.sql")).await
}

#[needs("postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn cursors_transactions_and_settings_behave_as_in_postgresql() -> Result<()> {
    compare(python("statements.py").arg("session.sql")).await
}

#[needs("postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn the_catalog_answers_questions_and_psql_as_postgresql_does() -> Result<()> {
    let servers = Servers::start().await?;
    servers.compare(python("statements.py").arg("catalog.sql")).await?;
    servers.compare(psql().arg("--file").arg(file("psql.sql"))).await?;
    // Only PostgreSQL knows the size of a table.
    let listed =
        programs::run(servers.hub.connect(psql().args(["-At", "-c", r"\dt+ messages"]))).await?;
    assert_eq!(
        listed,
        "public|messages|table|drover|permanent|heap||A row for each telemetry message\n"
    );
    Ok(())
}

#[needs(
    "postgres",
    "psql",
    "python:SQLAlchemy",
    "python:pandas",
    "python:psycopg",
    "python:psycopg2-binary"
)]
#[tokio::test]
async fn sqlalchemy_reflects_tables_and_psycopg_reads_named_cursors() -> Result<()> {
    compare(&mut python("reflection.py")).await
}

#[needs("postgres", "psql", "python:asyncpg", "python:psycopg")]
#[tokio::test]
async fn asyncpg_uses_its_pool_and_typed_parameters() -> Result<()> {
    compare(&mut python("asynchronous.py")).await
}

#[needs(
    "postgres",
    "psql",
    "python:adbc-driver-postgresql",
    "python:connectorx",
    "python:polars",
    "python:psycopg",
    "python:pyarrow"
)]
#[tokio::test]
async fn polars_reads_frames_through_connectorx_and_adbc() -> Result<()> {
    compare(&mut python("frames.py")).await
}

#[needs("npm", "postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn the_drivers_for_node_read_rows_with_parameters_and_cursors() -> Result<()> {
    compare(&mut programs::node("postgres/drivers.js")).await
}

#[needs("psql", "python:psycopg")]
#[tokio::test]
async fn what_only_postgresql_can_do_is_refused_with_advice() -> Result<()> {
    let hub = Hub::start(&[]).await?;
    let declared = "BEGIN; DECLARE c CURSOR FOR SELECT * FROM readings; MOVE 2 IN c";
    let cursors: Vec<_> =
        (0..=1_000).map(|n| format!("DECLARE c{n} CURSOR WITH HOLD FOR SELECT 1")).collect();
    for (statement, code, advice) in [
        ("DECLARE c SCROLL CURSOR WITH HOLD FOR SELECT 1", "55000", "only moves forward"),
        (&format!("{declared}; FETCH ABSOLUTE 2 c"), "55000", "only moves forward"),
        (&cursors.join(";"), "53400", "close some"),
        ("COPY readings FROM STDIN", "0A000", "SQL only reads"),
        ("COPY readings TO PROGRAM 'true'", "0A000", "TO STDOUT"),
        ("COPY (DELETE FROM readings RETURNING *) TO STDOUT", "0A000", "SQL only reads"),
        ("LISTEN alarms", "0A000", "--watch"),
        ("SET DateStyle = 'German'", "0A000", "can only be 'ISO, MDY'"),
        ("SET ROLE iothubowner", "0A000", "can only be 'none'"),
    ] {
        let answer = programs::run(hub.connect(psql().args(["--command", statement]))).await;
        let answer = answer.expect_err(statement).to_string();
        let error = answer.rsplit("ERROR:").next().unwrap_or_default();
        assert!(error.contains(code) && error.contains(advice), "{statement:.80}: {error:.300}");
    }
    let mut login = psql();
    let login = hub.connect(login.args(["--command", "SELECT 1"])).env("PGOPTIONS", "-c nothing=1");
    let refused = programs::run(login).await.expect_err("an unknown setting").to_string();
    assert!(refused.contains("there is no setting nothing"), "{refused}");
    Ok(())
}

#[needs("python:psycopg")]
#[tokio::test]
async fn an_idle_cursor_gives_up_its_place_and_a_small_one_keeps_its_rows() -> Result<()> {
    let hub = Hub::start(&[("sql.queries", "1"), ("sql.time", "8s")]).await?;
    let mut client = Running::start(hub.connect(&mut python("idle.py")))?;
    assert_eq!(client.says_json("other").await?, json!([1]));
    let large = client.says("large").await?;
    assert!(large.contains("longer than 8s"), "{large}");
    assert_eq!(client.says_json("small").await?, 19_999);
    Ok(())
}

/// These clients are large. `make large-clients` installs and runs them.
mod large {
    use super::*;

    fn python(script: &str) -> Command {
        let mut python = Command::new(programs::clients().join("large/bin/python"));
        python.arg(file(script));
        python
    }

    #[needs("file:/usr/share/java/postgresql.jar", "javac", "postgres", "psql", "python:psycopg")]
    #[tokio::test]
    async fn jdbc_reads_metadata_and_rows() -> Result<()> {
        let mut java = Command::new("java");
        java.args(["-Duser.timezone=UTC", "-cp", "/usr/share/java/postgresql.jar"]);
        compare(java.arg(file("Jdbc.java"))).await
    }

    #[needs(
        "file:/usr/share/gocode/src/github.com/jackc/pgx/v4/go.mod",
        "go",
        "postgres",
        "psql",
        "python:psycopg"
    )]
    #[tokio::test]
    async fn the_drivers_of_grafana_find_tables_and_read_series() -> Result<()> {
        let mut go = Command::new("go");
        go.envs([("GO111MODULE", "off"), ("GOPATH", "/usr/share/gocode")]);
        compare(go.arg("run").arg(file("drivers.go"))).await
    }

    #[needs("odbcinst", "postgres", "psql", "python:duckdb", "python:psycopg", "python:pyodbc")]
    #[tokio::test]
    async fn odbc_and_duckdb_list_tables_and_read_rows() -> Result<()> {
        let servers = Servers::start().await?;
        servers.compare(&mut python("odbc.py")).await?;
        servers.compare(&mut python("scanner.py")).await?;
        Ok(())
    }
}
