//! Measures firmware updates: downloads beside nginx, and the memory that a large campaign and a large image need.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::{GetCampaignRequest, QueryDevicesRequest, StartCampaignRequest};
use rand::RngCore as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{DEVICES, RESTART_TIMEOUT, SETTLE, SHARDS, start};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::{Kind, downloads, open};
use crate::mqtt::codec;
use crate::nodes::backend::Backend;
use crate::nodes::{NodeSetup, Nodes, firmware};
use crate::peers::{nginx, until_ok};

const MB: usize = 1_000_000;
const CAMPAIGN: &str = "bench";
const URL: &str = "https://localhost";
const VERSION: &str = "2.0";
const CAMPAIGN_TIMEOUT: Duration = Duration::from_mins(10);
const MEMORY_EVERY: Duration = Duration::from_millis(50);

pub(super) const RATE: &str = "MB a second, no limit";
pub(super) const QUIET: &str = "p99 ms of telemetry, no downloads";
/// For nginx, this is the hub's telemetry while nginx serves: the part that the shared machine causes.
pub(super) const BESIDE: &str = "p99 ms of telemetry beside downloads, no limit";
pub(super) const BESIDE_LIMITED: &str = "p99 ms of telemetry beside downloads, default limit";
pub(super) const WAITING: &str = "bytes a waiting device";
pub(super) const GROWN: &str = "MB more at the peak, the largest of the nodes";

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Downloads) {
        let result = small_images(sitting).await;
        sitting.note("downloads", result);
    }
    if sitting.options.wants(Row::Campaign) {
        let result = waiting(sitting).await;
        sitting.note("a large campaign", result);
    }
    if sitting.options.wants(Row::Image) {
        let result = large_image(sitting).await;
        sitting.note("a large image", result);
    }
}

async fn small_images(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = without_download_limit().await?;
    let (count, image) = (sitting.options.scaled(10_000), random_image(MB));
    nodes.admin().create_devices(&fleet, 0..count).await?;
    let ours = offer(&nodes, &image, count).await?;
    let nginx = nginx::start(nodes.count(), nodes.folder(), &image).await?;
    let (addresses, paths) = (nginx.addresses.clone(), vec![nginx::PATH.to_owned(); count]);
    let theirs = downloads::Plan { addresses, paths, ..ours.clone() };
    let load = open::Plan::new(Kind::Telemetry, count.min(20), 1_000, sitting.options.duration());
    let p99 = async || {
        let report = open::run(&fleet, &load).await?;
        ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
        Ok(report.p99_ms)
    };
    sleep(SETTLE).await;
    let mut quiet = Vec::new();
    let mut systems =
        [(System::Drover3, &ours, vec![], vec![]), (System::Nginx, &theirs, vec![], vec![])];
    for _ in 0..sitting.options.repeats() {
        quiet.push(p99().await?);
        for (_, plan, rates, latencies) in &mut systems {
            let (rate, latency) = downloads::run((*plan).clone(), p99()).await?;
            rates.push(rate / MB as f64);
            latencies.push(latency?);
        }
    }
    sitting.add(Row::Downloads, System::Drover3, QUIET, quiet);
    for (system, _, rates, latencies) in systems {
        sitting.add(Row::Downloads, system, RATE, rates);
        sitting.add(Row::Downloads, system, BESIDE, latencies);
    }

    restart(&mut nodes).await?;
    let (rate, latency) = downloads::run(downloads::Plan { least: 1, ..ours }, p99()).await?;
    let limited = "MB a second, default limit";
    sitting.add(Row::Downloads, System::Drover3, limited, vec![rate / MB as f64]);
    sitting.add(Row::Downloads, System::Drover3, BESIDE_LIMITED, vec![latency?]);
    nodes.check_alive()
}

/// One node, so that the same process runs the campaign and reads the devices. It restarts before each measurement, which frees
/// the store's write buffers. Both times it has read all twins, so the store's cache is equally warm.
async fn waiting(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(1, SHARDS).await?;
    let count = sitting.options.scaled(100_000);
    nodes.admin().create_devices(&fleet, 0..count).await?;
    upload(&nodes, &random_image(1)).await?;
    restart(&mut nodes).await?;
    offered(&nodes, "deviceId").await?;
    // As long as the soak time below. The allocator needs that to return what the start has used.
    sleep(SETTLE * 3).await;
    let before = nodes.usage()?.rss_bytes;

    let begun = Instant::now();
    start_campaign(&nodes, json!({ "phases": [1, "100%"], "soak": "15s", "approval": true }))
        .await?;
    until_campaign(&nodes, |state| state["counts"]["phases"][0]["open"] == 1).await?;
    let took = begun.elapsed().as_secs_f64();
    sitting.add(Row::Campaign, System::Drover1, "s until the first offer", vec![took]);
    restart(&mut nodes).await?;
    // With one updated device, the gate observes the others until the phase has passed.
    let first = offered(&nodes, "deviceId").await?.pop().context("no device has an offer")?;
    let mut link = nodes.fleet(&first).connect(0).await?;
    let report = json!({ "firmware": { "state": "running", "version": VERSION } }).to_string();
    let topic = "$iothub/twin/PATCH/properties/reported/?$rid=1";
    codec::put_publish(&mut link.out, topic, None, report.as_bytes());
    link.flush().await?;
    until_campaign(&nodes, |state| state["status"] == "awaiting-approval").await?;
    let grown = nodes.usage()?.rss_bytes as f64 - before as f64;
    sitting.add(Row::Campaign, System::Drover1, WAITING, vec![grown / count as f64]);
    nodes.check_alive()
}

