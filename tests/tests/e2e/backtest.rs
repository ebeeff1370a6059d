//! Tests back-tests on sealed messages, and canaries.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use drover_base::clock::unix_ms;
use drover_chaos::http::metric;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until};
use serde_json::{Value, json};

use crate::rules::{run, send_until, trucks};

/// Conditions, their alarms on each truck, and whether columns are enough for them.
const CONDITIONS: [(&str, u64, bool); 10] = [
    ("t > 8", 3, true),
    ("max(t, '1h') > 8 AND door.open", 2, true),
    ("t > $twin.tags.limit", 3, true),
    ("count(t, '1h') > 11", 1, true),
    ("sparse > 5", 1, true),
    // The segment has texts, so a name without a column may be one.
    ("sparse > 5 OR never > 1", 1, false),
    ("door.open = 1", 0, true),
    ("IS_NULL(sparse)", 6, false),
    // Each "9" raises an alarm. The 0, 2 and 4 between them clear it.
    ("mixed > 5", 3, false),
    ("t > 8 AND $connectionDeviceId != ''", 3, false),
];

async fn shown(nodes: &Nodes, name: &str) -> Option<f64> {
    metric(&nodes.get(0, "/metrics").await.ok()?, name)
}

/// The messages and the alarms of a test.
async fn tested(nodes: &Nodes, when: &str, since: &str) -> Result<(Value, Vec<Value>)> {
    let rule = json!({ "when": when }).to_string();
    let test = ["rules", "test", "draft", "--document", &rule, "--since", since, "--json"];
    let test: Value = serde_json::from_str(&nodes.drover(0, &test).await?)?;
    Ok((test["messages"].clone(), test["alarms"].as_array().context("alarms")?.clone()))
}

#[needs("time")]
#[tokio::test]
async fn a_test_decides_the_same_before_and_after_messages_are_sealed() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    let mut trucks = trucks(&nodes, 5).await?;
    for number in 0..5 {
        run(&nodes, 0, &format!(r#"twins patch truck-{number} --tags {{"limit":8}}"#)).await?;
    }
    let began_ms = unix_ms();
    for step in 0..12 {
        let or = |other: Value| if step % 2 == 0 { json!(step) } else { other };
        let (t, door) = (f64::from(step % 4) * 4.5, json!({ "open": step % 6 == 3 }));
        let body =
            json!({ "t": t, "door": door, "sparse": or(Value::Null), "mixed": or("9".into()) });
        for truck in &mut trucks {
            truck.send(&body.to_string()).await?;
        }
    }
    // A segment with only some of the messages would have other columns, so all must be in one period.
    let (began_s, ended_s) = (began_ms / 1_000, unix_ms() / 1_000);
    let span_s = (1..60).find(|span| 86_400 % span == 0 && began_s / span == ended_s / span);
    let mut fresh = Vec::new();
    for (when, alarms, _) in CONDITIONS {
        let test = tested(&nodes, when, "1h").await?;
        assert_eq!((&test.0, test.1.len() as u64), (&json!(60), 5 * alarms), "{when}");
        fresh.push(test);
    }
    let middle = fresh[0].1[7]["raised"].as_str().context("a time")?.to_owned();
    let later = tested(&nodes, "t > 8", &middle).await?;

    nodes.kill(0)?;
    nodes.set(0, "storage.seal_after", "1ms");
    nodes.set(0, "storage.segment_span", &format!("{}s", span_s.unwrap_or(1)));
    nodes.restart(0)?;
    let rows = async |when: &str| {
        let before = shown(&nodes, "drover_rules_tested_rows_total").await?;
        let test = tested(&nodes, when, "1h").await.ok()?;
        let rows = shown(&nodes, "drover_rules_tested_rows_total").await? - before;
        Some((test, rows >= 60.0))
    };
    let is_sealed = async || rows("t > 8").await.is_some_and(|(_, are_all)| are_all);
    until("everything is sealed", is_sealed, |is_sealed| *is_sealed).await;
    for ((when, _, has_columns), fresh) in CONDITIONS.into_iter().zip(fresh) {
        assert_eq!(rows(when).await, Some((fresh, has_columns)), "{when}");
    }
    assert_eq!(tested(&nodes, "t > 8", &middle).await?, later);
    Ok(())
}

fn devices(alarms: &Value) -> BTreeSet<String> {
    alarms.as_array().into_iter().flatten().map(|alarm| alarm["deviceId"].to_string()).collect()
}

#[tokio::test]
async fn a_canary_runs_beside_the_stable_version_and_shows_what_it_decides_differently()
-> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut trucks = trucks(&nodes, 12).await?;
    run(&nodes, 0, "rules put warm --when t>8 --enable").await?;
    let refused = run(&nodes, 0, "rules canary warm").await.expect_err("it is on for all");
    assert!(refused.to_string().contains("has no canary"), "{refused}");
    run(&nodes, 0, "rules put warm --when t>5 --canary 50%").await?;
    send_until(&nodes, &mut trucks, 9, 12).await?;
    send_until(&nodes, &mut trucks, 1, 0).await?;
    let same = run(&nodes, 0, "rules canary warm").await?.remove(0);
    let inside = devices(&same["alarms"]);
    assert!((1..12).contains(&inside.len()) && same["onlyCandidate"] == json!([]), "{same}");

    let live = send_until(&nodes, &mut trucks, 6, inside.len()).await?;
    assert_eq!(devices(&live.into()), inside);
    let differs = run(&nodes, 0, "rules canary warm").await?.remove(0);
    assert_eq!(devices(&differs["onlyCandidate"]), inside);
    assert_eq!(differs["onlyPresent"], json!([]));
    assert_eq!(differs["rest"]["alarmCount"], 2 * (12 - inside.len()));

    run(&nodes, 0, "rules rollback warm").await?;
    send_until(&nodes, &mut trucks, 6, 0).await?;
    let draft = run(&nodes, 0, r#"rules test warm --document {"when":"t>10"}"#).await?;
    assert_eq!(devices(&draft[0]["onlyPresent"]).len(), 12);
    Ok(())
}
