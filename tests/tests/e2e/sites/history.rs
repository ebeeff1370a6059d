//! The centre has each reading of a site once, at its own time.

use std::fs;

use anyhow::Result;
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, programs, until};
use serde_json::json;
use tokio::process::Command;

use super::{BEGIN, Pair, proxy, shown};
use crate::restored::{back_up, restored, resume};
use crate::rules::run;

#[tokio::test]
async fn a_lost_answer_a_killed_node_and_a_restart_neither_lose_nor_repeat_a_reading() -> Result<()>
{
    let (centre, site) = tokio::try_join!(Nodes::start(3), Nodes::start(1))?;
    let mut pair = Pair::of(centre, site, "").await?;
    pair.send(0..10).await?;
    pair.until_equal(10).await?;

    // The centre stores a batch, and the site never hears of that.
    pair.line.alter(0, |line| line.from_listener.is_frozen = true);
    pair.send(10..11).await?;
    pair.until_equal(11).await?;
    pair.cut().await;
    pair.send(11..20_000).await?;
    pair.site.kill(0)?;
    pair.site.restart(0)?;
    pair.site.until_ready().await;
    pair.mend().await?;
    pair.centre.kill(1)?;
    pair.until_equal(20_000).await?;
    let listed = pair.until_listed("the end of the backlog", |it| it["backlog"] == 0).await;
    assert_eq!((&listed["gap"], &listed["devices"]), (&0.into(), &1.into()));
    // Readers hide a sample that is stored twice, so count the stored ones.
    let stored = pair.centre.admin(0)?.messages_of("north~pump").await?;
    let count = |body: &[u8]| body.windows(4).filter(|it| it == b"flow").count();
    assert_eq!(stored.iter().map(|it| count(&it.body)).sum::<usize>(), 20_000);
    Ok(())
}

