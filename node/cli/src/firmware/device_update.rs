//! The options and the command that sign images for the agents of Azure Device Update.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use drover_base::clock;
use drover_base::firmware::device_update::{Chain, File, ROOT_KEYS_MAX, RsaKey, Update};
use drover_core::ids::LogTime;
use drover_proto::admin::{CreateFirmwareRequest, DeviceUpdateManifest};

use super::transfer::Hashes;
use crate::output::Output;
use crate::{Failure, files, json};

/// The embedded agent has 48 bytes for the header that contains the id.
const ROOT_ID_BYTES_MAX: usize = 24;

#[derive(Debug, Args)]
#[command(next_help_heading = "Azure Device Update")]
#[group(requires_all = ["chain", "rsa_key", "provider", "manufacturer", "model"])]
pub(super) struct Options {
    /// Add a signed manifest for Device Update agents. The file is the output of `drover firmware certify`.
    #[arg(long = "du-chain", value_name = "FILE")]
    chain: Option<String>,
    /// The private RSA key that the chain certifies.
    #[arg(long = "du-key", value_name = "FILE")]
    rsa_key: Option<PathBuf>,
    /// The provider in the id of the update.
    #[arg(long = "du-provider", value_name = "TEXT")]
    provider: Option<String>,
    /// The manufacturer that the agents report.
    #[arg(long = "du-manufacturer", value_name = "TEXT")]
    manufacturer: Option<String>,
    /// The model that the agents report.
    #[arg(long = "du-model", value_name = "TEXT")]
    model: Option<String>,
    /// The step handler that installs the file [default: microsoft/swupdate:1].
    #[arg(long = "du-handler", value_name = "HANDLER")]
    handler: Option<String>,
    /// A property for the handler. installedCriteria defaults to the version. Can be repeated.
    #[arg(long = "du-property", value_name = "KEY=VALUE", value_parser = pair)]
    properties: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(crate) struct Certify {
    /// A private RSA root key, with the id under which agents know it. Repeat it for all that they know. The first id in
    /// the alphabet certifies the signing key.
    #[arg(long, value_name = "ID=FILE", value_parser = pair, required = true)]
    root_key: Vec<(String, String)>,
    /// The private RSA key that will sign manifests.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The version of the root key package. Raise it when the root keys change.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    package_version: u32,
}

impl Options {
    /// `None` if the options ask for none.
    pub(super) fn manifest(
        &self,
        image: &CreateFirmwareRequest,
        hashes: &Hashes,
    ) -> Result<Option<DeviceUpdateManifest>, Failure> {
        let (Some(path), Some(key), Some(provider), Some(manufacturer), Some(model)) =
            (&self.chain, &self.rsa_key, &self.provider, &self.manufacturer, &self.model)
        else {
            return Ok(None);
        };
        let chain: Chain =
            drover_core::json::from_str(&files::read_text(path)?).map_err(|error| {
                Failure::Usage(format!(
                    "{path} is not the output of drover firmware certify: {error}"
                ))
            })?;
        let update = Update {
            provider,
            name: &image.name,
            version: &image.version,
            manufacturer,
            model,
            handler: self.handler.as_deref().unwrap_or("microsoft/swupdate:1"),
            handler_properties: self
                .properties
                .iter()
                .map(|(key, value)| (&**key, &**value))
                .collect(),
            file: File { name: &image.file_name, size: hashes.size, sha256: &hashes.sha256 },
            created: &json::time_text(&clock::timestamp(LogTime::new(clock::unix_ms()))),
        };
        let manifest = update.manifest();
        let signature = chain.sign(&RsaKey::read(key)?, &manifest);
        let root_key_package = chain.root_key_package;
        Ok(Some(DeviceUpdateManifest { manifest, signature, root_key_package }))
    }
}

pub(super) fn certify(arguments: Certify, out: &mut Output<'_>) -> Result<(), Failure> {
    let mut roots = BTreeMap::new();
    for (id, path) in arguments.root_key {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
        if id.len() > ROOT_ID_BYTES_MAX || !id.chars().all(is_legal) || roots.contains_key(&id) {
            return Err(Failure::Usage(format!(
                "--root-key: give each key its own id of at most {ROOT_ID_BYTES_MAX} letters, digits, - . _"
            )));
        }
        roots.insert(id, RsaKey::read(Path::new(&path))?);
    }
    let key = RsaKey::read(&arguments.key)?;
    let chain = Chain::new(&roots, &key, arguments.package_version, clock::unix_s());
    let chain = chain.filter(|_| roots.len() <= ROOT_KEYS_MAX);
    let wrong_count = || Failure::Usage(format!("give 1 to {ROOT_KEYS_MAX} root keys"));
    out.json(&chain.ok_or_else(wrong_count)?)
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = pair.ok_or("write a name, = and a value")?;
    Ok((key.to_owned(), value.to_owned()))
}
