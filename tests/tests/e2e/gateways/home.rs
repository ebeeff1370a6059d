//! The built-in types of home automation, with scripts that send what the programs send.

use anyhow::Result;
use drover_tests::clients::broker::{self, Client, Publish};
use drover_tests::needs;
use drover_tests::nodes::Nodes;

#[needs("time")]
#[tokio::test]
async fn an_esphome_device_announces_only_itself() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let login = broker::create_device(&nodes, "lamp", "esphome").await?;
    let mut lamp = Client::connect(nodes.mqtt(0), &login).await?;
    for (device, code) in [("lamp", 0), ("door", 0x87)] {
        let topic = format!("homeassistant/switch/{device}/relay/config");
        assert_eq!(lamp.send(Publish::new(&topic, "{}").retained()).await?, code, "{topic}");
    }
    Ok(())
}
