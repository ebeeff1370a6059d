//! Tests firmware images as operators handle them: uploads, signatures, deltas and Device Update's manifests. OpenSSL, zstd and
//! Python check the formats.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, Result, ensure};
use drover_chaos::nodes::firmware::{PART_BYTES, describe, parts, upload};
use drover_proto::admin::{
    AddFirmwareDeltaRequest, BeginUploadRequest, CreateFirmwareRequest, DeleteFirmwareRequest,
    DeviceUpdateManifest, DownloadArtifactRequest, FinishUploadRequest, GetFirmwareRequest,
    ListFirmwareRequest, ListPoliciesRequest, UploadPartRequest,
};
use drover_tests::clients::{Admin, Device, HOST};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tonic::{Code, Status};

/// A hub of one node. Commands run in its folder.
struct Hub(Nodes);

impl Hub {
    async fn start() -> Result<Self> {
        Ok(Self(Nodes::start(1).await?))
    }

    /// The words of `line` are separated by spaces.
    fn command(&self, line: &str) -> Result<Command> {
        let mut words = line.split(' ');
        let mut command = match words.next().context("a program")? {
            "drover" => {
                let mut drover = Command::new(program()?);
                drover.args(words).args(self.0.cli_arguments(0)?);
                drover
            }
            other => {
                let mut command = Command::new(other);
                command.args(words);
                command
            }
        };
        command.current_dir(self.0.folder());
        Ok(command)
    }

    async fn run(&self, line: &str) -> Result<String> {
        programs::run(&mut self.command(line)?).await
    }

    async fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{line} --json")).await?)?)
    }

    async fn refuses(&self, line: &str, reason: &str) -> Result<()> {
        let output = programs::output(&mut self.command(line)?).await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && said.contains(reason), "{line} said {said:?}");
        Ok(())
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
        Ok(fs::write(self.0.folder().join(name), content)?)
    }

    fn read(&self, name: &str) -> Result<Vec<u8>> {
        Ok(fs::read(self.0.folder().join(name))?)
    }

    /// Runs `drover` through a proxy that closes its first connection after `bytes` in either direction.
    async fn run_interrupted(&self, line: &str, bytes: u64) -> Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("https://{HOST}:{}", listener.local_addr()?.port());
        let node = self.0.grpc(0);
        let proxy = tokio::spawn(async move {
            let mut limit = bytes;
            while let Ok((client, _)) = listener.accept().await
                && let Ok(hub) = TcpStream::connect(node).await
            {
                let (from_client, mut to_client) = client.into_split();
                let (from_hub, mut to_hub) = hub.into_split();
                let (mut from_client, mut from_hub) =
                    (from_client.take(limit), from_hub.take(limit));
                limit = u64::MAX;
                tokio::select! {
                    _ = copy(&mut from_client, &mut to_hub) => {}
                    _ = copy(&mut from_hub, &mut to_client) => {}
                }
            }
        });
        let mut drover = self.command(&format!("{line} --endpoint {endpoint}"))?;
        let output = programs::output(&mut drover).await?;
        proxy.abort();
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() && said.contains("trying again"), "{line} said {said:?}");
        Ok(())
    }
}

