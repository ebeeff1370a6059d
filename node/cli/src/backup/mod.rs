//! `drover cluster backup`: copies a running cluster into a folder or a bucket, checks a copy, makes a new cluster from
//! one.
//!
//! A backup is a set of objects with the records of each group, and a manifest that lists them with their checksums.
//! The manifest is written last, so an unfinished backup has none. All records pass through this program, a few objects
//! at a time. Only this program needs access to the bucket, the nodes do not.

mod artifacts;
mod create;
mod key;
pub mod manifest;
mod objects;
mod progress;
mod restore;
mod target;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;

use super::Failure;
use super::client::HubArguments;
use super::cluster::MemberArgument;
use super::encryption::KeyFileArgument;
use super::files;
use super::output::{Form, Output, counted};
use manifest::Manifest;
use progress::Progress;
use target::Target;

/// Where a backup is.
#[derive(Debug, Args)]
pub(super) struct Location {
    /// A folder, or a URL: `file:///folder`, `s3://bucket/folder`, `az://container/folder`, `gs://bucket/folder`. Credentials come
    /// from the environment: `AWS_ACCESS_KEY_ID`, `AZURE_STORAGE_ACCOUNT_NAME`, `GOOGLE_SERVICE_ACCOUNT` and so on.
    #[arg(value_name = "URL")]
    url: String,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Back up the running cluster to an empty folder or bucket.
    Create(Create),
    /// Check that a backup is complete and undamaged, and that the key file opens it.
    Verify(Existing),
    /// Create a cluster from a backup, on nodes without data. Use it in place of `init`.
    Restore(Restore),
}

#[derive(Debug, Args)]
pub(super) struct Create {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    encryption: key::Choice,
}

/// A backup to read, and the file with its key.
#[derive(Debug, Args)]
pub(super) struct Existing {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    key_file: KeyFileArgument,
}

#[derive(Debug, Args)]
pub(super) struct Restore {
    #[command(flatten)]
    backup: Existing,
    /// A node, such as 1=10.0.0.1:7070,hub-1.example:7443. Repeat it for each. The new cluster may have more or fewer
    /// nodes than the old one.
    #[arg(
        long = "member",
        value_name = "NUMBER=PEER_ADDRESS,ADMIN_ADDRESS[,ZONE]",
        required = true
    )]
    members: Vec<MemberArgument>,
    /// Copies of each shard: 1, 3 or 5 [default: as in the backup]. Missing copies are created as nodes join.
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    replicas: u32,
    /// File with the bootstrap token of the node that --endpoint names: admin.token in its data folder.
    #[arg(long, env = "DROVER_TOKEN_FILE", value_name = "FILE")]
    token_file: PathBuf,
}

pub(super) async fn call(
    command: Command,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let progress = Progress::default();
    match command {
        Command::Create(Create { location, encryption }) => {
            let mut target = Target::open(&location.url)?;
            let client = connection.client()?;
            let file = encryption.key_file(connection, &client.cluster_status().await?)?;
            let (key, wrapped) = file.as_deref().map(key::generate).transpose()?.unzip();
            target.key = key;
            let made = create::create(&client, &target, wrapped, &progress).await?;
            show(&made, "written", &file.unwrap_or_default(), out)
        }
        Command::Verify(Existing { location, key_file }) => {
            let (mut target, file) = (Target::open(&location.url)?, key_file.path(connection));
            let found = progress.show(verify(&mut target, &file, &progress)).await?;
            show(&found, "whole", &file, out)
        }
        Command::Restore(arguments) => {
            let Existing { location, key_file } = arguments.backup;
            let (mut target, file) = (Target::open(&location.url)?, key_file.path(connection));
            let token = files::read_text(&arguments.token_file.to_string_lossy())?;
            let client = connection.bootstrap_client(token.trim())?;
            let found = progress.show(verify(&mut target, &file, &progress)).await?;
            let plan = restore::Plan {
                members: arguments.members.into_iter().map(MemberArgument::member).collect(),
                replicas: arguments.replicas,
            };
            let progress = Progress::default();
            let cluster = restore::restore(&client, &target, &found, plan, &progress).await?;
            restored(&found, &cluster, out)
        }
    }
}

/// Gives `target` its key, reads all objects and returns the manifest. Fails if an object is missing or has changed.
async fn verify(
    target: &mut Target,
    key_file: &Path,
    progress: &Progress,
) -> Result<Manifest, Failure> {
    let manifest = manifest::read(target).await?;
    target.key = key::open(target, &manifest, key_file)?;
    progress.expect(manifest.groups.len());
    for group in &manifest.groups {
        let mut objects = objects::Reader::new(target, group, progress);
        while objects.next().await?.is_some() {}
        progress.group_done();
    }
    for part in manifest.parts() {
        objects::read(target, part, progress).await?;
    }
    Ok(manifest)
}

fn show(
    manifest: &Manifest,
    state: &str,
    key_file: &Path,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let Manifest { backup, cluster, shards, began, .. } = manifest;
    let (records, bytes) = (manifest.records(), manifest.bytes());
    let key = manifest.encryption.as_ref().map(|wrapped| &wrapped.key);
    if out.form() == Form::Json {
        return out.json(&json!({
            "backup": backup, "cluster": cluster, "began": began, "shards": shards,
            "records": records, "bytes": bytes, "encryptionKey": key,
        }));
    }
    let (shards, records) = (counted(u64::from(*shards), "shard"), counted(records, "record"));
    let mib = bytes.div_ceil(1 << 20);
    out.line(&format!(
        "Backup {backup} of cluster {cluster} is {state}: {shards}, {records}, {mib} MiB"
    ))?;
    out.line(&format!("It has everything that was acknowledged before {began}"))?;
    out.line(&match key {
        Some(key) => format!(
            "It cannot be restored without key {key} of {}: keep a copy of that file on another machine",
            key_file.display()
        ),
        None => "It is not encrypted, and contains all keys of the cluster: keep it secret".to_owned(),
    })
}

fn restored(manifest: &Manifest, cluster: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    let Manifest { backup, began, .. } = manifest;
    if out.form() == Form::Json {
        return out.json(&json!({ "clusterId": cluster, "backup": backup, "began": began }));
    }
    out.line(&format!("Cluster {cluster} was restored from backup {backup}, as of {began}"))?;
    out.line("Policies, authorities and devices have their former keys")?;
    out.line(crate::resume::HELD)
}
