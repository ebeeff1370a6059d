//! Follows `docs/guides/modbus.md` in a browser, with the guide's own pump and map. `tests/clients/console/modbus.js` has the person.

use anyhow::Result;
use drover_chaos::ports;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use serde_json::json;

use crate::console::{given, person};

#[needs("chromium", "npm", "python:pymodbus")]
#[tokio::test]
async fn a_person_connects_the_modbus_pump_of_the_guide_to_an_empty_hub() -> Result<()> {
    let address = ports::free()?;
    let mut script = programs::python("../../docs/guides/modbus/pump.py");
    let mut pump = Running::start(script.arg(address.port().to_string()))?;
    let nodes = Nodes::start(1).await?;
    pump.says("The pump listens").await?;
    let mut given = given(&nodes)?;
    given["address"] = json!(address.to_string());
    let mut person = person("modbus", &given)?;
    while person.says("step").await? != "stop the pump" {}
    drop(pump);
    person.says("done").await.map(drop)
}
