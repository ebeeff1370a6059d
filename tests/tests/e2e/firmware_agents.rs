//! Updates the firmware of real agents: Debian's SWUpdate and RAUC, the program in the guide, and a simulated agent of Device Update.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use anyhow::{Context as _, Result};
use drover_chaos::{ports, skip};
use drover_tests::certificates::Identity;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use drover_tests::throttle::Throttle;
use drover_tests::{needs, until};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::firmware_devices::{
    metric, random_bytes, roll_out, until_offered, until_status, until_twin, url,
};
use crate::revocation::run;

const POLLING: [(&str, &str); 2] = [("ddi.poll", "1s"), ("ddi.poll_updating", "1s")];
/// The size of an image, and where its download is held.
const IMAGE_BYTES: usize = 2 << 20;
const HELD_BYTES: u64 = 512 << 10;
/// Levels of SWUpdate's log. Without its warnings and errors, it still logs the start and the result of an installation.
const LOG_RESULTS: u8 = 0;
const LOG_WARNINGS: u8 = 2;

/// The file system of a device.
fn device_folder(nodes: &Nodes) -> Result<PathBuf> {
    let folder = nodes.folder().join("device");
    fs::create_dir_all(folder.join("tmp"))?;
    Ok(folder)
}

fn clients() -> PathBuf {
    programs::checkout().join("tests/clients/firmware")
}

async fn script(folder: &Path, name: &str, arguments: &[&str]) -> Result<String> {
    programs::run(Command::new(clients().join(name)).args(arguments).current_dir(folder)).await
}

async fn until_file(path: &Path, bytes: u64) {
    let size = async || fs::metadata(path).ok().map(|file| file.len());
    until(&path.display().to_string(), size, |size| *size >= Some(bytes)).await;
}

/// Packs and uploads a signed image for SWUpdate, and returns the file that it installs.
async fn upload_swu(nodes: &Nodes, version: &str, damage: fn(&mut [u8])) -> Result<Vec<u8>> {
    let (folder, payload) = (device_folder(nodes)?, random_bytes(IMAGE_BYTES));
    fs::write(folder.join("payload"), &payload)?;
    script(&folder, "swu.sh", &[version]).await?;
    let mut image = fs::read(folder.join(format!("{version}.swu")))?;
    damage(&mut image);
    nodes.admin(0)?.upload_firmware("pump", version, "pump.swu", &image).await?;
    Ok(payload)
}

/// SWUpdate of the device `pump`, with its child processes. Dropping it is a power cut, and prints its log.
struct Swupdate {
    child: Child,
    log: PathBuf,
}

