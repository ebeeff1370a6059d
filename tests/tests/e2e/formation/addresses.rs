//! Tests the procedure for new addresses in `docs/operate/nodes.md`.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use drover_chaos::ports;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until, until_ok};

use super::{GRPC, Machine, PEER, cluster, list};

impl Machine {
    fn move_to(&mut self, host: u8) {
        let [first, second, third, _] = self.address.octets();
        self.address = Ipv4Addr::new(first, second, third, host);
    }

    async fn until_recorded(&self) {
        let own = async || {
            let status = self.status().await.ok()?;
            let mut nodes = status["nodes"].as_array()?.iter();
            let own = nodes.find(|node| node["number"] == status["answeredBy"])?;
            Some(format!("{} {}", own["peerAddress"].as_str()?, own["adminAddress"].as_str()?))
        };
        let wanted = Some(format!("{} {}", self.at(PEER), self.at(GRPC)));
        until("the node's new addresses", own, |own| *own == wanted).await;
    }
}

#[needs("time")]
#[tokio::test]
async fn all_nodes_move_without_loss_and_a_recovered_node_keeps_no_old_address() -> Result<()> {
    let (mut all, ca) = cluster().await?;
    let history = async |at: &Machine| {
        until_ok("the history", async || at.drover("messages history meter --json").await).await
    };
    let before = history(&all[0]).await;
    assert!(before.contains("21"), "{before}");
    // The first node takes the former address of the second.
    for (machine, host) in all.iter_mut().zip([2, 13, 12]) {
        machine.kill().await?;
        machine.move_to(host);
    }
    list(&mut all);
    all.iter_mut().try_for_each(Machine::start)?;
    for machine in &all {
        machine.until_recorded().await;
    }
    assert_eq!(history(&all[2]).await, before);
    for machine in &all {
        machine.serves(&ca).await?;
    }

    let status = all[2].status().await?;
    let id = status["clusterId"].as_str().context("an id")?;
    for (machine, host) in all.iter_mut().zip(21..) {
        machine.kill().await?;
        machine.move_to(host);
    }
    list(&mut all);
    let ([first, _, third], recover) = (&mut all, format!("cluster recover --accept-loss {id}"));
    first.start()?;
    first.until_logged("started").await;
    let refused = third.drover(&recover).await.expect_err("the first node has only moved");
    assert!(refused.to_string().contains("a node is alive at"), "{refused}");
    first.lose_disk().await?;
    first.start()?;
    third.drover(&recover).await?;
    third.start()?;
    third.until_recorded().await;
    first.until_recorded().await;
    third.serves(&ca).await.map(drop)
}

#[needs("time")]
#[tokio::test]
async fn two_nodes_that_were_set_up_by_hand_move_and_the_third_needs_no_restart() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    Device::connect(nodes.mqtt(0), "pump", &key).await?.send("before").await?;
    nodes.kill(0)?;
    nodes.kill(1)?;
    let new: Vec<_> = ports::several(2)?.iter().map(ToString::to_string).collect();
    for (index, address) in new.iter().enumerate() {
        nodes.set(index, "listen.peer", address);
        nodes.set(index, "node.peer_address", address);
        nodes.set(index, "cluster.seeds", &format!("{new:?}"));
        nodes.restart(index)?;
    }
    for index in 0..3 {
        let status = async || nodes.drover(index, &["cluster", "status", "--json"]).await;
        let has_all = |said: &String| new.iter().all(|address| said.contains(address));
        until("the new addresses", status, |said| said.as_ref().is_ok_and(has_all)).await?;
    }
    // The quorum now needs the node whose settings have only old addresses.
    nodes.kill(0)?;
    let admin = nodes.admin(1)?;
    assert_eq!(until_ok("a quorum", async || admin.messages_of("pump").await).await.len(), 1);
    Ok(())
}
