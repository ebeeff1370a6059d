//! `drover cluster key`: creates, rotates and prints a key file on this machine. Also the lines about encryption in the status.
//!
//! These commands call no hub. A node reads its key file every second and follows it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use drover_base::encryption::{self, DEV_FILE, Key, KeyFile, USUAL_FILE};
use drover_proto::admin::{ClusterStatus, NodeStatus};
use serde_json::json;

use crate::Failure;
use crate::client::HubArguments;
use crate::output::{Form, Output, printable};

#[derive(Debug, Args)]
pub(crate) struct KeyFileArgument {
    /// The file with the encryption keys [default: that of the profile's hub, or else /etc/drover-keys/encryption.key].
    #[arg(long, env = "DROVER_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyFileArgument {
    pub(crate) fn path(&self, connection: &HubArguments) -> PathBuf {
        let of_profile =
            || connection.profile_file(DEV_FILE).or_else(|| connection.key_file_of_node());
        self.key_file.clone().or_else(of_profile).unwrap_or_else(|| USUAL_FILE.into())
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a key file. It never replaces one.
    Create(KeyFileArgument),
    /// Print the key file with its secret keys, to keep a copy in a safe place.
    Export(KeyFileArgument),
    /// Put a new key first. Nodes that use the file change to it while they serve. Former keys stay, for older backups.
    Rotate(KeyFileArgument),
    /// Remove a former key. Backups and stopped nodes that still need it can no longer be opened with this file.
    Remove {
        /// The id of the key.
        id: String,
        #[command(flatten)]
        file: KeyFileArgument,
    },
}

impl From<encryption::Error> for Failure {
    fn from(error: encryption::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

pub(crate) fn call(
    command: &Command,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let (Command::Create(file)
    | Command::Export(file)
    | Command::Rotate(file)
    | Command::Remove { file, .. }) = command;
    let path = file.path(connection);
    let (keys, advice) = match command {
        Command::Create(_) => (KeyFile::create(&path)?, "Keep a copy of it on another machine"),
        Command::Export(_) => return export(&path, out),
        Command::Rotate(_) => (
            KeyFile::read(&path)?.rotate()?,
            "Update your copy of it now. drover cluster status shows which key each node uses",
        ),
        Command::Remove { id, .. } => (
            KeyFile::read(&path)?.remove(id)?,
            "Keep your copy of the removed key while backups need it",
        ),
    };
    let (key, path) = (keys.current().id(), path.display().to_string());
    let former: Vec<_> = keys.keys().skip(1).map(Key::id).collect();
    let text = format!("{path} encrypts with key {key}. {advice}");
    out.either(&json!({ "file": path, "key": key, "formerKeys": former }), &text)
}

/// The output names the file, because a machine can have several.
fn export(path: &Path, out: &mut Output<'_>) -> Result<(), Failure> {
    let (keys, file) = (KeyFile::read(path)?, path.display().to_string());
    let text = keys.text();
    match out.form() {
        Form::Json => out.json(&json!({ "file": file, "key": keys.current().id(), "text": text })),
        Form::People => {
            out.line(&format!("# A copy of {file}"))?;
            text.lines().try_for_each(|line| out.line(line))
        }
    }
}

/// A line that says which reachable nodes encrypt their secrets, and with which keys.
pub(crate) fn summary(status: &ClusterStatus) -> String {
    let mut nodes = BTreeMap::<String, Vec<String>>::new();
    for node in status.nodes.iter().filter(|node| node.reachable) {
        let number = node.member.as_ref().map(|member| member.number.to_string());
        nodes.entry(state(node)).or_default().extend(number);
    }
    let part = |(state, numbers): (&String, &Vec<String>)| match (nodes.len(), numbers.len()) {
        (1, _) => state.clone(),
        (_, 1) => format!("{state} at node {}", numbers[0]),
        _ => format!("{state} at nodes {}", numbers.join(", ")),
    };
    format!("Secrets: {}", nodes.iter().map(part).collect::<Vec<_>>().join("; "))
}

fn state(node: &NodeStatus) -> String {
    match (&*printable(&node.encryption_key), node.encrypting) {
        ("", _) => "not encrypted".to_owned(),
        (key, true) => format!("being encrypted with key {key}"),
        (key, false) => format!("encrypted with key {key}"),
    }
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::Member;

    use super::*;

    #[test]
    fn the_status_names_nodes_only_if_they_differ() {
        let of = |nodes: &[(&str, bool)]| {
            let node = |(&(key, encrypting), number): (&(&str, bool), u32)| NodeStatus {
                member: Some(Member { number, ..Member::default() }),
                reachable: true,
                encryption_key: key.to_owned(),
                encrypting,
                ..NodeStatus::default()
            };
            let nodes = nodes.iter().zip(1..).map(node).chain([NodeStatus::default()]).collect();
            summary(&ClusterStatus { nodes, ..ClusterStatus::default() })
        };
        assert_eq!(of(&[("a1", false), ("a1", false)]), "Secrets: encrypted with key a1");
        assert_eq!(
            of(&[("", false), ("b2", true), ("", false)]),
            "Secrets: being encrypted with key b2 at node 2; not encrypted at nodes 1, 3"
        );
    }
}
