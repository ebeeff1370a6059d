//! Tests drawings, maps and the pages for routes and SQL. `tests/clients/console/maps.js` and `data.js` have the people.

use anyhow::Result;
use drover_proto::admin::{BulkCreateDevicesRequest, CreateDeviceRequest};
use drover_tests::clients::Device;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use serde_json::json;

use crate::console::{given, person};

/// More than one page of positions, and than the Overview reads before it lets the hub count.
const MASTS: u32 = 600;

async fn connected(nodes: &Nodes, id: &str) -> Result<Device> {
    Device::connect(nodes.mqtt(0), id, &nodes.admin(0)?.create_device(id).await?).await
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn drawings_and_maps_show_live_values_and_load_only_from_the_tile_server() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let masts = (0..MASTS).map(|number| {
        let place = [7.0 + f64::from(number % 30) / 10.0, 46.0 + f64::from(number / 30) / 10.0];
        let site = ["north", "south"][number as usize % 2];
        let tags = json!({ "site": site, "location": { "type": "Point", "coordinates": place } });
        CreateDeviceRequest {
            id: format!("mast-{number}"),
            tags: tags.to_string(),
            ..Default::default()
        }
    });
    for devices in masts.collect::<Vec<_>>().chunks(100) {
        let request = BulkCreateDevicesRequest { devices: devices.to_vec() };
        nodes.admin(0)?.devices.clone().bulk_create_devices(request).await?;
    }
    let mut buoy = connected(&nodes, "buoy").await?;
    buoy.subscribe_twin().await?;
    assert_eq!(buoy.report(r#"{"latlng":"47.31,8.57"}"#).await?, 204);
    drop(buoy);
    let mut truck = connected(&nodes, "truck").await?;
    let now_s = drover_base::clock::unix_ms() / 1_000;
    for (age_s, latitude) in [(300, 47.35), (200, 47.37), (100, 147.0)] {
        let sample = json!({ "ts": now_s - age_s, "lat": latitude, "lon": 8.5, "load": 21.5 });
        truck.send(&sample.to_string()).await?;
    }
    let mut given = given(&nodes)?;
    given["between"] = json!((now_s - 250) * 1_000);
    let mut person = person("maps", &given)?;
    for step in ["counted", "uploaded", "placed", "shown"] {
        person.says(step).await?;
    }
    truck.send(r#"{"lat":47.39,"lon":8.55,"load":22.5}"#).await?;
    for step in ["moved", "inspected", "contained", "done"] {
        person.says(step).await?;
    }
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_repairs_a_route_and_asks_in_sql() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = connected(&nodes, "pump").await?;
    let mut person = person("data", &given(&nodes)?)?;
    person.says("created").await?;
    for body in [r#"{"flow":1.5}"#, r#"{"flow":2,"note":"=poison"}"#, r#"{"flow":3}"#] {
        pump.send(body).await?;
    }
    for step in ["failing", "rejected", "replayed", "asked", "done"] {
        person.says(step).await?;
    }
    Ok(())
}
