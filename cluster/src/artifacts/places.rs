//! The places that hold files of artifacts: this node, its peers and the bucket. All three can list, get and put.
//!
//! A file is checked against its name whenever it is read whole or arrives from a peer. A damaged file is removed, so that a
//! repair or a new upload sees it as missing.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::definitions::{Firmware, Kind};
use drover_core::ids::{GroupId, NodeId};
use drover_core::meta::Meta;
use drover_proto::cluster::artifact_request::Action;
use drover_proto::cluster::{ArtifactRequest, ArtifactResponse};
use tokio::time::timeout;
use tracing::warn;

use super::digest::{Digest, File};
use super::manifest::Manifest;
use super::objects::Objects;
use super::{Artifacts, unavailable};
use crate::error::{Error, error_of, failure_of};
use crate::metrics;

/// Time limit of one call to a place. A part needs 400 kbit/s to arrive in time.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Files that one call removes.
const REMOVALS_MAX: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ArtifactLocation {
    Here,
    Peer(NodeId),
    Bucket,
}

/// This node's folder or the bucket, with a time limit and the place's name in errors.
pub(super) struct Store<'a> {
    objects: &'a dyn Objects,
    /// The start of every path.
    root: String,
    name: String,
}

impl Store<'_> {
    pub(super) async fn artifacts(&self) -> Result<Vec<Digest>, Error> {
        let names = self.call(self.objects.list(self.root.trim_end_matches('/'))).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    pub(super) async fn files(&self, artifact: Digest) -> Result<BTreeSet<File>, Error> {
        let names = self.call(self.objects.list(&format!("{}{artifact}", self.root))).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    pub(super) async fn remove(&self, artifact: Digest, files: &[File]) -> Result<(), Error> {
        for files in files.chunks(REMOVALS_MAX) {
            let paths: Vec<_> = files.iter().map(|file| self.path(artifact, *file)).collect();
            self.call(self.objects.remove(&paths)).await?;
        }
        Ok(())
    }

    fn path(&self, artifact: Digest, file: File) -> String {
        format!("{}{artifact}/{file}", self.root)
    }

    async fn call<T>(&self, call: impl Future<Output = Result<T, String>>) -> Result<T, Error> {
        let late = |_| Err(format!("no answer within {CALL_TIMEOUT:?}"));
        let result = timeout(CALL_TIMEOUT, call).await.unwrap_or_else(late);
        result.map_err(|problem| unavailable(format!("{} has failed: {problem}", self.name)))
    }
}

impl Artifacts {
    pub(super) fn meta(&self) -> Result<Arc<Meta>, Error> {
        self.groups.meta().borrow().clone().ok_or(Error::NotInitialized)
    }

    pub(super) fn folder(&self) -> Store<'_> {
        let name = format!("the folder of artifacts at node {}", self.node);
        Store { objects: &*self.settings.folder, root: String::new(), name }
    }

    /// The bucket for [`ArtifactLocation::Bucket`], otherwise this node's folder. Each cluster has a folder of its own in the bucket: a
    /// restored cluster with the same settings must not remove the artifacts of the original.
    pub(super) fn store(&self, place: ArtifactLocation) -> Result<Store<'_>, Error> {
        let Some(bucket) =
            self.settings.bucket.as_deref().filter(|_| place == ArtifactLocation::Bucket)
        else {
            return Ok(self.folder());
        };
        let root = format!("{}/", self.meta()?.cluster_id);
        Ok(Store { objects: bucket, root, name: "the bucket in firmware.url".to_owned() })
    }

    pub(super) fn place_of(&self, node: NodeId) -> ArtifactLocation {
        if node == self.node { ArtifactLocation::Here } else { ArtifactLocation::Peer(node) }
    }

    pub(super) fn leader(&self) -> Result<ArtifactLocation, Error> {
        let leader = self.groups.get(GroupId::Meta).and_then(|g| g.leadership().borrow().leader);
        leader.map(|node| self.place_of(node)).ok_or(Error::NoLeader { group: GroupId::Meta })
    }

    /// The artifacts that firmware names, as far as this node knows.
    pub(super) fn referenced(&self) -> BTreeSet<Digest> {
        let definitions = self.groups.definitions().all_of(Kind::Firmware);
        let artifacts =
            definitions.iter().filter_map(|d| d.firmware()).flat_map(Firmware::artifacts);
        artifacts.filter_map(|artifact| artifact.sha256.parse().ok()).collect()
    }

    /// The same for one artifact, by the current state. `place` must lead the meta group.
    pub(super) async fn is_referenced(
        &self,
        place: ArtifactLocation,
        artifact: Digest,
    ) -> Result<bool, Error> {
        if let ArtifactLocation::Peer(node) = place {
            return Ok(self.ask(node, request(Action::Check, artifact)).await?.is_referenced);
        }
        let group = GroupId::Meta;
        let led = self.groups.led(group).ok_or(Error::NoLeader { group })?;
        led.read_barrier().await.map_err(|error| error_of(group, failure_of(error)))?;
        Ok(self.referenced().contains(&artifact))
    }

    /// Begins the grace time of an artifact anew, and lists its files. A node keeps the listed files at least that long.
    pub(super) async fn keep(
        &self,
        place: ArtifactLocation,
        artifact: Digest,
    ) -> Result<BTreeSet<File>, Error> {
        if let ArtifactLocation::Peer(node) = place {
            let files = self.ask(node, request(Action::Keep, artifact)).await?.files;
            return Ok(files.iter().filter_map(|name| name.parse().ok()).collect());
        }
        self.touch(artifact).await;
        self.store(place)?.files(artifact).await
    }

    /// A checked copy. `None`: the place has none, or had a damaged one.
    pub(super) async fn get(
        &self,
        place: ArtifactLocation,
        artifact: Digest,
        file: File,
    ) -> Result<Option<Bytes>, Error> {
        if let ArtifactLocation::Peer(node) = place {
            let get = ArtifactRequest { file: file.to_string(), ..request(Action::Get, artifact) };
            let Some(bytes) = self.ask(node, get).await?.data else { return Ok(None) };
            return Ok(self.is_intact(artifact, file, &bytes).await?.then_some(bytes));
        }
        let store = self.store(place)?;
        let path = store.path(artifact, file);
        let Some(bytes) = store.call(store.objects.get(&path)).await? else { return Ok(None) };
        if self.is_intact(artifact, file, &bytes).await? {
            return Ok(Some(bytes));
        }
        warn!(%artifact, %file, place = store.name, "removing a damaged file of an artifact");
        metrics::artifact_file_damaged();
        store.remove(artifact, &[file]).await?;
        self.damaged.notify_one();
        Ok(None)
    }

    /// Success: the file is durable at that place.
    pub(super) async fn put(
        &self,
        place: ArtifactLocation,
        artifact: Digest,
        file: File,
        data: Bytes,
    ) -> Result<(), Error> {
        match place {
            ArtifactLocation::Peer(node) => {
                let file = file.to_string();
                let put = ArtifactRequest { file, data, ..request(Action::Put, artifact) };
                return self.ask(node, put).await.map(drop);
            }
            ArtifactLocation::Here => self.check_room()?,
            ArtifactLocation::Bucket => {}
        }
        self.touch(artifact).await;
        let store = self.store(place)?;
        store.call(store.objects.put(&store.path(artifact, file), data)).await
    }

    /// Bytes of a file at this node, unchecked.
    pub(super) async fn get_range(
        &self,
        artifact: Digest,
        file: File,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, Error> {
        let store = self.folder();
        store.call(store.objects.get_range(&store.path(artifact, file), range)).await
    }

    /// Artifacts stop at twice the reserve. So they never fill the disk so far that it refuses telemetry.
    pub(super) fn check_room(&self) -> Result<(), Error> {
        let usage = self.storage.usage().map_err(|error| unavailable(error.to_string()))?;
        if usage.free_bytes > usage.reserve_bytes.saturating_mul(2) {
            return Ok(());
        }
        Err(Error::DiskFull { node: self.node.to_string(), free_bytes: usage.free_bytes })
    }

    /// Answers the request of a peer.
    pub(crate) async fn serve(&self, request: ArtifactRequest) -> ArtifactResponse {
        let mut response = ArtifactResponse::default();
        match self.carry_out(request, &mut response).await {
            Ok(()) => {}
            Err(Error::DiskFull { free_bytes, .. }) => response.free_bytes = Some(free_bytes),
            Err(Error::FileUnavailable { problem }) => response.problem = problem,
            Err(error) => response.problem = format!("node {} has failed: {error}", self.node),
        }
        response
    }

    async fn carry_out(
        &self,
        request: ArtifactRequest,
        response: &mut ArtifactResponse,
    ) -> Result<(), Error> {
        let (here, artifact) = (ArtifactLocation::Here, request.artifact.parse()?);
        match request.action() {
            Action::Keep => {
                let files = self.keep(here, artifact).await?;
                response.files = files.iter().map(File::to_string).collect();
            }
            Action::Get => response.data = self.get(here, artifact, request.file.parse()?).await?,
            Action::Put => {
                let file = request.file.parse()?;
                if !self.is_intact(artifact, file, &request.data).await? {
                    return Err(unavailable(format!("{file} was damaged on its way to a node")));
                }
                self.put(here, artifact, file, request.data).await?;
            }
            Action::Check => response.is_referenced = self.is_referenced(here, artifact).await?,
            Action::Unspecified | Action::History => {
                return Err(unavailable("the request is unknown".to_owned()));
            }
        }
        Ok(())
    }

    async fn ask(&self, node: NodeId, request: ArtifactRequest) -> Result<ArtifactResponse, Error> {
        let response = self.peers.transfer(node, request, CALL_TIMEOUT).await;
        let response = response.map_err(|error| unavailable(error.to_string()))?;
        if let Some(free_bytes) = response.free_bytes {
            return Err(Error::DiskFull { node: node.to_string(), free_bytes });
        }
        if response.problem.is_empty() { Ok(response) } else { Err(unavailable(response.problem)) }
    }

    /// Waits for a removal that is under way. No later one takes this artifact within the grace time.
    async fn touch(&self, artifact: Digest) {
        let _no_removal = self.removal.read().await;
        self.needed.touch(artifact);
    }

    async fn is_intact(&self, artifact: Digest, file: File, bytes: &Bytes) -> Result<bool, Error> {
        let bytes = bytes.clone();
        self.compute(move || match file {
            File::Manifest => Manifest::decode(artifact, &bytes).is_some(),
            File::Part(digest) => Digest::of(&bytes) == digest,
        })
        .await
    }
}

fn request(action: Action, artifact: impl fmt::Display) -> ArtifactRequest {
    ArtifactRequest { action: action.into(), artifact: artifact.to_string(), ..Default::default() }
}
