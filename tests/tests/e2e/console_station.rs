//! Follows `docs/guides/pumping-station.md` in a browser. `tests/clients/console/station.js` has the person and the devices.

use anyhow::Result;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use serde_json::json;

use crate::console::{given, person};

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_builds_the_pumping_station_of_the_guide_on_an_empty_hub() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut given = given(&nodes)?;
    given["mqtt"] = json!(format!("mqtt://{}", nodes.mqtt(0)));
    let mut person = person("station", &given)?;
    while person.says("step").await? != "all" {}
    person.says("done").await.map(drop)
}