/// Bytes that cannot be compressed.
fn noise(length: usize) -> Vec<u8> {
    let mut state: u64 = rand::random();
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    (0..length).map(next).collect()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(answer: Result<T, Status>, code: Code, reason: &str) {
    let status = answer.expect_err(reason);
    assert!(status.code() == code && status.message().contains(reason), "{reason}: {status:?}");
}

#[tokio::test]
async fn an_upload_sends_only_what_the_hub_lacks() -> Result<()> {
    let hub = Hub::start().await?;
    let image = noise(2 * PART_BYTES + 7);
    hub.write("pump-2.5.0.swu", &image)?;
    let sha256 = describe("", "", "", &image).sha256;
    // An earlier run ended after one part.
    let part = UploadPartRequest { sha256: sha256.clone(), data: image[..PART_BYTES].to_vec() };
    hub.0.admin(0)?.firmware.clone().upload_part(part).await?;

    let line = "drover firmware upload pump-2.5.0.swu --name pump --version 2.5.0";
    let stored = hub.json(line).await?;
    assert_eq!(stored["sentBytes"], PART_BYTES + 7);
    assert_eq!((&stored["id"], &stored["sha256"]), (&json!("pump:2.5.0"), &json!(sha256)));
    assert_eq!(hub.json(&format!("{line} --hardware rev-b --from 2.4.1")).await?["sentBytes"], 0);
    assert!(hub.run(line).await?.contains("had its bytes already"));
    let shown = hub.json("drover firmware get pump:2.5.0").await?;
    assert_eq!(
        (&shown["hardware"], &shown["fromVersions"]),
        (&json!(["rev-b"]), &json!(["2.4.1"]))
    );

    let other = noise(3 * PART_BYTES);
    hub.write("other.swu", &other)?;
    let taken = "drover firmware upload other.swu --name pump --version 2.5.0";
    hub.refuses(taken, "pump:2.5.0 with other bytes already").await?;
    let cut = 5 * PART_BYTES as u64 / 2;
    hub.run_interrupted("drover firmware upload other.swu --name pump-x --version 1", cut).await?;
    hub.run_interrupted("drover firmware download pump-x:1 -o copy", cut).await?;
    assert!(hub.read("copy")? == other);

    assert_eq!(hub.json("drover firmware list pump").await?["id"], "pump:2.5.0");
    // The device never answers, so the campaign stays open.
    let admin = hub.0.admin(0)?;
    admin.create_device("a").await?;
    admin.upload_firmware("pump-x", "2", "f", b"2").await?;
    hub.run("drover campaigns start spring --firmware pump-x:2 --devices deviceId='a'").await?;
    for id in ["pump-x:2", "pump-x:1"] {
        hub.refuses(&format!("drover firmware delete {id}"), "campaign spring may need it").await?;
    }
    hub.run("drover firmware delete pump:2.5.0").await?;
    assert_eq!(hub.run("drover firmware list --json").await?.lines().count(), 2);
    hub.refuses("drover firmware get pump:2.5.0", "there is no firmware").await
}

#[tokio::test]
async fn a_request_that_lies_or_lacks_a_permission_stores_no_firmware() -> Result<()> {
    let hub = Hub::start().await?;
    let owner = hub.0.admin(0)?;
    let (image, other) = (b"the image".as_slice(), b"something else".as_slice());
    let good = describe("pump", "1", "pump.bin", image);
    let send = async |request, image| upload(owner.firmware.clone(), request, image).await;
    let invalid = Code::InvalidArgument;

    assert_refused(send(good.clone(), other).await, invalid, "SHA-256");
    let wrong_size = CreateFirmwareRequest { size: 8, ..good.clone() };
    assert_refused(send(wrong_size, image).await, invalid, "size: ");
    for name in ["../pump.bin", "a/b", "a\\b", "..", "", "a\nb"] {
        assert_refused(send(describe("pump", "1", name, image), image).await, invalid, "file");
    }
    for (name, version) in [("a:b", "1"), ("pump", "1:2"), ("", "1"), ("pump", "")] {
        assert_refused(
            send(describe(name, version, "f", image), image).await,
            invalid,
            "name and version",
        );
    }
    assert_refused(send(describe("pump", "1", "f", b""), b"").await, invalid, "");
    hub.write("empty.bin", "")?;
    hub.refuses("drover firmware upload empty.bin --name pump --version 1", "is empty").await?;
    let never_sent =
        owner.firmware.clone().create_firmware(describe("pump", "1", "f", other)).await;
    assert!(never_sent.is_err());
    assert_eq!(hub.run("drover firmware list --json").await?, "");

    send(good.clone(), image).await?;
    let document = &hub.json("drover definitions get firmware pump:1").await?["document"];
    hub.write("forged.json", document.to_string())?;
    hub.refuses("drover definitions put firmware pump:2 @forged.json", "firmware upload").await?;

    let policies = owner.cluster.clone().list_policies(ListPoliciesRequest {}).await?.into_inner();
    let policy = policies.policies.iter().find(|policy| policy.name == "serviceRead");
    let key = format!("serviceRead {}", policy.context("it is built in")?.primary_key);
    let mut reader = Admin::connect(&hub.0.ca(), hub.0.grpc(0), Some(&key))?.firmware;
    assert_eq!(
        reader.list_firmware(ListFirmwareRequest::default()).await?.get_ref().firmware.len(),
        1
    );
    for answer in [
        reader.begin_upload(BeginUploadRequest::default()).await.map(drop),
        reader.upload_part(UploadPartRequest::default()).await.map(drop),
        reader.finish_upload(FinishUploadRequest::default()).await.map(drop),
        reader.create_firmware(good.clone()).await.map(drop),
        reader.add_firmware_delta(AddFirmwareDeltaRequest::default()).await.map(drop),
        reader.delete_firmware(DeleteFirmwareRequest { id: "pump:1".to_owned() }).await.map(drop),
        reader
            .download_artifact(DownloadArtifactRequest { sha256: good.sha256, offset: 0 })
            .await
            .map(drop),
    ] {
        assert_refused(answer, Code::PermissionDenied, "lacks a permission");
    }
    Ok(())
}

#[needs("openssl")]
#[tokio::test]
async fn a_hub_with_a_key_takes_only_signed_images() -> Result<()> {
    let hub = Hub::start().await?;
    let image = noise(1000);
    hub.write("image", &image)?;
    let upload =
        |options: &str| format!("drover firmware upload image --name pump --version {options}");
    hub.run("drover firmware keygen release").await?;
    assert_eq!(
        fs::metadata(hub.0.folder().join("release.key"))?.permissions().mode() & 0o777,
        0o600
    );
    hub.refuses("drover firmware keygen release", "exists already").await?;
    let public = hub.run("openssl pkey -in release.key -pubout").await?;
    assert_eq!(public.as_bytes(), hub.read("release.pub")?);
    hub.run("openssl genpkey -algorithm ed25519 -out vault.key").await?;
    hub.run("openssl pkey -in vault.key -pubout -out vault.pub").await?;

    hub.refuses(&upload("1 --key release.key"), "the hub has no signing key").await?;
    hub.refuses("drover firmware keys create release release.key", "was not sent").await?;
    hub.refuses("drover firmware keys create release ca.pem", "Ed25519").await?;
    hub.run("drover firmware keys create release release.pub").await?;
    hub.refuses("drover firmware keys create release vault.pub", "already").await?;
    hub.refuses(&upload("1"), "only signed images").await?;
    hub.refuses(&upload("1 --key vault.key"), "none of the hub's keys").await?;
    hub.write("other", "another image")?;
    for other in [
        "other --name pump --version 1",
        "image --name fan --version 1",
        "image --name pump --version 0",
        "image --name pump --version 1 --hardware rev-b",
        "image --name pump --version 1 --from 0",
    ] {
        let sign = format!("drover firmware sign {other} --key release.key");
        hub.write("other.sig", hub.run(&sign).await?)?;
        hub.refuses(&upload("1 --signature other.sig"), "none of the hub's keys").await?;
    }
    let unsigned = describe("pump", "1", "image", &image);
    let begin = BeginUploadRequest { sha256: unsigned.sha256.clone(), parts: parts(&image) };
    let mut client = hub.0.admin(0)?.firmware;
    assert_eq!(client.begin_upload(begin).await?.get_ref().missing_parts, [0], "nothing was sent");
    // A client that skips the first check is refused at the end.
    let skipping = hub.0.admin(0)?.upload_firmware("pump", "1", "image", &image).await;
    assert_refused(skipping, Code::InvalidArgument, "only signed images");

    assert_eq!(hub.json(&upload("1 --key release.key")).await?["signingKey"], "release");
    hub.run("drover firmware keys create vault vault.pub").await?;
    hub.write("statement", format!("drover-firmware pump:2 {}", unsigned.sha256))?;
    hub.run("openssl pkeyutl -sign -rawin -inkey vault.key -in statement -out image.sig").await?;
    let stored = hub.json(&upload("2 --signature image.sig")).await?;
    assert_eq!(stored["signingKey"], "vault");
    // Ed25519 is deterministic, so both programs make the same signature.
    let sign = "drover firmware sign image --name pump --version 2 --key vault.key";
    assert_eq!(stored["signature"], hub.run(sign).await?.trim());
    hub.run(&upload("3 --hardware rev-b --key release.key")).await?;
    for change in ["3 --hardware rev-c", "3 --from 1", "3 --from 1 --key release.key"] {
        hub.refuses(&upload(change), "sign again").await?;
    }
    let changed = hub.json(&upload("3 --hardware rev-c --key release.key")).await?;
    assert_eq!(changed["hardware"][0], "rev-c");
    deltas_need_their_own_signatures(&hub).await
}

/// The hub has `pump:1` and `pump:2`, and trusts `release.key`.
async fn deltas_need_their_own_signatures(hub: &Hub) -> Result<()> {
    hub.refuses("drover firmware delta pump:2 --from 1", "must be signed").await?;
    let stored = hub.json("drover firmware delta pump:2 --from 1 --key release.key").await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (delta, mut client) = (&stored["deltas"][0], hub.0.admin(0)?.firmware);
    for (from, file, signature, reason) in [
        ("1", delta, String::new(), "must be signed"),
        ("0", delta, text(&delta["signature"]), "none of the hub's keys"),
        ("1", &stored, text(&delta["signature"]), "none of the hub's keys"),
    ] {
        let (id, from_version, sha256) = ("pump:2".into(), from.into(), text(&file["sha256"]));
        let request = AddFirmwareDeltaRequest { id, from_version, sha256, signature };
        assert_refused(client.add_firmware_delta(request).await, Code::InvalidArgument, reason);
    }
    Ok(())
}

#[needs("zstd")]
#[tokio::test]
async fn zstd_applies_the_deltas_from_the_versions_that_devices_run() -> Result<()> {
    let hub = Hub::start().await?;
    let admin = hub.0.admin(0)?;
    let old = noise(300_000);
    let new = [b"a new header", &old[500..]].concat();
    let (unused, unrelated) = (&old[9..], noise(300_000));
    for (version, image) in [("1", &old[..]), ("2", unused), ("3", &unrelated)] {
        admin.upload_firmware("pump", version, "pump.bin", image).await?;
    }
    for (device, version) in [("a", "1"), ("b", "3"), ("c", "never-uploaded")] {
        let key = admin.create_device(device).await?;
        let mut device = Device::connect(hub.0.mqtt(0), device, &key).await?;
        device.subscribe_twin().await?;
        device.report(&json!({ "firmware": { "version": version } }).to_string()).await?;
    }
    hub.write("new", &new)?;
    let stored = hub.json("drover firmware upload new --name pump --version 4").await?;
    let [delta] = &stored["deltas"].as_array().context("a list")?[..] else { panic!("{stored}") };
    assert_eq!(delta["fromVersion"], "1");
    assert!(delta["size"].as_u64().context("a size")? < 1000, "{delta}");
    assert_eq!(
        hub.json("drover firmware delta pump:4 --from 2").await?["deltas"][1]["fromVersion"],
        "2"
    );
    hub.refuses("drover firmware delta pump:4 --from 4", "use another version").await?;

    for (version, image) in [("1", &old[..]), ("2", unused)] {
        hub.write("old", image)?;
        hub.run(&format!("drover firmware download pump:4 --delta-from {version} -o delta"))
            .await?;
        hub.run("zstd -d -f --long=30 --patch-from old delta -o patched").await?;
        assert!(hub.read("patched")? == new, "from {version}");
    }
    Ok(())
}

#[needs("openssl", "python3")]
#[tokio::test]
async fn a_manifest_for_device_update_is_stored_only_with_a_whole_chain() -> Result<()> {
    let hub = Hub::start().await?;
    let image = noise(1000);
    hub.write("pump.swu", &image)?;
    for key in ["a.pem", "b.pem", "signing.pem"] {
        hub.run(&format!("openssl genrsa -out {key} 2048")).await?;
    }
    let certify = "drover firmware certify --root-key B=b.pem --root-key A=a.pem --key signing.pem";
    hub.write("chain.json", hub.run(certify).await?)?;
    let line = "drover firmware upload pump.swu --name pump --version 2.5 --du-chain chain.json \
                --du-provider acme --du-manufacturer acme --du-model p1";
    hub.refuses(line, "--du-key").await?;
    hub.refuses(&format!("{line} --du-key b.pem"), "signed by another key").await?;
    hub.run(&format!("{line} --du-key signing.pem")).await?;

    let mut agent = hub.command("python3")?;
    agent.arg(programs::checkout().join("tests/clients/device_update_chain.py"));
    agent.arg(hub.run("drover firmware get pump:2.5 --json").await?);
    let manifest = programs::run(agent.args(["pump.swu", "A=a.pem", "B=b.pem"])).await?;
    let manifest: Value = serde_json::from_str(&manifest)?;
    assert_eq!(
        manifest["updateId"],
        json!({ "provider": "acme", "name": "pump", "version": "2.5" })
    );

    let mut client = hub.0.admin(0)?.firmware;
    let stored = client.get_firmware(GetFirmwareRequest { id: "pump:2.5".to_owned() }).await?;
    let good = stored.into_inner().device_update.context("it has a manifest")?;
    let mut create = async |version, image, update| {
        let request = describe("fan", version, "pump.swu", image);
        client
            .create_firmware(CreateFirmwareRequest { device_update: Some(update), ..request })
            .await
    };
    let invalid = Code::InvalidArgument;
    assert_refused(create("2.5", &image[1..], good.clone()).await, invalid, "another size");
    assert_refused(create("2.6", &image, good.clone()).await, invalid, "another version");
    let manifest = good.manifest.replace("\"p1\"", "\"p2\"");
    let changed = DeviceUpdateManifest { manifest, ..good.clone() };
    assert_refused(create("2.5", &image, changed).await, invalid, "for another manifest");
    let root_key_package = good.root_key_package.replace("\"version\":1", "\"version\":2");
    let changed = DeviceUpdateManifest { root_key_package, ..good.clone() };
    assert_refused(
        create("2.5", &image, changed).await,
        invalid,
        "has not signed the root key package",
    );
    let other = hub.run("drover firmware certify --root-key A=b.pem --key signing.pem").await?;
    let other: Value = serde_json::from_str(&other)?;
    let root_key_package = other["rootKeyPackage"].as_str().context("a text")?.to_owned();
    let changed = DeviceUpdateManifest { root_key_package, ..good };
    assert_refused(create("2.5", &image, changed).await, invalid, "has not signed the sjwk");
    Ok(())
}
