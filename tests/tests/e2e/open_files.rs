//! Tests a node with a low limit on open files: it accepts as many devices as fit and keeps serving everyone else.

use anyhow::Result;
use drover_chaos::process;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until_ok};
use tokio::net::TcpStream;

/// The node's limit on open files: enough for its store and some dozens of devices.
const FILES: u32 = 868;
/// Silent connections, more than the limit allows.
const STRANGERS: usize = 900;
/// This process needs files for the other ends of the connections.
const OWN_FILES: u32 = 524_288;

#[needs("time")]
#[tokio::test]
async fn whoever_finds_no_file_left_is_turned_away_and_everybody_else_is_served() -> Result<()> {
    process::raise_file_limit(OWN_FILES).await?;
    let nodes = Nodes::start_with_few_files(FILES).await?;
    assert!(nodes.log(0).contains("limit of open files is too low"), "{}", nodes.log(0));
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;

    let mut strangers = Vec::new();
    for _ in 0..STRANGERS {
        strangers.push(TcpStream::connect(nodes.mqtt(0)).await?);
    }
    pump.send("who is connected is served").await?;
    let meter_key = nodes.admin(0)?.create_device("meter").await?;
    nodes.get(0, "/readyz").await?;
    assert!(!nodes.log(0).contains("could not be accepted"), "{}", nodes.log(0));

    drop(strangers);
    let address = nodes.mqtt(0);
    until_ok("a permit to be free again", async || {
        Device::connect(address, "meter", &meter_key).await?.send("there is room").await
    })
    .await;
    Ok(())
}