#[tokio::test]
async fn the_backlog_of_a_site_grows_while_its_line_is_down() -> Result<()> {
    let pair = Pair::start("").await?;
    let mut pump = pair.pump().await?;
    pump.send(r#"{"flow":1}"#).await?;
    pair.until_equal(1).await?;
    pair.cut().await;
    let down = shown(&pair.site, "uplink status", "the cut", |it| it["connected"] == false).await;
    for _ in 0..3 {
        pump.send(r#"{"flow":2}"#).await?;
    }
    let later = run(&pair.site, 0, "uplink status").await?.remove(0);
    assert_eq!(later["backlog"].as_u64(), down["backlog"].as_u64().map(|it| it + 3));
    pair.mend().await?;
    shown(&pair.site, "uplink status", "an empty backlog", |it| it["backlog"] == 0).await;
    Ok(())
}

#[needs("libfaketime")]
#[tokio::test]
async fn readings_that_have_waited_for_120_days_keep_their_times() -> Result<()> {
    let (site, clock) = Nodes::prepare_with_clock()?;
    clock.set(-120 * 86_400)?;
    let (centre, site) = tokio::try_join!(Nodes::start(1), site.started(1))?;
    let mut pair = Pair::of(centre, site, "").await?;
    pair.until_listed("the wrong clock", |it| {
        it["clockAheadMs"].as_i64() < Some(-86_400_000) && it["connected"] == true
    })
    .await;
    pair.cut().await;
    pair.pump().await?.send(r#"{"flow":1}"#).await?;
    pair.site.kill(0)?;
    clock.set(0)?;
    pair.site.restart(0)?;
    pair.site.until_ready().await;
    pair.pump().await?.send(r#"{"flow":2}"#).await?;
    pair.mend().await?;
    pair.until_equal(2).await
}

#[tokio::test]
async fn imports_corrections_and_types_follow_so_that_both_ends_give_the_same_answers() -> Result<()>
{
    let pair = Pair::start("").await?;
    let kind = r#"{"readings":{"flow":{"unit":"l/s","step":"1h","maximum":5000}}}"#;
    run(&pair.site, 0, &format!("definitions put device-type pump {kind}")).await?;
    run(&pair.site, 0, r#"twins patch pump --tags {"deviceType":"pump"}"#).await?;
    pair.send(0..100).await?;
    pair.send(6_000..6_001).await?;
    pair.until_equal(100).await?;

    pair.cut().await;
    let file = pair.site.folder().join("old.csv");
    fs::write(&file, "time,flow\n2020-01-01T00:00:00Z,7\n")?;
    run(&pair.site, 0, &format!("import readings {} --device pump", file.display())).await?;
    let at = time::OffsetDateTime::from_unix_timestamp(*BEGIN + 50)?;
    let at = at.format(&time::format_description::well_known::Rfc3339)?;
    run(&pair.site, 0, &format!("readings set pump flow 1000 --at {at}")).await?;
    run(&pair.site, 0, "readings delete pump flow --since 2d --below 10").await?;
    pair.send(100..110).await?;
    pair.mend().await?;
    pair.until_equal(101).await?;

    let all = run(&pair.site, 0, "readings corrections pump").await?;
    let deletion = all.iter().find(|it| it["set"] == false).expect("it is listed");
    run(&pair.site, 0, &format!("readings undo pump {}", deletion["number"])).await?;
    pair.until_equal(111).await?;
    let until = time::OffsetDateTime::from_unix_timestamp(*BEGIN + 7_200)?;
    let until = until.format(&time::format_description::well_known::Rfc3339)?;
    let chart = |device| format!("readings {device} flow --since {at} --until {until} --every 10m");
    let here = run(&pair.site, 0, &chart("pump")).await?;
    assert!(here.len() > 1, "a step has a mean between its samples: {here:?}");
    assert_eq!(run(&pair.centre, 0, &chart("north~pump")).await?, here);

    let change = format!("definitions put device-type north~pump {kind}");
    assert!(run(&pair.centre, 0, &change).await.is_err(), "a copy is read-only");
    Ok(())
}

#[tokio::test]
async fn a_restored_centre_gets_what_it_has_lost_and_a_restored_site_goes_on() -> Result<()> {
    let mut pair = Pair::start("").await?;
    pair.send(0..10).await?;
    pair.until_equal(10).await?;
    tokio::try_join!(back_up(&pair.centre), back_up(&pair.site))?;
    pair.send(10..20).await?;
    pair.until_equal(20).await?;

    pair.centre = restored(&pair.centre).await?;
    resume(&pair.centre, 0).await?;
    pair.line = proxy(pair.centre.mqtt(0)).await?;
    pair.connect("").await?;
    pair.until_equal(20).await?;

    pair.site = restored(&pair.site).await?;
    resume(&pair.site, 0).await?;
    // The device still has what the site has lost.
    pair.send(10..30).await?;
    pair.connect("").await?;
    pair.until_equal(30).await
}

#[tokio::test]
async fn a_site_that_goes_back_twice_and_another_hub_wait_for_an_administrator() -> Result<()> {
    let mut pair = Pair::start("").await?;
    let (data, copy) = (pair.site.data(0), pair.site.folder().join("copy"));
    pair.site.stop(0)?;
    programs::run(Command::new("cp").arg("-a").arg(&data).arg(&copy)).await?;
    for round in 0..3 {
        fs::remove_dir_all(&data)?;
        programs::run(Command::new("cp").arg("-a").arg(&copy).arg(&data)).await?;
        pair.site.restart(0)?;
        pair.site.until_ready().await;
        pair.send(0..10 * (round + 1)).await?;
        if round == 2 {
            shown(&pair.site, "uplink status", "the reason", |it| {
                it["problem"].to_string().contains("twice")
            })
            .await;
            run(&pair.centre, 0, "sites accept north").await?;
            pair.mend().await?;
        }
        pair.until_equal(10 * (round.cast_unsigned() + 1)).await?;
        pair.site.kill(0)?;
    }

    pair.site = Nodes::start(1).await?;
    pair.key = pair.site.admin(0)?.create_device("pump").await?;
    pair.send(0..40).await?;
    let refused = pair.connect("").await.expect_err("it is held");
    assert!(format!("{refused:#}").contains("drover sites accept north"), "{refused:#}");
    run(&pair.centre, 0, "sites accept north").await?;
    pair.connect("").await?;
    pair.until_equal(40).await
}

#[tokio::test]
async fn what_retention_deletes_before_it_is_sent_is_a_gap_at_both_ends() -> Result<()> {
    let (layout, small) = (Layout { shards: 1, groups: 1 }, [("retention.bytes", "2MiB")]);
    let (centre, site) = tokio::try_join!(Nodes::start(1), Nodes::start_in(1, layout, &small))?;
    let pair = Pair::of(centre, site, "").await?;
    pair.cut().await;
    let (mut pump, filler) = (pair.pump().await?, "x".repeat(32 * 1024));
    for second in 0..100 {
        pump.send(&json!({ "ts": *BEGIN + second, "flow": second, "filler": filler }).to_string())
            .await?;
    }
    let admin = pair.site.admin(0)?;
    let kept = async || admin.messages_of("pump").await.map(|it| it.len() as u64).ok();
    let kept =
        until("retention", kept, |it| it.is_some_and(|it| it <= 64)).await.unwrap_or_default();
    let offline = run(&pair.site, 0, "uplink status").await?.remove(0);
    assert!(offline["gap"].as_u64() >= Some(100 - kept), "{offline}");
    pair.mend().await?;
    let listed = pair.until_listed("the gap", |it| it["gap"] != 0 && it["backlog"] == 0).await;
    let arrived = pair.centre.admin(0)?.messages_of("north~pump").await?;
    let arrived: usize =
        arrived.iter().map(|it| it.body.windows(4).filter(|it| it == b"flow").count()).sum();
    // A gap also counts the events between the messages.
    let gap = listed["gap"].as_u64().unwrap_or_default();
    assert!(
        arrived as u64 <= kept && (100..104).contains(&(gap + arrived as u64)),
        "{listed}, {arrived}"
    );
    shown(&pair.site, "uplink status", "the same gap", |it| it["gap"] == gap).await;
    Ok(())
}
