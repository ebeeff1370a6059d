//! `drover cluster backup`: its arguments and its output. All data passes through this program, so the nodes need no access to
//! the target.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use drover_base::clock::{self, timestamp};
use drover_base::encryption::KeyFile;
use drover_core::ids::{LogTime, Span};
use drover_proto::admin::ClusterStatus;
use drover_proto::admin::GroupRecords;
use serde_json::{Value, json};

use super::lock::Lock;
use super::manifest::{self, Manifest};
use super::progress::Progress;
use super::target::Target;
use super::{create, files, key, objects, prune, repair, restore, source};
use crate::Failure;
use crate::client::HubArguments;
use crate::cluster::MemberArgument;
use crate::encryption::KeyFileArgument;
use crate::firmware::bar::size;
use crate::json::time_text;
use crate::output::{Form, Output, Table, counted};

/// Where backups are.
#[derive(Debug, Args)]
pub(crate) struct Location {
    /// A folder, or a URL: `file:///folder`, `s3://bucket/folder`, `az://container/folder`, `gs://bucket/folder`. Credentials come
    /// from the environment: `AWS_ACCESS_KEY_ID`, `AZURE_STORAGE_ACCOUNT_NAME`, `GOOGLE_SERVICE_ACCOUNT` and so on.
    #[arg(value_name = "URL")]
    url: String,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up the running cluster to a folder or bucket. History and firmware that earlier backups have stored there are not
    /// copied again.
    Create(Create),
    /// List the backups in a folder or bucket, the newest first.
    List(Location),
    /// Show a backup and the files that it lacks, without checking it.
    Get(Chosen),
    /// Check that a backup is complete and undamaged, and that the key file opens it.
    Verify(Existing),
    /// Create a cluster from a backup, on nodes without data. Use it in place of `init`.
    Restore(Restore),
    /// Return lost files of history to the running cluster, from any backup that has them.
    Repair {
        #[command(flatten)]
        location: Location,
        #[command(flatten)]
        key_file: KeyFileArgument,
    },
    /// Remove old and unfinished backups, and the files that only they need.
    Prune {
        #[command(flatten)]
        location: Location,
        /// Backups to keep of each cluster. Its newest backup that lacks no file is always kept.
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        keep: u32,
    },
    /// Remove one backup, and the files that only it needs.
    Delete {
        #[command(flatten)]
        location: Location,
        /// The id of the backup, or its number.
        #[arg(long, value_name = "ID")]
        backup: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Chosen {
    #[command(flatten)]
    location: Location,
    /// The id of the backup, or its number [default: the latest].
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
}

impl Chosen {
    async fn open(&self) -> Result<(Target, Manifest), Failure> {
        let target = Target::open(&self.location.url)?;
        let id = manifest::find(&target, self.backup.as_deref()).await?;
        let manifest = manifest::read(&target, &id).await?;
        Ok((target, manifest))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    #[command(flatten)]
    location: Location,
    #[command(flatten)]
    encryption: key::Choice,
}

/// A backup to read, and the file with its key.
#[derive(Debug, Args)]
pub(crate) struct Existing {
    #[command(flatten)]
    chosen: Chosen,
    #[command(flatten)]
    key_file: KeyFileArgument,
}

#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    existing: Existing,
    /// Restore even if files of history or firmware are missing or damaged. The hub then reports them as lost.
    #[arg(long)]
    accept_loss: bool,
    /// Also undo the deletions, erasures and changes of credentials since the backup, such as those of a mistake or an intruder.
    #[arg(long)]
    without_revocations: bool,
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

/// Decodes the records of one group of a backup as a restore does, and gets `None` after the last. The error says what is wrong.
pub type GroupCheck = Box<dyn FnMut(Option<GroupRecords>) -> Result<(), String> + Send>;
/// Begins the check of a group. The program provides it, because only the cluster's code knows the records.
pub type CheckGroup = fn(Span) -> GroupCheck;

pub(crate) async fn call(
    command: Command,
    check: CheckGroup,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let progress = Progress::default();
    match command {
        Command::Create(arguments) => Box::pin(back_up(arguments, connection, out)).await,
        Command::List(location) => list(&Target::open(&location.url)?, out).await,
        Command::Get(chosen) => show(&chosen.open().await?.1, "finished", out),
        Command::Verify(Existing { chosen, key_file }) => {
            let (mut target, found) = chosen.open().await?;
            let found = verify(&mut target, found, &key_file.path(connection), check).await?;
            show(&found, "whole", out)?;
            found.require_whole()
        }
        Command::Restore(arguments) => {
            Box::pin(bring_back(arguments, check, connection, out)).await
        }
        Command::Repair { location, key_file } => {
            let (mut target, file) = (Target::open(&location.url)?, key_file.path(connection));
            let client = connection.client()?;
            manifest::find(&target, None).await?;
            let (repaired, lost) =
                progress.show(repair::repair(&client, &mut target, &file, &progress)).await?;
            let text = format!("Repaired {}", counted(repaired.len() as u64, "file"));
            out.either(&json!({ "repaired": repaired, "lost": lost }), &text)?;
            let Some((name, problem)) = lost.first_key_value() else { return Ok(()) };
            let count = counted(lost.len() as u64, "file");
            Err(Failure::Failed(format!(
                "{count} cannot be repaired: see drover history status. {name}: {problem}"
            )))
        }
        Command::Prune { location, keep } => {
            remove(&Target::open(&location.url)?, None, keep, out).await
        }
        Command::Delete { location, backup } => {
            let target = Target::open(&location.url)?;
            let id = manifest::find(&target, Some(&backup)).await?;
            remove(&target, Some(id), u32::MAX, out).await
        }
    }
}

/// Does work under the lock of a target, and releases the lock even after Ctrl-C.
async fn locked<T>(
    target: &Target,
    work: impl AsyncFnOnce(&Lock<'_>, &Progress) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let lock = Lock::new(target, &format!("command-{:016x}", rand::random::<u64>()));
    let progress = Progress::default();
    let done = progress.show(lock.hold(&progress, Box::pin(work(&lock, &progress)))).await;
    lock.release().await;
    done
}

async fn back_up(
    Create { location, encryption }: Create,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let (mut target, client) = (Target::open(&location.url)?, connection.client()?);
    if let Some(file) = encryption.key_file(connection, &client.cluster_status().await?)? {
        target.key = Some(KeyFile::read(&file)?.current().clone());
    }
    let made = locked(&target, async |lock, progress| {
        let now = LogTime::new(clock::unix_ms());
        source::holding_files(&client, create(&client, lock, now, progress)).await
    });
    let made = made.await.map_err(|failure| {
        Failure::Failed(format!(
            "{failure}; no backup was made, and the next one reuses any copied files"
        ))
    })?;
    show(&made, "written", out)?;
    made.require_whole()
}

async fn bring_back(
    arguments: Restore,
    check: CheckGroup,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let Existing { chosen, key_file } = arguments.existing;
    let token = crate::files::read_text(&arguments.token_file.to_string_lossy())?;
    let client = connection.bootstrap_client(token.trim())?;
    let (mut target, found) = chosen.open().await?;
    // The latest backup may be that of an empty hub, which has started with the settings of the lost one.
    if chosen.backup.is_none()
        && all(&target).await?.iter().any(|it| it["cluster"] != found.cluster)
    {
        return Err(Failure::Usage(format!(
            "{} has backups of several clusters: see drover cluster backup list, and choose one with --backup",
            target.name()
        )));
    }
    let found = verify(&mut target, found, &key_file.path(connection), check).await?;
    if !arguments.accept_loss {
        found.require_whole()?;
    }
    let journal = if arguments.without_revocations {
        None
    } else {
        let keys = KeyFile::read(&key_file.path(connection)).ok();
        Some(super::journal::read(&target, keys.as_ref(), found.key.is_none()).await?)
    };
    let plan = restore::Plan {
        journal,
        members: arguments.members.into_iter().map(MemberArgument::member).collect(),
        replicas: arguments.replicas,
    };
    let cluster = restore::restore(&client, &target, &found, plan, &Progress::default()).await?;
    restored(&found, &cluster, out)
}

/// Gives `target` its key, and reads the whole backup. Damaged records are an error. Damaged files are returned as lacking.
async fn verify(
    target: &mut Target,
    mut manifest: Manifest,
    key_file: &Path,
    check: CheckGroup,
) -> Result<Manifest, Failure> {
    target.key = key::open(target, &manifest, key_file)?;
    let progress = Progress::default();
    let reading = async {
        progress.expect(manifest.groups.len(), "groups");
        for group in &manifest.groups {
            let mut objects = objects::Reader::new(target, group, &progress);
            let span = group.span().ok_or_else(|| target.broken("it has an impossible group"))?;
            let mut check = check(span);
            let mut check = |records| check(records).map_err(|problem| target.broken(&problem));
            while let Some(messages) = objects.next().await? {
                messages.into_iter().try_for_each(|records| check(Some(records)))?;
            }
            check(None)?;
            progress.one_done();
        }
        files::verify(target, &manifest.files, &progress).await
    };
    let mut damaged = progress.show(reading).await?;
    manifest.files.retain(|name, _| !damaged.contains_key(name));
    manifest.lacking.append(&mut damaged);
    Ok(manifest)
}

/// Deletes the backup `id`, if there is one, and prunes.
async fn remove(
    target: &Target,
    id: Option<String>,
    keep: u32,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let pruned = locked(target, async |lock, progress| {
        if let Some(id) = &id {
            manifest::delete(target, id).await?;
        }
        prune(lock, keep, progress).await
    });
    let prune::Pruned { mut backups, bytes } = pruned.await?;
    backups.extend(id);
    let text =
        format!("Removed {}, and freed {}", counted(backups.len() as u64, "backup"), size(bytes));
    out.either(&json!({ "removed": backups, "bytes": bytes }), &text)
}

/// Describes the readable backups, and warns of the others.
async fn all(target: &Target) -> Result<Vec<Value>, Failure> {
    let mut all = Vec::new();
    for id in manifest::ids(target).await? {
        match manifest::read(target, &id).await {
            Ok(manifest) => all.push(described(&manifest)),
            Err(failure) => eprintln!("drover: skipping backup {id}: {failure}"),
        }
    }
    Ok(all)
}

async fn list(target: &Target, out: &mut Output<'_>) -> Result<(), Failure> {
    let row = |it: &Value, table: &mut Table| {
        let texts = ["backup", "began", "cluster", "encryptionKey"]
            .map(|name| it[name].as_str().unwrap_or_default().to_owned());
        let sizes = ["bytes", "addedBytes"].map(|name| size(it[name].as_u64().unwrap_or(0)));
        let lacking = it["lacking"].as_object().map_or(0, serde_json::Map::len).to_string();
        table.row(texts.into_iter().chain(sizes).chain([lacking]));
    };
    let header = ["BACKUP", "BEGAN", "CLUSTER", "KEY", "SIZE", "ADDED", "LACKING"];
    out.list(&all(target).await?, Value::clone, &header, row)
}

fn began(manifest: &Manifest) -> String {
    time_text(&timestamp(manifest.began()))
}

fn described(manifest: &Manifest) -> Value {
    let Manifest { backup, cluster, shards, added_bytes, key, lacking, files, .. } = manifest;
    json!({
        "backup": backup, "cluster": cluster, "began": began(manifest), "shards": shards,
        "records": manifest.records(), "files": files.len(), "bytes": manifest.bytes(),
        "addedBytes": added_bytes, "encryptionKey": key, "lacking": lacking,
    })
}

fn show(manifest: &Manifest, state: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&described(manifest));
    }
    let Manifest { backup, cluster, lacking, .. } = manifest;
    let (state, other) = if lacking.is_empty() { (state, "") } else { ("incomplete", " else") };
    out.line(&format!(
        "Backup {backup} of cluster {cluster} is {state}: {}, {}, {}, {} ({} added)",
        counted(manifest.shards.into(), "shard"),
        counted(manifest.records(), "record"),
        counted(manifest.files.len() as u64, "file"),
        size(manifest.bytes()),
        size(manifest.added_bytes),
    ))?;
    show_lacking(manifest, out)?;
    out.line(&format!(
        "It has everything{other} that was acknowledged before {}",
        began(manifest)
    ))?;
    out.line(&match &manifest.key {
        Some(key) => format!("It cannot be restored without key {key}: keep a copy of the key file on another machine"),
        None => "It is not encrypted, and contains all keys of the cluster: keep it secret".to_owned(),
    })
}

fn show_lacking(manifest: &Manifest, out: &mut Output<'_>) -> Result<(), Failure> {
    manifest.lacking.iter().try_for_each(|(name, why)| out.line(&format!("It lacks {name}: {why}")))
}

/// The line of `drover cluster status`.
pub(crate) fn summary(status: &ClusterStatus) -> String {
    let Some(it) = &status.backups else { return "Backups: not scheduled".to_owned() };
    let every = humantime::format_duration(Duration::from_secs(it.every_seconds));
    let last = it.last_success.as_ref().map_or_else(|| "none".to_owned(), time_text);
    let failing = if it.problem.is_empty() { "" } else { "; failing at " };
    format!("Backups: every {every}, last success: {last}{failing}{}", it.problem)
}

fn restored(manifest: &Manifest, cluster: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    let (Manifest { backup, lacking, .. }, began) = (manifest, began(manifest));
    if out.form() == Form::Json {
        return out.json(
            &json!({ "clusterId": cluster, "backup": backup, "began": began, "lacking": lacking }),
        );
    }
    out.line(&format!("Cluster {cluster} was restored from backup {backup}, as of {began}"))?;
    show_lacking(manifest, out)?;
    out.line(crate::resume::PAUSED)
}
