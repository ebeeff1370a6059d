//! Tests the console in a real browser, against real nodes and devices. `tests/clients/console.js` has the people; this file has the
//! devices, and what they must see.
//!
//! Pictures of all pages are in the folder `console` of the build folder.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use drover_proto::admin::{BulkCreateDevicesRequest, CreateDeviceRequest, UpdateTwinRequest};
use drover_tests::balancer::Balancer;
use drover_tests::certificates::Authority;
use drover_tests::clients::{Device, HOST};
use drover_tests::https::Https;
use drover_tests::needs;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, Running};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

const READING: &str = r#"{"temperature":21.5,"unit":"C"}"#;

/// What a person needs to sign in at a node.
pub(crate) fn given(nodes: &Nodes) -> Result<Value> {
    let url = format!("https://{HOST}:{}", nodes.https(0).port());
    let admin = nodes.admin_key()?;
    let (policy, key) = admin.split_once(' ').context("a name and a key")?;
    Ok(
        json!({ "url": url, "policy": policy, "key": key, "shots": shots()?, "program": program()?, "hub": nodes.cli_arguments(0)? }),
    )
}

/// The key of the policy `serviceRead`.
pub(crate) async fn reader_key(nodes: &Nodes) -> Result<Value> {
    let policies = nodes.drover(0, &["policies", "list", "--json"]).await?;
    let mut policies = policies.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let reader = policies.find(|policy| policy["name"] == "serviceRead");
    Ok(reader.context("a new hub has it")?["primaryKey"].clone())
}

