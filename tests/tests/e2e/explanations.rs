//! Follows the guide's recipe for a rule that does not fire: the warning, the explanation, and the row in a trace.

use anyhow::Result;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{programs, until};
use serde_json::json;
use tokio::process::Command;

use crate::rules::{run, trucks};

/// What a command prints as warnings.
async fn warnings(nodes: &Nodes, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program()?);
    command.args(arguments).args(nodes.cli_arguments(0)?);
    let output = programs::output(&mut command).await?;
    assert!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

/// What a command prints, with single spaces between the columns.
async fn printed(nodes: &Nodes, command: &str) -> Result<String> {
    let text = nodes.drover(0, &command.split(' ').collect::<Vec<_>>()).await?;
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[tokio::test]
async fn a_rule_names_the_devices_that_cannot_fire_and_explains_its_verdicts() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let put = ["rules", "put", "warm", "--when", "cargo_c > tags.limit", "--enable"];
    let warned = warnings(&nodes, &put).await?;
    assert!(warned.contains("no enabled device matches the rule"), "{warned}");

    let mut trucks = trucks(&nodes, 4).await?;
    for (number, limit) in [(0, "8"), (2, r#""3,5""#), (3, "8")] {
        run(&nodes, 0, &format!(r#"twins patch truck-{number} --tags {{"limit":{limit}}}"#))
            .await?;
    }
    run(&nodes, 0, r#"assets put yard {"inputs":{"truck":"truck-0"}}"#).await?;
    for truck in &mut trucks[..3] {
        for cargo_c in [15, 16, 4] {
            truck.send(&json!({ "cargo_c": cargo_c }).to_string()).await?;
        }
    }
    let expected = "4 of 5 cannot fire: truck-1 has no tags.limit; \
        truck-2 has '3,5' in tags.limit, which is not a number; \
        truck-3 has no reading cargo_c; and 1 more";
    for command in [&put[..], &["rules", "get", "warm"], &["rules", "test", "warm"]] {
        let warned = warnings(&nodes, command).await?;
        assert!(warned.contains(expected), "{command:?}: {warned}");
    }

    for (device, rows) in [
        ("truck-0", "cargo_c 15, tags.limit 8 true active"),
        ("truck-0", "cargo_c 4, tags.limit 8 false -"),
        ("truck-1", "cargo_c 15, tags.limit absent false - last evaluated message"),
        ("truck-2", "cargo_c 15, tags.limit '3,5' undefined"),
        ("truck-3", "truck-3 has sent nothing"),
    ] {
        let test =
            printed(&nodes, &format!("rules test warm --device {device} --since 1h")).await?;
        assert!(test.contains(rows) && test.contains("as they are now"), "{test}");
    }
    let other = r#"rules test draft --document {"when":"t>1","devices":"tags.limit=9"}"#;
    let other = printed(&nodes, &format!("{other} --device truck-0")).await?;
    assert!(other.contains("does not watch truck-0"), "{other}");
    let acting = r#"{"when":"cargo_c>8","alarm":"none","desired":{"fan":1}}"#;
    let acting = format!("rules test draft --document {acting} --device truck-0 --since 1h");
    let acting = printed(&nodes, &acting).await?;
    assert!(acting.contains("VERDICT RULE"), "{acting}");
    let missing = run(&nodes, 0, "rules test warm --device nobody").await.expect_err("it is none");
    assert!(missing.to_string().contains("there is no"), "{missing}");

    let late = ["rules", "put", "late", "--when", "cargo_c > 1"];
    for (more, reason) in [(&[][..], "the rule is disabled"), (&["--enable"], "no sample has come")]
    {
        warnings(&nodes, &[&late[..], more].concat()).await?;
        let test = printed(&nodes, "rules test late --device truck-0 --since 1h").await?;
        let real =
            format!("now: there is no active alarm the test below differs, because {reason}");
        assert!(test.starts_with(&real), "{test}");
    }
    for (range, count) in [("--since 2d", 3), ("--since 2d --until 1d", 0)] {
        let test = run(&nodes, 0, &format!("rules test late {range}")).await?;
        assert_eq!(test[0]["alarmCount"], count, "{test:?}");
        let draft = format!(r#"rules test late --document {{"when":"cargo_c>2"}} {range}"#);
        assert_eq!(run(&nodes, 0, &draft).await?[0]["present"]["alarmCount"], count);
    }

    let sent = run(&nodes, 0, "devices log truck-1 --source telemetry").await?;
    let trace = format!("messages trace {}/{}", sent[1]["shard"], sent[1]["offset"]);
    let row = "warm cargo_c 16, tags.limit absent false";
    let traced = async || printed(&nodes, &trace).await;
    until("the trace has the row", traced, |it| it.as_ref().is_ok_and(|it| it.contains(row)))
        .await?;
    Ok(())
}