impl Swupdate {
    /// `login`: the hub's URL and the credential, as settings. After an installation it writes the file `reboot`, and waits.
    fn boot(nodes: &Nodes, login: &str, version: &str, options: &str, level: u8) -> Result<Self> {
        let folder = device_folder(nodes)?;
        fs::remove_file(folder.join("reboot")).ok();
        let settings = format!(
            r#"globals: {{ public-key-file = "signer.pem"; loglevel = {level}; }};
               suricatta: {{ tenant = "default"; id = "pump"; cafile = "../ca.pem"; polldelay = 1; {login} }};
               identify: ({{ name = "firmwareVersion"; value = "{version}"; }});"#
        );
        fs::write(folder.join("swupdate.cfg"), settings)?;
        let log = folder.join("log");
        let output = File::create(&log)?;
        // SWUpdate's client closes its control socket after 100 ms without an answer. On a busy machine, the late answer then kills
        // the daemon with SIGPIPE. So the signal is ignored, as under systemd.
        let child = std::process::Command::new("sh")
            .args(["-c", r#"trap "" PIPE; exec swupdate "$@""#, "sh"])
            .args("-f swupdate.cfg -H pump:1.0 -o stream.swu".split(' '))
            .args(["-p", "touch reboot; sleep 600", "-u", format!("-m 1 -w 1 {options}").trim()])
            .env("TMPDIR", folder.join("tmp"))
            .env("no_proxy", "*")
            .current_dir(folder)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()?;
        Ok(Self { child, log })
    }
}

impl Drop for Swupdate {
    fn drop(&mut self) {
        kill_process_group(Pid::from_child(&self.child), Signal::KILL).ok();
        // The runner shows this only for a failed test. Any status but SIGKILL means that SWUpdate had ended before the power cut.
        let status = self.child.wait().map_or_else(|error| error.to_string(), |it| it.to_string());
        let log = fs::read(&self.log).unwrap_or_default();
        eprintln!("SWUpdate ended with {status}. Its log:\n{}", String::from_utf8_lossy(&log));
    }
}

fn runs(version: &str) -> impl Fn(&Value) -> bool {
    move |twin| twin["reported"]["firmware"]["version"] == version
}

#[needs("cpio", "openssl", "swupdate")]
#[tokio::test]
async fn swupdate_resumes_at_another_node_after_a_power_cut_and_is_rolled_back() -> Result<()> {
    let mut nodes = Nodes::start_with(3, &POLLING).await?;
    let (folder, link) =
        (device_folder(&nodes)?, Throttle::start(nodes.https(0), HELD_BYTES).await?);
    let (old, new) =
        (upload_swu(&nodes, "1", |_| ()).await?, upload_swu(&nodes, "2", |_| ()).await?);
    nodes.admin(0)?.create_device("pump").await?;
    let token = run(&nodes, "devices target-token pump").await?;
    let login = format!(r#"url = "{}"; targettoken = "{}";"#, link.url(), token.trim());
    let agent = Swupdate::boot(&nodes, &login, "1", "", LOG_WARNINGS)?;
    until_twin(&nodes, 0, "pump", runs("1")).await;

    roll_out(&nodes, "2", "*", &link.url()).await?;
    until_file(&folder.join("stream.swu"), HELD_BYTES / 2).await;
    drop(agent);
    nodes.kill(0)?;
    link.cut(nodes.https(1));
    until_twin(&nodes, 1, "pump", |twin| twin["reported"]["firmware"]["state"] == "downloading")
        .await;
    let kept = fs::copy(folder.join("stream.swu"), folder.join("kept.swu"))?;
    let agent = Swupdate::boot(&nodes, &login, "1", "--cache kept.swu", LOG_WARNINGS)?;
    until_file(&folder.join("reboot"), 0).await;
    assert!(fs::read(folder.join("installed"))? == new);
    let size = fs::metadata(folder.join("2.swu"))?.len();
    assert_eq!(metric(&nodes, 1, "downloads_bytes_total").await, size - kept);

    drop(agent);
    let agent = Swupdate::boot(&nodes, &login, "2", "-c 2", LOG_WARNINGS)?;
    until_status(&nodes, 1, "2", "completed").await;
    nodes.drover(1, &["campaigns", "rollback", "2"]).await?;
    until_file(&folder.join("reboot"), 0).await;
    assert!(fs::read(folder.join("installed"))? == old);
    drop(agent);
    let _agent = Swupdate::boot(&nodes, &login, "1", "-c 2", LOG_WARNINGS)?;
    let state = until_status(&nodes, 1, "2", "rolled-back").await;
    assert_eq!(state["counts"]["rollbacks"]["succeeded"], 1, "{state}");
    Ok(())
}

#[needs("cpio", "openssl", "swupdate")]
#[tokio::test]
async fn swupdate_with_a_certificate_cancels_a_download_and_reports_a_bad_image() -> Result<()> {
    let nodes = Nodes::start_with(1, &POLLING).await?;
    let (folder, link) =
        (device_folder(&nodes)?, Throttle::start(nodes.https(0), HELD_BYTES).await?);
    upload_swu(&nodes, "2", |_| ()).await?;
    upload_swu(&nodes, "3", |image| image[IMAGE_BYTES / 2] ^= 1).await?;
    let identity = Identity::self_signed("pump")?;
    run(&nodes, &format!("devices create pump --thumbprint {}", identity.sha256()?)).await?;
    let (certificate, key) = identity.write(&folder, "pump")?;
    let login = format!(
        "url = {}; sslcert = {}; sslkey = {};",
        json!(link.url()),
        json!(certificate),
        json!(key)
    );
    // At a higher level, SWUpdate may send the errors of the cancelled download as feedback on the next action.
    let _agent = Swupdate::boot(&nodes, &login, "1", "", LOG_RESULTS)?;
    until_twin(&nodes, 0, "pump", runs("1")).await;

    roll_out(&nodes, "2", "*", &link.url()).await?;
    until_file(&folder.join("stream.swu"), HELD_BYTES / 2).await;
    run(&nodes, "campaigns cancel 2").await?;
    until_twin(&nodes, 0, "pump", |twin| twin["desired"]["firmware"].is_null()).await;
    // SWUpdate polls only while bytes arrive. They trickle, and the last ones never come.
    let mut allowed = HELD_BYTES;
    let trickle = async || {
        allowed = (allowed + 4096).min(IMAGE_BYTES as u64 - 1);
        link.allow(allowed);
        until_twin(&nodes, 0, "pump", |_| true).await["reported"]["firmware"].take()
    };
    until("the device to cancel", trickle, |report| report["state"] == "cancelled").await;
    assert_eq!(
        until_status(&nodes, 0, "2", "cancelled").await["counts"]["phases"][0]["cancelled"],
        1
    );

    link.allow(u64::MAX);
    roll_out(&nodes, "3", "*", &link.url()).await?;
    assert_eq!(until_status(&nodes, 0, "3", "stopped").await["counts"]["phases"][0]["failed"], 1);
    let report = until_twin(&nodes, 0, "pump", runs("1")).await["reported"]["firmware"].take();
    // Two threads of SWUpdate compete for its log lines, so the hub gets the cause or only its consequence.
    let errors = ["Image invalid or corrupted. Not installing ...", "No suitable .swu image found"];
    assert!(errors.iter().any(|error| report["error"] == *error), "{report}");
    assert!(!folder.join("installed").exists());
    Ok(())
}

#[needs("curl", "dbus-run-session", "mksquashfs", "openssl", "rauc")]
#[tokio::test]
async fn rauc_installs_a_bundle_that_the_hub_has_served() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (folder, payload) = (device_folder(&nodes)?, random_bytes(256 << 10));
    fs::write(folder.join("payload"), &payload)?;
    script(&folder, "rauc.sh", &["bundle", "2"]).await?;
    let admin = nodes.admin(0)?;
    admin.upload_firmware("pump", "2", "pump.raucb", &fs::read(folder.join("2.raucb"))?).await?;
    admin.create_device("pump").await?;
    roll_out(&nodes, "2", "*", &url(&nodes)).await?;

    let offer = until_offered(&nodes, "pump").await;
    let mut curl = Command::new("curl");
    curl.args("-sS --fail --noproxy * --cacert ../ca.pem -o served.raucb".split(' '));
    programs::run(curl.arg(offer["url"].as_str().context("a URL")?).current_dir(&folder)).await?;
    if File::options().write(true).open("/dev/loop-control").is_err() {
        skip::report("RAUC mounts its bundle, which needs root and loop devices");
        return Ok(());
    }
    script(&folder, "rauc.sh", &["run", "rauc", "install", "served.raucb"]).await?;
    assert!(fs::read(folder.join("b"))? == payload);
    Ok(())
}

/// Runs a program on the SDK for Python in the device's folder.
fn python(nodes: &Nodes, program: &Path, connection_string: &str) -> Result<Running> {
    let mut command = programs::python(&program.to_string_lossy());
    command
        .env("CONNECTION_STRING", connection_string.trim())
        .env("SSL_CERT_FILE", nodes.ca())
        .env("MQTT_PORT", nodes.mqtts(0).port().to_string())
        .env("PYTHONPATH", clients())
        .env("no_proxy", "*")
        .current_dir(device_folder(nodes)?);
    Running::start(&mut command)
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_program_in_the_guide_updates_itself_after_a_cut_download() -> Result<()> {
    let guide = fs::read_to_string(programs::checkout().join("docs/guides/firmware-devices.md"))?;
    let program = guide.split("```").find_map(|block| block.strip_prefix("python\n"));
    let program = program.context("the guide has a program")?;
    assert!(program.lines().count() <= 30);
    let nodes = Nodes::start(1).await?;
    let (folder, link) =
        (device_folder(&nodes)?, Throttle::start(nodes.https(0), HELD_BYTES).await?);
    let padding = hex::encode(random_bytes(IMAGE_BYTES / 2));
    let image = format!("{}# {padding}\n", program.replace("1.0.0", "2"));
    let admin = nodes.admin(0)?;
    admin.upload_firmware("pump", "2", "device.py", image.as_bytes()).await?;
    admin.create_device("pump").await?;
    fs::write(folder.join("device.py"), program)?;
    let login = run(&nodes, "devices connection-string pump").await?;
    let _device = python(&nodes, &folder.join("device.py"), &login)?;
    until_twin(&nodes, 0, "pump", runs("1.0.0")).await;

    roll_out(&nodes, "2", "*", &link.url()).await?;
    let offer = until_offered(&nodes, "pump").await;
    until_file(&folder.join(offer["sha256"].as_str().context("a hash")?), HELD_BYTES / 2).await;
    link.cut(nodes.https(0));
    until_status(&nodes, 0, "2", "completed").await;
    assert!(fs::read_to_string(folder.join("device.py"))? == image);

    // This image has another version than the hub was told.
    admin.upload_firmware("pump", "3", "device.py", program.as_bytes()).await?;
    roll_out(&nodes, "3", "*", &link.url()).await?;
    assert_eq!(until_status(&nodes, 0, "3", "stopped").await["counts"]["phases"][0]["failed"], 1);
    Ok(())
}

#[needs("openssl", "python:azure-iot-device")]
#[tokio::test]
async fn an_agent_of_device_update_checks_the_chain_installs_fails_and_cancels() -> Result<()> {
    let plain = ports::free()?.to_string();
    let nodes = Nodes::start_with(1, &[("listen.firmware", &plain)]).await?;
    let (folder, admin) = (device_folder(&nodes)?, nodes.admin(0)?);
    for key in ["root.pem", "signing.pem"] {
        let arguments = ["genrsa", "-out", key, "2048"];
        programs::run(Command::new("openssl").args(arguments).current_dir(&folder)).await?;
    }
    let at = folder.display();
    let certify = format!("firmware certify --root-key root={at}/root.pem --key {at}/signing.pem");
    fs::write(folder.join("chain.json"), run(&nodes, &certify).await?)?;
    let module = "pump/IoTHubDeviceUpdate";
    admin.create_device("pump").await?;
    admin.create_module(module).await?;
    let login = run(&nodes, "devices connection-string pump --module IoTHubDeviceUpdate").await?;
    let mut agent = python(&nodes, &clients().join("device_update.py"), &login)?;
    agent.says("ready").await?;
    let deploy = async |version: &str, image: &str| {
        fs::write(folder.join("pump.swu"), image)?;
        let keys = format!("--du-chain {at}/chain.json --du-key {at}/signing.pem");
        let names = "--du-provider acme --du-manufacturer acme --du-model pump";
        run(
            &nodes,
            &format!(
                "firmware upload {at}/pump.swu --name pump --version {version} {keys} {names}"
            ),
        )
        .await?;
        let modules = "FROM devices.modules WHERE moduleId = 'IoTHubDeviceUpdate'";
        roll_out(&nodes, version, modules, &format!("http://{plain}")).await
    };

    deploy("2.0", "good").await?;
    until_status(&nodes, 0, "2.0", "completed").await;
    deploy("3.0", "broken").await?;
    assert_eq!(until_status(&nodes, 0, "3.0", "stopped").await["counts"]["phases"][0]["failed"], 1);
    fs::write(folder.join("hold"), "")?;
    deploy("4.0", "late").await?;
    until_twin(&nodes, 0, module, |twin| twin["reported"]["deviceUpdate"]["agent"]["state"] == 6)
        .await;
    run(&nodes, "campaigns cancel 4.0").await?;
    assert_eq!(
        until_status(&nodes, 0, "4.0", "cancelled").await["counts"]["phases"][0]["cancelled"],
        1
    );
    assert_eq!(fs::read_to_string(folder.join("installed"))?, "good");
    Ok(())
}
