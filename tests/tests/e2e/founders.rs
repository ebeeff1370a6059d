//! Tests small clusters: a founder that lost its data, growth from one node to three, and zones of founders.

use std::fs;

use anyhow::{Context, Result, ensure};
use drover_tests::clients::{Admin, Device};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until, until_ok};

/// The numbers and zones of all members. Fails until each shard has `copies` replicas and no move is running.
async fn settled(admin: &Admin, copies: usize) -> Result<Vec<(u32, String)>> {
    let status = admin.status().await?;
    ensure!(status.moves.is_empty(), "{:?}", status.moves);
    let of_shards = status.shards.iter().filter(|shard| shard.shard.is_some());
    let counts: Vec<usize> = of_shards.map(|shard| shard.replicas.len()).collect();
    ensure!(counts.iter().all(|count| *count == copies), "{counts:?} copies");
    let members = status.nodes.into_iter().filter_map(|node| node.member);
    Ok(members.map(|member| (member.number, member.zone)).collect())
}

#[needs("time")]
#[tokio::test]
async fn a_node_whose_folder_was_emptied_ends_and_takes_its_place_again_by_a_token() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("meter").await?;
    Device::connect(nodes.mqtt(0), "meter", &key).await?.send("kept").await?;

    nodes.kill(1)?;
    fs::remove_dir_all(nodes.data(1))?;
    nodes.restart(1)?;
    assert_eq!(nodes.wait_for_end(1)?, Some(13));
    let said = nodes.log(1);
    assert!(said.contains("drover cluster join-token"), "{said}");

    let token = nodes.drover(0, &["cluster", "join-token"]).await?;
    // What the node has stored during its failed start does not matter.
    nodes.join_again(1, token.trim())?;
    until(
        "the new member with three copies of everything, and the former one gone",
        async || settled(&admin, 3).await,
        |members| {
            let numbers = members.iter().flatten().map(|(number, _)| *number);
            numbers.eq([1, 3, 4])
        },
    )
    .await?;
    let stored = nodes.admin(1)?.all_messages().await?;
    assert!(stored.iter().any(|message| message.body == b"kept"), "{stored:?}");
    Ok(())
}

#[tokio::test]
async fn one_node_grows_to_three_copies_of_everything() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    let said = nodes.drover(0, &["cluster", "status"]).await?;
    assert!(
        said.contains("32 shards with fewer than 3 copies, 1 at least: join 2 more nodes"),
        "{said}"
    );
    for _ in 0..2 {
        let token = nodes.drover(0, &["cluster", "join-token"]).await?;
        nodes.join(token.trim())?;
    }
    let admin = nodes.admin(0)?;
    until_ok("three copies of everything", async || settled(&admin, 3).await).await;
    until_ok("three voters of the meta group", async || {
        let status = admin.status().await?;
        let meta =
            status.shards.iter().find(|shard| shard.shard.is_none()).context("a meta group")?;
        ensure!(meta.replicas.len() == 3, "{:?}", meta.replicas);
        anyhow::Ok(())
    })
    .await;
    let said = nodes.drover(0, &["cluster", "status"]).await?;
    assert!(!said.contains("fewer"), "{said}");

    // There is no fourth node to take the replicas of the third.
    let refused = nodes.drover(0, &["cluster", "drain", "3", "--wait"]).await;
    let why = refused.expect_err("it cannot end").to_string();
    assert!(why.contains("2 other nodes cannot hold 3 copies"), "{why}");
    nodes.drover(0, &["cluster", "undrain", "3"]).await?;
    nodes.drover(0, &["cluster", "drain", "3", "--keep-replicas", "--wait"]).await?;
    nodes.drover(0, &["cluster", "undrain", "3"]).await?;

    nodes.kill(0)?;
    let dead = &nodes.endpoint_arguments(0)[1];
    let said = nodes.drover(1, &["cluster", "status", "--endpoint", dead]).await?;
    assert!(said.contains("NO"), "node 2 is asked, and does not reach node 1: {said}");
    Ok(())
}

#[tokio::test]
async fn the_zone_of_a_founder_counts_wherever_it_is_written() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    nodes.stop(0)?;
    nodes.set(0, "node.zone", "west");
    nodes.restart(0)?;
    nodes.until_ready().await;
    let admin = nodes.admin(0)?;
    until(
        "the cluster to know the zone",
        async || settled(&admin, 1).await,
        |seen| seen.as_ref().is_ok_and(|members| *members == [(1, "west".to_owned())]),
    )
    .await?;
    Ok(())
}