/// The image is uploaded at one node, and downloaded from each.
async fn large_image(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = without_download_limit().await?;
    let image = random_image(sitting.options.scaled(2_000) * MB);
    nodes.admin().create_devices(&fleet, 0..nodes.count()).await?;
    sleep(SETTLE).await;
    let memory = || -> anyhow::Result<Vec<u64>> {
        (0..nodes.count()).map(|node| Ok(nodes.usage_of(node)?.rss_bytes)).collect()
    };
    let (before, begun, mut grown) = (memory()?, Instant::now(), 0);
    let watch = async {
        loop {
            let each = memory()?.into_iter().zip(&before);
            grown = each.map(|(now, before)| now.saturating_sub(*before)).fold(grown, u64::max);
            sleep(MEMORY_EVERY).await;
        }
    };
    let work = async {
        let plan = offer(&nodes, &image, nodes.count()).await?;
        let took = begun.elapsed().as_secs_f64();
        downloads::run(plan, async {}).await.map(|(rate, ())| (took, rate))
    };
    let (took, rate) = tokio::select! { done = work => done, failed = watch => failed }?;
    sitting.add(Row::Image, System::Drover3, GROWN, vec![grown as f64 / MB as f64]);
    sitting.add(Row::Image, System::Drover3, "s from the upload to the offers", vec![took]);
    sitting.add(Row::Image, System::Drover3, RATE, vec![rate / MB as f64]);
    nodes.check_alive()
}

/// The default limit protects a gigabit link, and loopback has none.
async fn without_download_limit() -> anyhow::Result<(Nodes, Fleet)> {
    let environment = vec![("DROVER_DOWNLOADS__BYTES_PER_SECOND".to_owned(), "0".to_owned())];
    let setups = vec![NodeSetup { environment, ..NodeSetup::default() }; 3];
    let nodes = Nodes::start_at(setups, SHARDS).await?;
    let fleet = nodes.fleet(DEVICES);
    Ok((nodes, fleet))
}

/// With the default settings.
async fn restart(nodes: &mut Nodes) -> anyhow::Result<()> {
    for node in 0..nodes.count() {
        nodes.kill(node).await?;
    }
    (0..nodes.count()).try_for_each(|node| nodes.restart_with(node, Vec::new()))?;
    nodes.until_led(RESTART_TIMEOUT).await?;
    sleep(SETTLE).await;
    Ok(())
}

fn random_image(bytes: usize) -> Vec<u8> {
    let mut image = vec![0; bytes];
    rand::rng().fill_bytes(&mut image);
    image
}

fn backend(nodes: &Nodes) -> Backend {
    nodes.admin().backends().remove(0)
}

async fn upload(nodes: &Nodes, image: &[u8]) -> anyhow::Result<()> {
    let request = firmware::describe("pump", VERSION, "pump.bin", image);
    firmware::upload(backend(nodes).images, request, image).await?;
    Ok(())
}

/// Uploads an image and offers it to all `count` devices. Returns their downloads.
async fn offer(nodes: &Nodes, image: &[u8], count: usize) -> anyhow::Result<downloads::Plan> {
    upload(nodes, image).await?;
    start_campaign(nodes, json!({ "phases": ["100%"] })).await?;
    until_campaign(nodes, |state| state["counts"]["phases"][0]["open"] == count).await?;
    let urls = offered(nodes, "properties.desired.firmware.url").await?;
    ensure!(urls.len() == count, "{} offers for {count} devices", urls.len());
    Ok(downloads::Plan {
        addresses: nodes.fleet_https(DEVICES)?.addresses,
        tls: nodes.tls()?,
        paths: urls.iter().map(|url| url.trim_start_matches(URL).to_owned()).collect(),
        bytes: image.len() as u64,
        least: count,
    })
}

async fn start_campaign(nodes: &Nodes, mut plan: Value) -> anyhow::Result<()> {
    for (key, value) in [("firmware", &*format!("pump:{VERSION}")), ("devices", "*"), ("url", URL)]
    {
        plan[key] = value.into();
    }
    let request = StartCampaignRequest { name: CAMPAIGN.to_owned(), document: plan.to_string() };
    backend(nodes).campaigns.start_campaign(request).await?;
    Ok(())
}

async fn until_campaign(nodes: &Nodes, is_met: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    until_ok("the campaign advances", CAMPAIGN_TIMEOUT, async || {
        let request = GetCampaignRequest { name: CAMPAIGN.to_owned() };
        let campaign = backend(nodes).campaigns.get_campaign(request).await?.into_inner();
        let document = campaign.definition.unwrap_or_default().document;
        ensure!(is_met(&serde_json::from_str::<Value>(&document)?["state"]), campaign.summary);
        Ok(())
    })
    .await
}

/// A text of each device that has an offer.
async fn offered(nodes: &Nodes, name: &str) -> anyhow::Result<Vec<String>> {
    let query = format!("SELECT {name} AS v FROM devices WHERE firmware.state = 'offered'");
    let mut request = QueryDevicesRequest { query, page_size: 1000, ..Default::default() };
    let mut texts = Vec::new();
    loop {
        let page = backend(nodes).queries.query_devices(request.clone()).await?.into_inner();
        for row in page.rows {
            texts.extend(serde_json::from_str::<Value>(&row)?["v"].as_str().map(str::to_owned));
        }
        if page.next_page_token.is_empty() {
            return Ok(texts);
        }
        request.page_token = page.next_page_token;
    }
}
