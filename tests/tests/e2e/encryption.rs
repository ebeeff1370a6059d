//! Tests secrets at rest: known secrets leave all files of data folders and backups, the key is rotated, and a missing key is explained.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_base::encryption::KeyFile;
use drover_cluster::storage::records::state;
use drover_cluster::storage::{RocksStorage, Settings};
use drover_proto::admin::PutDefinitionRequest;
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs;
use drover_tests::{until, until_ok};
use serde_json::json;
use tokio::process::Command;

use crate::acme;
use crate::backup::restore;
use crate::fixtures::KEY;
use crate::health::{ALARMS, until_alarm};
use crate::history::files_in;
use crate::restored::resume;

/// The settings of a node that stores its secrets in plaintext.
pub(crate) const NO_KEY: [(&str, &str); 2] = [("key_file", ""), ("storage.unencrypted", "true")];
const KEY_IS_MISSING: i32 = 14;
/// A secret counts as found if this many of its bytes are. LZ4 leaves random bytes as they are, except at their ends.
const PIECE_BYTES: usize = 12;
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";
/// Where PKCS #8 has the private part of a P-256 key.
const SCALAR: std::ops::Range<usize> = 36..68;

/// Secrets by name.
#[derive(Default)]
struct Secrets(BTreeMap<&'static str, Vec<u8>>);

impl Secrets {
    /// Returns a new secret in Base64.
    fn generate(&mut self, name: &'static str) -> String {
        let secret = rand::random::<[u8; 32]>();
        self.0.insert(name, secret.to_vec());
        STANDARD.encode(secret)
    }

    fn names(&self) -> BTreeSet<&'static str> {
        self.0.keys().copied().collect()
    }

    /// The secrets that any file has: raw, as hex, or in Base64 at any offset. The content of each zstd frame is searched too.
    fn found_in(&self, folder: &Path) -> BTreeSet<&'static str> {
        let (mut pieces, mut beginnings) = (BTreeMap::new(), vec![false; 1 << 16]);
        let beginning = |bytes: &[u8]| usize::from(u16::from_be_bytes([bytes[0], bytes[1]]));
        for (name, secret) in &self.0 {
            let base64 = (0..3).map(|skipped| STANDARD.encode(&secret[skipped..]).into_bytes());
            for form in base64.chain([secret.clone(), hex::encode(secret).into_bytes()]) {
                for piece in form.windows(PIECE_BYTES) {
                    beginnings[beginning(piece)] = true;
                    pieces.insert(piece.to_vec(), *name);
                }
            }
        }
        let mut contents: Vec<_> =
            files_in(folder).iter().filter_map(|file| fs::read(file).ok()).collect();
        let mut found = BTreeSet::new();
        while let Some(bytes) = contents.pop() {
            for (at, window) in bytes.windows(PIECE_BYTES).enumerate() {
                if beginnings[beginning(window)] {
                    found.extend(pieces.get(window).copied());
                }
                if window[0] == ZSTD_MAGIC[0] && window.starts_with(ZSTD_MAGIC) {
                    contents.extend(decompressed(&bytes[at..]));
                }
            }
        }
        found
    }

    fn check_hidden_in(&self, folder: &Path) -> Result<()> {
        let found = self.found_in(folder);
        ensure!(found.is_empty(), "{} has {found:?}", folder.display());
        Ok(())
    }
}

