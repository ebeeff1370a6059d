//! Tests that a name of something that does not exist is refused with the nearest one.

use std::fs;

use anyhow::Result;
use drover_tests::nodes::Nodes;

use crate::rules::run;

const DEFINED: [&str; 7] = [
    "rules put too-warm --when t>8",
    "contacts put shift --type webhook --url http://127.0.0.1:9/ --template {}",
    "statements put hours SELECT(1)",
    "issuers put fleet",
    r#"types put pump {"description":"Pump"}"#,
    r#"definitions put drawing hall {"svg":"<svg/>"}"#,
    r#"definitions put geofence depot {"type":"Point","coordinates":[8,47],"radius":500}"#,
];

/// A command and its refusal.
const MISTAKES: &str = r#"
notifications put a --to shift --rule too-wram|rules[0]: there is no rule too-wram: did you mean too-warm?
notifications put a --to shift --rule xylophone|there is no rule xylophone: create it first
notifications put a --to shift --rule @hub:disk-ful|did you mean @hub:disk-full?
notifications put a --to shfit|steps[0].contacts[0]: there is no contact shfit: did you mean shift?
definitions put dashboard a {"widgets":[{"show":"drawing","drawing":"hal"}]}|did you mean hall?
definitions put dashboard a {"widgets":[{"show":"sql","statement":"huors"}]}|did you mean hours?
definitions put dashboard a {"deviceType":"pmup","widgets":[]}|did you mean pump?
mqtt users create a --device-type tasmotta|there is no device type tasmotta: did you mean tasmota?
enrollments put a --issuer felet|did you mean fleet?
alarms shelve --devices * --rule too-wram --for 1h|did you mean too-warm?
rules put a --when INSIDE('deopt')|did you mean depot?
"#;

async fn assert_refused(nodes: &Nodes, command: &str, part: &str) {
    let refusal = run(nodes, 0, command).await.expect_err(command).to_string();
    assert!(refusal.contains(part), "{command}: {refusal}");
}

#[tokio::test]
async fn a_mistyped_reference_is_refused_with_the_nearest_name() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    for command in DEFINED {
        run(&nodes, 0, command).await?;
    }
    for (command, part) in MISTAKES.lines().filter_map(|row| row.split_once('|')) {
        assert_refused(&nodes, command, part).await;
    }
    let manual = include_str!("../../../../docs/operate/monitoring.md");
    let rows = manual.lines().filter(|row| row.starts_with("| `"));
    let cells = rows.filter_map(|row| row[2..].split_once(" | "));
    let is_check =
        |rest: &str| ["medium ", "high ", "critical "].iter().any(|it| rest.starts_with(it));
    let checks = cells.filter(|(_, rest)| is_check(rest)).flat_map(|(names, _)| names.split(", "));
    let all: Vec<_> = checks.map(|it| format!("--rule @hub:{}", it.trim_matches('`'))).collect();
    assert!(all.len() > 20, "{all:?}");
    for some in all.chunks(8) {
        run(&nodes, 0, &format!("notifications put hub --to shift {}", some.join(" "))).await?;
    }
    let file = nodes.folder().join("pumps.csv");
    fs::write(&file, "id,type\npump-1,pump\npump-2,pmup\n")?;
    let create = format!("devices bulk-create {}", file.display());
    assert_refused(&nodes, &create, "pump-2: there is no device type pmup: did you mean pump?")
        .await;
    assert_eq!(run(&nodes, 0, "devices list").await?.len(), 0);
    Ok(())
}

#[tokio::test]
async fn a_deleted_rule_prevents_no_change_or_restore_of_its_notification() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    for command in DEFINED[..2].iter().copied().chain([
        "notifications put night --to shift --rule too-warm --rule @hub:disk-low",
        "rules delete too-warm",
        "notifications disable night",
        "notifications put night --rule @hub",
    ]) {
        run(&nodes, 0, command).await?;
    }
    assert_refused(&nodes, "notifications put night --rule too-warm", "there is no rule").await;
    run(&nodes, 0, "versions restore notification night").await?;
    let restored = run(&nodes, 0, "notifications get night").await?;
    assert_eq!(restored[0]["notification"]["rules"][0], "too-warm");
    Ok(())
}
