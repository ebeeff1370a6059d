//! The differential test: the hub and Debian's PostgreSQL get the same statements about the same rows, and none of the answers may differ.

use anyhow::Result;
use drover_tests::clients::Device;
use drover_tests::needs;
use drover_tests::programs;

use crate::sql_clients::{Hub, Servers};

const TWINS: [(&str, &str, &str); 5] = [
    ("pump-1", r#"{"site":"north","at":{"floor":2},"kinds":["pump","big"]}"#, r#"{"rate":2.50}"#),
    ("pump-12", r#"{"site":"north","at":{"floor":-1}}"#, r#"{"rate":10}"#),
    ("fan", r#"{"site":"south","kinds":["fan"],"note":"Küche \"1\""}"#, r#"{"rate":"auto"}"#),
    ("valve", "{}", "{}"),
    ("Spare", r#"{"site":"east","a":1,"b":true}"#, "{}"),
];
/// 25 March 2026, four days before summer time begins in Europe.
const START: usize = 1_774_396_800;

/// Four devices send a week of Seattle's temperatures, with gaps and a negative zero. One device is silent.
async fn send_samples(hub: &Hub) -> Result<()> {
    let series = include_str!("../../data/seattle-temps.csv").lines().skip(1);
    let series: Vec<f64> =
        series.filter_map(|line| line.rsplit(',').next()?.parse().ok()).collect();
    for (number, (id, tags, desired)) in TWINS.into_iter().enumerate() {
        let key = hub.nodes.admin(0)?.create_device(id).await?;
        hub.nodes.drover(0, &["twins", "patch", id, "--tags", tags, "--desired", desired]).await?;
        if id == "Spare" {
            continue;
        }
        let mut device = Device::connect(hub.nodes.mqtt(0), id, &key).await?;
        for step in 0..30 {
            let at = START + step * 18_000 + number * 1_234;
            let temperature = match (step + number) % 13 {
                4 => "null".to_owned(),
                9 => "-0.0".to_owned(),
                _ => format!("{:.1}", (series[number * 1_500 + step * 5] - 45.0) * 1.3),
            };
            let (level, state) = (
                (step * step + number) % 5,
                ["ok", "ok", "ok", "warning", "alarm"][(step / 2 + number) % 5],
            );
            let fields =
                format!(r#""temperature":{temperature},"level":{level},"state":"{state}""#);
            device.send(&format!(r#"{{"at":{at}.25,{fields}}}"#)).await?;
        }
        let topic = format!("{}unit=V", device.events());
        device.publish(&topic, br#"{"cells":[{"v":3.70},{"v":3.65}],"serial":"17"}"#).await?;
        hub.nodes.drover(0, &["devices", "disconnect", id]).await?;
    }
    for body in ["open", "close"] {
        hub.nodes.drover(0, &["commands", "send", "valve", body]).await?;
    }
    hub.nodes.drover(0, &["commands", "purge", "valve"]).await?;
    hub.nodes.drover(0, &["commands", "send", "Spare", "wake"]).await.map(drop)
}

#[expect(clippy::print_stdout, reason = "the counts are a part of the result")]
async fn compare(hub: Hub, script: &str) -> Result<()> {
    let servers = Servers::beside(hub).await?;
    let mut python = programs::python(&format!("differential/{script}"));
    let setting = |name| std::env::var(name).unwrap_or_else(|_| "1".to_owned());
    python.arg(&servers.postgres_port).args(["SEED", "EFFORT"].map(setting));
    let output = servers.hub.connect(&mut python).output().await?;
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[needs("postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn everyday_questions_get_the_answers_of_postgresql() -> Result<()> {
    let hub = Hub::start(&[]).await?;
    send_samples(&hub).await?;
    compare(hub, "questions.py").await
}

#[needs("postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn no_function_cast_or_operator_differs_from_postgresql() -> Result<()> {
    compare(Hub::start(&[]).await?, "expressions.py").await
}

#[needs("postgres", "psql", "python:psycopg")]
#[tokio::test]
async fn binary_values_are_those_of_postgresql_and_damaged_input_causes_no_panic() -> Result<()> {
    compare(Hub::start(&[]).await?, "formats.py").await
}