pub(crate) fn decompressed(frame: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    zstd::Decoder::with_buffer(frame).ok()?.single_frame().read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Stores a secret of each kind, and returns them with the key of the device `pump`.
async fn plant(nodes: &Nodes) -> Result<(Secrets, String)> {
    let (admin, mut secrets) = (nodes.admin(0)?, Secrets::default());
    let pump = admin.create_device("pump").await?;
    let owner = nodes.admin_key()?;
    for (name, key) in [
        ("device", pump.as_str()),
        ("module", &admin.create_module("pump/filter").await?),
        ("deleted device", &admin.create_device("gone").await?),
        ("owner", owner.trim().split_once(' ').context("a policy and its key")?.1),
    ] {
        secrets.0.insert(name, STANDARD.decode(key)?);
    }
    nodes.drover(0, &["devices", "delete", "gone"]).await?;

    let (key, mut issuer) = (rcgen::KeyPair::generate()?, rcgen::CertificateParams::default());
    issuer.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    secrets.0.insert("issuer", key.serialize_der()[SCALAR].to_vec());
    let issuer =
        json!({ "certificate": issuer.self_signed(&key)?.pem(), "key": key.serialize_pem() });
    let symmetric = json!({ "primaryKey": secrets.generate("enrollment"), "secondaryKey": KEY });
    let enrollment =
        json!({ "attestation": { "type": "symmetricKey", "symmetricKey": symmetric } });
    let route = |header: String| json!({ "url": "https://localhost:1/", "headers": { "authorization": header }, "enabled": false });
    for (kind, document) in [
        ("issuer", issuer),
        ("enrollment-group", enrollment),
        ("route", route(secrets.generate("replaced header of a route"))),
        ("route", route(secrets.generate("header of a route"))),
    ] {
        let (kind, name, document) = (kind.to_owned(), "planted".to_owned(), document.to_string());
        let request = PutDefinitionRequest { kind, name, document, if_match: String::new() };
        admin.definitions.clone().put_definition(request).await?;
    }
    let account = until_ok("an ACME account", async || acme::account_key(nodes).await).await;
    let account = rcgen::KeyPair::from_pem(&account)?.serialize_der();
    secrets.0.insert("ACME account", account[SCALAR].to_vec());
    Ok((secrets, pump))
}

fn open_plain(nodes: &Nodes) -> Result<RocksStorage> {
    Ok(RocksStorage::open(Settings::new(nodes.data(0).join("store")))?)
}

/// Waits until all nodes have all shards, and have encrypted them with the first key of their file. Returns its id.
async fn until_encrypted(nodes: &Nodes) -> Result<String> {
    let id = KeyFile::read(&nodes.key_file())?.current().id();
    let is_done = async || {
        let status = nodes.admin(0).ok()?.status().await.ok()?;
        let shards = status.shards.iter().filter(|row| row.shard.is_some()).count() as u32;
        let mut all = status.nodes.iter();
        Some(all.all(|it| it.encryption_key == id && !it.encrypting && it.replicas >= shards))
    };
    until("all nodes to use the key", is_done, |is_done| *is_done == Some(true)).await;
    Ok(id)
}

/// Runs a command that must fail, and returns its exit code and message.
async fn refusal(arguments: &[&str], others: &[String]) -> Result<(Option<i32>, String)> {
    let output = programs::output(Command::new(program()?).args(arguments).args(others)).await?;
    let said = String::from_utf8(output.stderr)?;
    ensure!(!output.status.success() && !said.contains("damaged"), "{arguments:?}: {said}");
    Ok((output.status.code(), said))
}

/// The search finds every secret of a node without a key. Then that node gets one.
async fn encrypt_later(folder: &Path) -> Result<(Nodes, Secrets, String)> {
    let [host_name, directory] = acme::WITHOUT_SERVER;
    let mut nodes = Nodes::start_with(1, &[NO_KEY[0], NO_KEY[1], host_name, directory]).await?;
    let (mut secrets, pump) = plant(&nodes).await?;
    // The first token makes the cluster create its CA.
    nodes.drover(0, &["cluster", "join-token"]).await?;
    let plain = folder.join("plain");
    let create = ["cluster", "backup", "create", &plain.to_string_lossy(), "--unencrypted"];
    assert!(nodes.drover(0, &create).await?.contains("It is not encrypted"));
    assert!(nodes.drover(0, &["cluster", "status"]).await?.contains("Secrets: not encrypted"));
    nodes.stop(0)?;
    let signer = state::meta(&open_plain(&nodes)?)?.and_then(|meta| meta.membership.signer);
    secrets.0.insert("CA", signer.context("a CA")?.key.0[SCALAR].to_vec());
    assert_eq!(secrets.found_in(&nodes.data(0)), secrets.names());
    // A deleted device keeps its key while it can be undeleted.
    let gone = ["replaced header of a route"];
    assert!(secrets.names().difference(&secrets.found_in(&plain)).eq(&gone));
    let packed = tempfile::tempdir()?;
    fs::write(packed.path().join("block"), zstd::encode_all(pump.repeat(99).as_bytes(), 3)?)?;
    assert_eq!(secrets.found_in(packed.path()), ["device"].into());

    // Like a hub of an earlier build, whose operator has chosen nothing.
    nodes.set(0, NO_KEY[1].0, "false");
    nodes.set(0, ALARMS.0, ALARMS.1);
    nodes.restart(0)?;
    until_alarm(&nodes, "secrets-unencrypted:1", true).await;
    nodes.stop(0)?;

    let file = nodes.key_file();
    nodes.set(0, "key_file", &file.to_string_lossy());
    nodes.restart(0)?;
    until_encrypted(&nodes).await?;
    until_alarm(&nodes, "secrets-unencrypted:1", false).await;
    secrets.check_hidden_in(&nodes.data(0))?;
    Ok((nodes, secrets, pump))
}

/// Neither a start nor a recovery works with a missing or former key, and each says which key it needs.
async fn start_without_key(nodes: &mut Nodes, id: &str, former: &Path) -> Result<()> {
    nodes.stop(0)?;
    let missing = nodes.folder().join("missing.key");
    for (file, problem) in [(&*missing, "does not exist"), (former, "does not have key")] {
        nodes.set(0, "key_file", &file.to_string_lossy());
        nodes.restart(0)?;
        assert_eq!(nodes.wait_for_end(0)?, Some(KEY_IS_MISSING), "{}", nodes.log(0));
        let log = nodes.log(0);
        let last = log.lines().last().unwrap_or_default();
        assert!([id, problem, "The data is intact"].iter().all(|it| last.contains(it)), "{last}");
    }
    assert!(!missing.exists(), "a new key cannot open the store");

    let (file, aside) = (nodes.key_file(), nodes.folder().join("aside"));
    fs::rename(&file, &aside)?;
    let config = [nodes.config(0).display().to_string()];
    let (code, said) = refusal(&["cluster", "recover", "--config"], &config).await?;
    assert!(code == Some(KEY_IS_MISSING) && said.contains(id), "{said}");
    let (_, said) = refusal(&["config", "check"], &config).await?;
    assert!(said.contains(id), "{said}");
    fs::rename(aside, &file)?;
    nodes.set(0, "key_file", &file.to_string_lossy());
    nodes.restart(0)?;
    nodes.until_ready().await;
    Ok(())
}

#[tokio::test]
async fn no_file_has_a_secret_and_only_the_key_opens_stores_and_backups() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (mut nodes, mut secrets, pump) = encrypt_later(folder.path()).await?;
    let token = nodes.drover(0, &["cluster", "join-token"]).await?;
    let joined = nodes.join(token.trim())?;
    nodes.until_ready().await;
    let former = until_encrypted(&nodes).await?;
    assert!(!nodes.log(joined).contains("encrypting the secrets"), "it never stored plaintext");
    let fan = nodes.admin(joined)?.create_device("fan").await?;
    secrets.0.insert("new device", STANDARD.decode(fan)?);

    let backup = folder.path().join("monday");
    let place = backup.to_str().context("a path")?;
    let create = ["cluster", "backup", "create", place];
    let (code, said) = refusal(&create, &nodes.cli_arguments(0)?).await?;
    assert!(code == Some(2) && said.contains("its backup needs a key"), "{said}");
    let made = nodes.drover(0, &create).await?;
    assert!(made.contains(&format!("cannot be restored without key {former}")), "{made}");
    for place in [&backup, &nodes.data(0), &nodes.data(joined)] {
        secrets.check_hidden_in(place)?;
    }

    let saved = folder.path().join("saved.key");
    fs::write(&saved, nodes.drover(0, &["cluster", "key", "export"]).await?)?;
    let mut device = Device::connect(nodes.mqtt(0), "pump", &pump).await?;
    nodes.drover(0, &["cluster", "key", "rotate"]).await?;
    let sending = async {
        loop {
            if let Err(error) = device.send("meanwhile").await {
                return error;
            }
        }
    };
    let id = tokio::select! {
        id = until_encrypted(&nodes) => id?,
        error = sending => return Err(error.context("the rotation has interrupted a device")),
    };
    assert_ne!(id, former);
    let verify = ["cluster", "backup", "verify", place];
    nodes.drover(0, &verify).await?;
    nodes.drover(0, &["cluster", "key", "remove", &former]).await?;
    start_without_key(&mut nodes, &id, &saved).await?;
    Device::connect(nodes.mqtt(0), "pump", &pump).await?.send("with the new key").await?;

    // The new cluster has the former key, which is the same in all tests.
    let new = Nodes::start_without_cluster(1)?;
    let token = saved.to_str().context("a path")?;
    let options = ["--key-file".to_owned(), nodes.key_file().display().to_string()];
    let restoring =
        ["cluster", "backup", "restore", place, "--member", "1=a:1,b:2", "--token-file", token];
    for command in [&verify[..], &restoring[..]] {
        let (code, said) = refusal(command, &options).await?;
        assert!(
            code == Some(2) && said.contains(&format!("is encrypted with key {former}")),
            "{said}"
        );
    }
    let restored = restore(&new, 1, &backup).await?;
    assert!(restored.status.success(), "{restored:?}");
    new.until_ready().await;
    new.keep_admin_key(&nodes.admin_key()?)?;
    resume(&new, 0).await?;
    Device::connect(new.mqtt(0), "pump", &pump).await?.send("restored").await?;
    secrets.check_hidden_in(&new.data(0))
}
