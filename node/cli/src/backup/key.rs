//! Chooses the key of a backup from the operator's key file. The manifest has its id.
//!
//! This program encrypts and decrypts, so a cluster needs no particular key to be restored. A new backup never takes the key of
//! an installed node unasked: the operator would not know that this file must outlive the machine.

use std::path::{Path, PathBuf};

use clap::Args;
use drover_base::encryption::{DEV_FILE, Key, KeyFile, USUAL_FILE};
use drover_proto::admin::ClusterStatus;

use super::manifest::Manifest;
use super::target::Target;
use crate::Failure;
use crate::client::HubArguments;

/// How a new backup is encrypted.
#[derive(Debug, Args)]
pub(super) struct Choice {
    /// Encrypt with the first key of this file. A restore needs that key, so keep a copy elsewhere. Required if the nodes
    /// encrypt their secrets [default: the key file of `drover dev`].
    #[arg(long, env = "DROVER_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Write all keys and passwords of the cluster in plaintext. This overrides --key-file.
    #[arg(long)]
    unencrypted: bool,
}

impl Choice {
    /// The key file for a backup of this cluster. `None`: the backup is not encrypted.
    pub(super) fn key_file(
        &self,
        connection: &HubArguments,
        status: &ClusterStatus,
    ) -> Result<Option<PathBuf>, Failure> {
        let is_needed = status.nodes.iter().any(|node| !node.encryption_key.is_empty());
        let of_profile = || connection.profile_file(DEV_FILE).filter(|_| is_needed);
        match self.key_file.clone().or_else(of_profile) {
            _ if self.unencrypted => Ok(None),
            None if is_needed => Err(Failure::Usage(format!(
                "this cluster encrypts its secrets, so its backup needs a key, and so will a restore. Copy a key file to a safe \
                 place, then name it in --key-file or DROVER_KEY_FILE. You can use that of a node ({USUAL_FILE}), or create one \
                 with drover cluster key create. For a backup in plaintext, give --unencrypted"
            ))),
            file => Ok(file),
        }
    }
}

/// The key of a backup's objects. `None` if it is not encrypted, and then the file is not read.
pub(super) fn open(
    target: &Target,
    manifest: &Manifest,
    file: &Path,
) -> Result<Option<Key>, Failure> {
    let Some(id) = &manifest.key else { return Ok(None) };
    match KeyFile::read(file).and_then(|keys| keys.find(id).cloned()) {
        Ok(key) => Ok(Some(key)),
        Err(error) => Err(Failure::Usage(format!(
            "the backup at {} is encrypted with key {}, but {error}. Give the file with that key in --key-file. After a rotation \
             it is a former key of the same file (docs/operate/encryption.md)",
            target.name(),
            crate::output::printable(id)
        ))),
    }
}
