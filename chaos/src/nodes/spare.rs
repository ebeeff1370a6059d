//! A node that joins an existing cluster with an empty folder. After its removal it can join again as a new member.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use drover_proto::admin::members_client::MembersClient;
use drover_proto::admin::{
    CreateJoinTokenRequest, DrainNodeRequest, RebuildReplicaRequest, RemoveNodeRequest,
    ScrubHistoryRequest, SplitGroupRequest, UndrainNodeRequest,
};
use tokio::process::Command;

use super::admin::Admin;
use super::files::Layout;
use super::{NodeSetup, program};
use crate::process::Process;

/// Longer than any attempt to join takes.
const TOKEN_TTL_S: u32 = 300;

/// A place for such nodes, one after the other. Dropping it ends the process.
pub struct Spare {
    program: PathBuf,
    home: PathBuf,
    setup: NodeSetup,
    lives: u32,
    process: Option<Process>,
}

impl Spare {
    pub(super) fn new(layout: &Layout, setup: NodeSetup) -> anyhow::Result<Self> {
        let home = layout.write_spare(&setup)?;
        Ok(Self { program: program::find()?, home, setup, lives: 0, process: None })
    }

    /// Starts a node with an empty folder, which joins with `token`. The previous node must have ended.
    pub fn join(&mut self, token: &str) -> anyhow::Result<()> {
        ensure!(self.process.is_none(), "the last one still lives here");
        self.lives += 1;
        let words = self.setup.wrapper.iter().map(AsRef::as_ref);
        let mut words = words.chain([self.program.as_os_str()]);
        let mut command = Command::new(words.next().expect("the program itself is a word"));
        command.args(words).envs(self.setup.environment.iter().cloned());
        command.args(["node", "--stop-at-end-of-input", "--config"]);
        command.arg(self.home.join("node.toml")).arg("--data").arg(self.data());
        command.env("DROVER_JOIN_TOKEN", token);
        command.env("DROVER_KEY_FILE", self.home.join("encryption.key"));
        let process = Process::start("the node that joins", &mut command, &self.home.join("log"));
        self.process = Some(process?);
        Ok(())
    }

    /// Its node number; `None` until it is a member.
    pub fn number(&self) -> Option<u32> {
        let text = fs::read_to_string(self.data().join("identity/node")).ok()?;
        text.split('.').next()?.parse().ok()
    }

    /// Whether a node is running here. A node that has ended by itself is not.
    pub fn is_up(&mut self) -> anyhow::Result<bool> {
        match &mut self.process {
            Some(process) => Ok(!process.has_ended()?),
            None => Ok(false),
        }
    }

    /// Kills the node and deletes its data.
    pub async fn end(&mut self) -> anyhow::Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill().await?;
        }
        let data = self.data();
        if data.exists() {
            fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
        }
        Ok(())
    }

    pub fn data(&self) -> PathBuf {
        self.home.join(format!("data-{}", self.lives))
    }
}

impl Admin {
    pub async fn join_token(&self) -> anyhow::Result<String> {
        let made = self
            .anywhere(async |node| {
                let request = self.request(CreateJoinTokenRequest { ttl_seconds: TOKEN_TTL_S });
                MembersClient::new(node).create_join_token(request).await
            })
            .await?;
        Ok(made.into_inner().token)
    }

    pub async fn drain(&self, number: u32) -> anyhow::Result<()> {
        self.anywhere(async |node| {
            let request = self.request(DrainNodeRequest { number, keep_replicas: false });
            MembersClient::new(node).drain_node(request).await.map(drop)
        })
        .await
    }

    pub async fn undrain(&self, number: u32) -> anyhow::Result<()> {
        self.anywhere(async |node| {
            let request = self.request(UndrainNodeRequest { number });
            MembersClient::new(node).undrain_node(request).await.map(drop)
        })
        .await
    }

    pub async fn remove(&self, number: u32) -> anyhow::Result<()> {
        self.anywhere(async |node| {
            let request = self.request(RemoveNodeRequest { number });
            MembersClient::new(node).remove_node(request).await.map(drop)
        })
        .await
    }

    /// Makes `shard` the first one of a new Raft group.
    pub async fn split(&self, shard: u32) -> anyhow::Result<()> {
        self.anywhere(async |node| {
            let request = self.request(SplitGroupRequest { shard });
            MembersClient::new(node).split_group(request).await.map(drop)
        })
        .await
    }

    /// Lets every node begin to check all its files.
    pub async fn scrub(&self) -> anyhow::Result<()> {
        let answer = self
            .anywhere(async |node| {
                MembersClient::new(node).scrub_history(self.request(ScrubHistoryRequest {})).await
            })
            .await?;
        let silent = answer.into_inner().unreachable_nodes;
        ensure!(silent.is_empty(), "nodes {silent:?} do not answer");
        Ok(())
    }

    /// Rebuilds a stopped replica from the others.
    pub async fn rebuild(&self, number: u32, shard: u32) -> anyhow::Result<()> {
        self.anywhere(async |node| {
            let request = self.request(RebuildReplicaRequest { number, shard });
            MembersClient::new(node).rebuild_replica(request).await.map(drop)
        })
        .await
    }
}