fn shots() -> Result<PathBuf> {
    let built = program()?;
    let folder = built.ancestors().nth(2).context("the program is in a build folder")?;
    let folder = folder.join("console");
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

pub(crate) fn person(scenario: &str, given: &Value) -> Result<Running> {
    Running::start(programs::node("console.js").arg(scenario).arg(given.to_string()))
}

/// Rebuilds node 1's stopped replica of this shard in the console.
pub(crate) async fn rebuild(nodes: &Nodes, shard: u32) -> Result<()> {
    let mut given = given(nodes)?;
    given["shard"] = json!(shard);
    person("rebuilds", &given)?.says("done").await.map(drop)
}

/// Waits while a person looks at one page after the other.
async fn looks_at_all(person: &mut Running) -> Result<()> {
    while person.says("seen").await? != "all" {}
    Ok(())
}

/// A connected device that has sent a reading.
pub(crate) async fn pump(nodes: &Nodes) -> Result<Device> {
    let key = nodes.admin(0)?.create_device("pump-1").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump-1", &key).await?;
    pump.send(READING).await?;
    Ok(pump)
}

/// Raises a critical alarm above 20 degrees, until it is below 18.
pub(crate) async fn put_rule(nodes: &Nodes) -> Result<()> {
    let conditions = ["--when", "temperature > 20", "--until", "temperature < 18", "--enable"];
    let texts = ["--text", "The pump is too warm", "--advice", "Open the valve."];
    let put = ["rules", "put", "too-warm", "--alarm", "critical"];
    nodes.drover(0, &[&put[..], &conditions, &texts].concat()).await.map(drop)
}

/// Sends this reading until there is an alarm: a new rule begins within moments.
pub(crate) async fn raise(nodes: &Nodes, device: &mut Device, reading: &str) -> Result<()> {
    while nodes.drover(0, &["alarms", "list", "--json"]).await?.is_empty() {
        device.send(reading).await?;
    }
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn every_page_of_the_console_is_accessible_in_light_and_dark() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    raise(&nodes, &mut pump, READING).await?;
    nodes.admin(0)?.send_command("pump-1", "restart").await?;
    let mut person = person("pages", &given(&nodes)?)?;
    looks_at_all(&mut person).await?;
    person.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn what_a_person_does_in_the_console_reaches_the_device_and_comes_back() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    pump.subscribe_twin().await?;
    pump.subscribe_commands(1).await?;
    pump.subscribe_methods().await?;
    let mut person = person("acts", &given(&nodes)?)?;
    person.says("shown").await?;
    pump.send(r#"{"temperature":22.5,"unit":"C"}"#).await?;

    let command = pump.command().await?;
    assert_eq!(command.text(), r#"{"command":"restart"}"#);
    pump.complete(&command).await?;
    person.says("completed").await?;

    let (method, rid, _) = pump.call().await?;
    assert_eq!(method, "self-test");
    pump.answer(&rid, 200, r#"{"passed":true}"#).await?;
    person.says("answered").await?;

    let (_, desired) = pump.desired().await?;
    assert_eq!(desired["rate"], 5);
    assert_eq!(pump.report(r#"{"rate":1}"#).await?, 204);
    person.says("not taken").await?;
    assert_eq!(pump.report(r#"{"rate":5}"#).await?, 204);
    person.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn an_alarm_comes_to_the_console_and_ends_at_the_device_or_by_hand() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    let mut person = person("alarms", &given(&nodes)?)?;
    person.says("open").await?;
    raise(&nodes, &mut pump, READING).await?;
    person.says("handled").await?;
    let listed: Value =
        serde_json::from_str(&nodes.drover(0, &["alarms", "list", "--json"]).await?)?;
    assert_eq!(
        (&listed["assignee"], &listed["comments"][0]["by"]),
        (&json!("ann"), &json!("iothubowner (bob)"))
    );
    pump.send(r#"{"temperature":17,"unit":"C"}"#).await?;
    person.says("over").await?;
    pump.send(READING).await?;
    person.says("done").await?;
    assert_eq!(nodes.drover(0, &["alarms", "list", "--json"]).await?, "");
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_rule_made_in_the_console_commands_the_device_until_commands_are_stopped() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    let mut person = person("rules", &given(&nodes)?)?;
    person.says("on").await?;
    raise(&nodes, &mut pump, READING).await?;
    // The command has waited in the mailbox. While the pump sends, it would overhear it.
    pump.subscribe_commands(1).await?;
    let command = pump.command().await?;
    assert_eq!(command.text(), r#"{"valve":"open"}"#);
    pump.complete(&command).await?;
    person.says("stopped").await?;
    pump.send(r#"{"temperature":17,"unit":"C"}"#).await?;
    pump.send(READING).await?;
    person.says("done").await?;
    let mailbox = nodes.admin(0)?.mailbox("pump-1").await?;
    assert!(mailbox.len() <= 1, "the second alarm sends no command: {mailbox:?}");
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn the_console_shows_samples_at_their_own_times_with_the_labels_of_their_type() -> Result<()>
{
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump-1").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump-1", &key).await?;
    put_rule(&nodes).await?;
    let now_s = drover_base::clock::unix_s();
    let sample = |age_s: u64, temperature: f64| json!({ "ts": now_s - age_s, "temperature": temperature, "Tank Level": "42.0" });
    raise(&nodes, &mut pump, &sample(600, 21.5).to_string()).await?;
    let mut person = person("times", &given(&nodes)?)?;
    person.says("shown").await?;
    pump.send(&sample(590, 22.5).to_string()).await?;
    person.says("followed").await?;
    pump.send(&json!([sample(3_000, 5.0), sample(2_400, 6.0)]).to_string()).await?;
    for step in ["backlog", "import", "pages", "back-test"] {
        person.says(step).await?;
    }
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_common_cause_is_one_row_that_names_its_devices_and_is_deescalated() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    crate::alarms::silent_site(&nodes, 3, "1h --escalate 1s=critical").await?;
    person("site", &given(&nodes)?)?.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn devices_are_found_by_name_by_condition_and_by_keyboard() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let devices = (1..=30).map(|number| CreateDeviceRequest {
        id: format!("pump-{number}"),
        tags: json!({ "area": if number % 3 == 0 { "Dock" } else { "Tank farm" } }).to_string(),
        ..CreateDeviceRequest::default()
    });
    let request = BulkCreateDevicesRequest { devices: devices.collect() };
    nodes.admin(0)?.devices.clone().bulk_create_devices(request).await?;
    person("finds", &given(&nodes)?)?.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_runs_jobs_and_configurations() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let _pump = pump(&nodes).await?;
    person("jobs", &given(&nodes)?)?.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_saves_a_search_and_drains_a_node() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let _pump = pump(&nodes).await?;
    person("drains", &given(&nodes)?)?.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn two_people_who_edit_one_twin_lose_nothing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let _pump = pump(&nodes).await?;
    nodes.admin(0)?.patch_desired("pump-1", &json!({ "rate": 1 })).await?;
    person("twins", &given(&nodes)?)?.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_page_goes_on_at_another_node_after_its_own_was_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let key = nodes.admin(0)?.create_device("pump-1").await?;
    let mut pump = Device::connect(nodes.mqtt(1), "pump-1", &key).await?;
    pump.send(r#"{"temperature":1,"unit":"C"}"#).await?;
    let balancer = Balancer::start(nodes.https(0)).await?;
    let mut given = given(&nodes)?;
    given["url"] = json!(format!("https://{HOST}:{}", balancer.port()));
    let mut person = person("failover", &given)?;
    person.says("shown").await?;
    balancer.set_target(Some(nodes.https(1)));
    nodes.kill(0)?;
    drover_tests::until_ok("the device to be heard", async || {
        // Its shard may have been led by the killed node.
        let mut pump = Device::connect(nodes.mqtt(1), "pump-1", &key).await?;
        pump.send(r#"{"temperature":2,"unit":"C"}"#).await
    })
    .await;
    person.says("gone on").await?;
    looks_at_all(&mut person).await?;
    person.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_policy_that_may_only_read_sees_the_console_and_changes_nothing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    raise(&nodes, &mut pump, READING).await?;
    let mut given = given(&nodes)?;
    given["policy"] = json!("serviceRead");
    given["key"] = reader_key(&nodes).await?;
    person("reads", &given)?.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn markup_and_very_long_texts_of_a_device_are_shown_as_text() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let markup = "<img src=x onerror='window.hacked=1'><script>window.hacked=2</script>";
    let long = markup.repeat(10_000 / markup.len() + 1);
    // An id cannot have angle brackets. These are the strangest characters that a topic can have, too, and the full length.
    let id = format!("'(hacked=3)'$1=;@!*,:{:x<106}", "");
    let key = admin.create_device(&id).await?;
    let twin = UpdateTwinRequest {
        device_id: id.clone(),
        tags: json!({ "name": markup, "<b>area</b>": "<i>here</i>" }).to_string(),
        desired: json!({ "<b>rate</b>": markup, "a": &long[..4_000], "b": &long[..4_000] })
            .to_string(),
        ..UpdateTwinRequest::default()
    };
    admin.twins.clone().patch_twin(twin).await?;
    let mut device = Device::connect(nodes.mqtt(0), &id, &key).await?;
    let body = json!({ "<b>heat</b>": 1, "text": long, "unit": markup });
    let rule = json!({ "when": "text != 'none'", "text": &long[..500], "advice": markup, "command": markup });
    let put = ["definitions", "put", "rule", "hostile", &rule.to_string()];
    nodes.drover(0, &put).await?;
    raise(&nodes, &mut device, &body.to_string()).await?;
    let mut given = given(&nodes)?;
    given["device"] = json!(id);
    let mut person = person("hostile", &given)?;
    looks_at_all(&mut person).await?;
    person.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn extreme_numbers_and_any_json_value_can_be_shown() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    raise(&nodes, &mut pump, READING).await?;
    // One reading for each pair of these numbers: the first message has one, the second the other.
    let numbers = [0.3, 0.1 + 0.2, 5e-324, 1e-200, f64::MAX, f64::MIN];
    let pairs = (0..numbers.len()).flat_map(|one| (0..=one).map(move |other| [other, one]));
    let name = |[one, other]: [usize; 2]| format!("r{one}{other}");
    for message in 0..2 {
        let body: Value = pairs.clone().map(|pair| (name(pair), numbers[pair[message]])).collect();
        pump.send(&body.to_string()).await?;
    }
    let odd = json!({ "toString": 1 });
    let reported = json!({ "firmware": odd, "constructor": [odd], "__proto__": odd });
    pump.subscribe_twin().await?;
    assert_eq!(pump.report(&reported.to_string()).await?, 204);
    let tags = json!({ "area": odd }).to_string();
    nodes.drover(0, &["twins", "patch", "pump-1", "--tags", &tags]).await?;
    // With these devices, the console groups the fleet by its area.
    let devices =
        ["Dock", "Dock", "Yard"].iter().zip(2..).map(|(area, number)| CreateDeviceRequest {
            id: format!("pump-{number}"),
            tags: json!({ "area": area }).to_string(),
            ..CreateDeviceRequest::default()
        });
    let request = BulkCreateDevicesRequest { devices: devices.collect() };
    nodes.admin(0)?.devices.clone().bulk_create_devices(request).await?;
    let mut given = given(&nodes)?;
    given["readings"] = pairs.map(name).collect();
    let mut person = person("values", &given)?;
    looks_at_all(&mut person).await?;
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_link_to_the_console_signs_in_once() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut given = given(&nodes)?;
    let link = nodes.drover(0, &["console"]).await?;
    given["link"] = json!(link.trim());
    person("session", &given)?.says("done").await?;
    Ok(())
}

#[needs("chromium", "mosquitto_pub", "npm")]
#[tokio::test]
async fn the_console_of_an_empty_hub_adds_a_device_and_shows_its_line() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut person = person("first", &given(&nodes)?)?;
    let line = person.says_json("paste").await?;
    let line =
        line.as_str().context("a text")?.replace("ca.pem", &nodes.ca().display().to_string());
    programs::run(Command::new("bash").args(["-c", &line])).await?;
    person.says("done").await?;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn every_page_answers_in_an_empty_hub_and_when_its_calls_fail() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut person = person("states", &given(&nodes)?)?;
    looks_at_all(&mut person).await?;
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn the_console_shows_the_past_compares_it_and_restores_a_twin() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    raise(&nodes, &mut pump, READING).await?;
    let mut person = person("past", &given(&nodes)?)?;
    person.says("changed").await?;
    pump.subscribe_twin().await?;
    pump.send(r#"{"temperature":17,"unit":"C"}"#).await?;
    person.says("listed").await?;
    person.says("restored").await?;
    assert_eq!(pump.desired().await?.1["rate"], 1);
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_dashboard_is_put_together_follows_its_devices_and_loses_no_change() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    let mut person = person("dashboards", &given(&nodes)?)?;
    person.says("shown").await?;
    pump.send(r#"{"temperature":22.5,"unit":"C"}"#).await?;
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_group_is_enrolled_in_the_console_and_shows_its_devices() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut person = person("enrollments", &given(&nodes)?)?;
    person.says("registered").await?;
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn any_device_is_added_in_the_console_and_its_type_is_tried_and_changed() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut person = person("anyDevice", &given(&nodes)?)?;
    for step in ["signed in", "arrived", "heard", "broker", "tried", "saved", "done"] {
        person.says(step).await?;
    }
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn the_console_traces_a_message_and_says_why_none_comes() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    raise(&nodes, &mut pump, READING).await?;
    let key = nodes.admin(0)?.create_device("pump-2").await?;
    assert!(Device::connect(nodes.mqtt(0), "stranger", &key).await.is_err());
    person("traces", &given(&nodes)?)?.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn devices_keys_and_policies_are_managed_in_the_console() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = pump(&nodes).await?;
    pump.subscribe_commands(1).await?;
    let mut person = person("manages", &given(&nodes)?)?;
    person.says("sent").await?;
    let command = pump.command().await?;
    assert_eq!(command.text(), "flush");
    pump.complete(&command).await?;
    let key = person.says("key").await?;
    pump.until_closed().await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump-1", &key).await?;
    person.says("disabled").await?;
    pump.until_closed().await?;
    person.says("enabled").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump-1", &key).await?;
    person.says("ended").await?;
    pump.until_closed().await?;
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_console_loads_little_keeps_one_stream_and_asks_nothing_at_rest() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let _pump = pump(&nodes).await?;
    let mut person = person("rests", &given(&nodes)?)?;
    looks_at_all(&mut person).await?;
    person.says("done").await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_client_certificate_signs_in_to_the_console() -> Result<()> {
    let (folder, authority) = (TempDir::new()?, Authority::new("clients")?);
    let ca = folder.path().join("clients.pem");
    fs::write(&ca, &authority.certificate)?;
    let nodes = Nodes::start_with(1, &[("tls.client_ca", &ca.to_string_lossy())]).await?;
    let mut given = given(&nodes)?;
    given["files"] = json!(authority.sign("serviceRead")?.write(folder.path(), "reader")?);
    person("certificate", &given)?.says("done").await.map(drop)
}

#[tokio::test]
async fn a_node_serves_the_console_with_its_script() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut browser = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let page = String::from_utf8(browser.ask("GET /", &["Accept: text/html"], b"").await?.body)?;
    let path = page.split("src=\"").nth(1).and_then(|rest| rest.split('"').next());
    let script = browser.ask(&format!("GET {}", path.context("a script")?), &[], b"").await?;
    assert_eq!(script.status, 200);
    assert_eq!(script.header("content-type"), Some("text/javascript; charset=utf-8"));
    let manual = browser.ask("GET /console/manual/guides/console.html", &[], b"").await?;
    assert_eq!((manual.status, manual.header("cache-control")), (200, Some("no-cache")));
    let picture =
        browser.ask("GET /console/manual/guides/pumping-station/tree.png", &[], b"").await?;
    assert_eq!(picture.header("content-type"), Some("image/png"));
    Ok(())
}

#[tokio::test]
async fn the_name_and_the_logo_of_a_hub_need_no_sign_in_and_the_logo_has_a_sandbox() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (file, svg) = (nodes.folder().join("logo.svg"), "<svg>\n<script>alert(1)</script></svg>");
    fs::write(&file, svg)?;
    let get = async |address: &str| {
        let mut browser = Https::connect(nodes.https(0), &nodes.tls()?).await?;
        browser.ask(&format!("GET {address}"), &[], b"").await
    };
    assert_eq!(get("/console/logo").await?.status, 404);
    nodes.drover(0, &["branding", "set", "--logo", &file.to_string_lossy()]).await?;
    nodes.drover(0, &["branding", "set", "--name", "Polar Freight"]).await?;
    let choices = get("/console/session").await?.json()?;
    assert_eq!(choices["brand"]["name"], "Polar Freight");
    let address = choices["brand"]["logo"].as_str().context("an address")?;
    let logo = get(address).await?;
    assert_eq!(logo.body, svg.as_bytes());
    assert_eq!(logo.header("content-type"), Some("image/svg+xml"));
    assert!(logo.header("content-security-policy").is_some_and(|it| it.starts_with("sandbox;")));

    fs::write(&file, svg.repeat(1_000))?;
    let large = nodes.drover(0, &["branding", "set", "--logo", &file.to_string_lossy()]).await;
    assert!(large.is_err_and(|error| error.to_string().contains("the limit is 32768")));
    Ok(())
}
