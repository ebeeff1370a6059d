//! Questions have the same answers before and after their messages are sealed.

use anyhow::Result;
use drover_chaos::http::metric;
use drover_chaos::mqtt::codec::put_publish;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::until;

const DEVICES: [&str; 3] = ["fan", "pump", "valve"];
/// Of each device: together they fill several pages of a column.
const MESSAGES: usize = 6_000;
const STATEMENTS: [&str; 8] = [
    "SELECT device, count(*), sum(value) FROM readings WHERE name = 'n' GROUP BY 1 ORDER BY 1",
    "SELECT count(*), sum(value), min(time), max(time) FROM readings WHERE device = 'valve' AND name = 'n'",
    "SELECT name, count(*), sum(value) FROM readings WHERE device = 'pump' AND name IN ('n', 'on') GROUP BY 1 ORDER BY 1",
    "SELECT name, count(value), count(text) FROM readings WHERE device IN ('fan', 'valve') GROUP BY 1 ORDER BY 1",
    "SELECT count(*) FROM readings WHERE name = 'none' OR name = 'on'",
    "SELECT count(*) FROM readings WHERE name = 'n' AND name IN ('on', 'state')",
    "SELECT count(*), max(body), sum(stream_offset) FROM messages WHERE device = 'pump'",
    "SELECT count(*), min(body) FROM messages WHERE time > now() - interval '1 day'",
];
/// Each has the same answer for the key `device`, which is grouped by numbers, and for an expression, which is not.
const GROUPED: [&str; 5] = [
    "SELECT KEY AS id, name, max(value) FROM readings r WHERE value > 0 GROUP BY 1, 2 ORDER BY 1 DESC, 2",
    "SELECT KEY AS id, max(value) FROM readings WHERE name = 'n' GROUP BY 1 ORDER BY 2 DESC LIMIT 2",
    "SELECT DISTINCT KEY AS id FROM messages ORDER BY 1 DESC LIMIT 2",
    "SELECT count(DISTINCT name) AS names, KEY AS id FROM readings GROUP BY 2 ORDER BY 2",
    "SELECT id, n, status FROM devices JOIN (SELECT KEY AS id, count(*) AS n FROM messages GROUP BY 1) m ON id = device ORDER BY 1",
];

async fn send(nodes: &Nodes, id: &str) -> Result<()> {
    let key = nodes.admin(0)?.create_device(id).await?;
    let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
    let mut packets = Vec::new();
    for number in 1..MESSAGES {
        let body = format!(r#"{{"n":{}.50,"on":{}}}"#, number * id.len(), number % 3 == 0);
        put_publish(&mut packets, &device.events(), None, body.as_bytes());
    }
    device.write(&packets).await?;
    device.send(r#"{"n":0,"state":"open"}"#).await
}

async fn answers(nodes: &Nodes) -> Result<Vec<String>> {
    let mut answers = Vec::new();
    for statement in STATEMENTS {
        answers.push(nodes.drover(0, &["sql", statement, "--csv"]).await?);
    }
    for statement in GROUPED {
        let by =
            async |key| nodes.drover(0, &["sql", &statement.replace("KEY", key), "--csv"]).await;
        assert_eq!(by("device").await?, by("lower(device)").await?, "{statement}");
    }
    for name in ["n", "on", "state"] {
        let chart = ["readings", "valve", name, "--since", "1h", "--every", "1s", "--json"];
        let chart = nodes.drover(0, &chart).await?;
        answers.push(chart.lines().filter(|bucket| !bucket.contains(r#""count":0"#)).collect());
    }
    Ok(answers)
}

#[tokio::test]
async fn sql_and_charts_answer_from_columns_as_they_did_from_messages() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    for device in DEVICES {
        send(&nodes, device).await?;
    }
    let fresh = answers(&nodes).await?;
    assert!(fresh[0].contains("fan,6000,53993999.5"), "{fresh:?}");
    assert!(fresh.iter().all(|answer| !answer.is_empty()), "{fresh:?}");

    nodes.kill(0)?;
    nodes.set(0, "storage.seal_after", "1ms");
    nodes.set(0, "storage.segment_span", "5s");
    nodes.restart(0)?;
    let sealed = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    let all = f64::from((DEVICES.len() * MESSAGES) as u32);
    until("the messages are in segments", sealed, |sealed| *sealed >= Some(all)).await;
    assert_eq!(answers(&nodes).await?, fresh);
    Ok(())
}
