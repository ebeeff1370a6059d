//! Uploads: stores parts durably, and makes an artifact of them.
//!
//! An upload has no state but its files. A part is stored under its own hash, and the manifest only after the check. So an upload
//! that claims a wrong SHA-256 cannot damage a stored artifact.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::firmware::Artifact;
use drover_core::ids::NodeId;
use drover_core::meta::Meta;
use futures::future::join_all;
use futures::stream::{self, StreamExt as _};

use super::digest::{Digest, File};
use super::manifest::{Builder, Manifest};
use super::places::ArtifactLocation;
use super::{ARTIFACT_BYTES_MAX, Artifacts, PART_BYTES, invalid, unavailable};
use crate::error::Error;

const PARTS_MAX: usize = (ARTIFACT_BYTES_MAX / PART_BYTES as u64) as usize;
/// Parts that are read ahead while an upload is checked.
const READ_AHEAD: usize = 2;

/// The files of one artifact at each place whose copies count as durable.
struct Survey {
    places: Vec<(ArtifactLocation, BTreeSet<File>)>,
}

impl Survey {
    fn holders(&self, file: File) -> Vec<ArtifactLocation> {
        let holders = self.places.iter().filter(|(_, files)| files.contains(&file));
        holders.map(|(place, _)| *place).collect()
    }

    /// A part that occurs several times is listed once.
    fn missing(&self, parts: &[Digest]) -> Vec<u32> {
        let mut seen = BTreeSet::new();
        let mut is_missing = |part| seen.insert(part) && self.holders(File::Part(part)).is_empty();
        (0..).zip(parts).filter(|(_, part)| is_missing(**part)).map(|(index, _)| index).collect()
    }

    fn check_complete(&self, parts: &[Digest]) -> Result<(), Error> {
        let Some(first) = self.missing(parts).first().copied() else { return Ok(()) };
        Err(invalid("parts", format!("part {first} is not stored: begin the upload again")))
    }
}

impl Artifacts {
    pub(crate) async fn missing_parts(
        &self,
        artifact: Digest,
        parts: &[Digest],
    ) -> Result<Vec<u32>, Error> {
        check_count(parts)?;
        Ok(self.survey(artifact).await?.missing(parts))
    }

    pub(crate) async fn put_part(&self, artifact: Digest, part: Bytes) -> Result<(), Error> {
        if !(1..=PART_BYTES).contains(&part.len()) {
            let problem = format!("a part has 1 to {PART_BYTES} bytes, not {}", part.len());
            return Err(invalid("data", problem));
        }
        if self.settings.bucket.is_some() {
            self.keep(self.leader()?, artifact).await?;
        }
        let bytes = part.clone();
        let digest = self.compute(move || Digest::of(&bytes)).await?;
        self.replicate(artifact, File::Part(digest), part, &[]).await
    }

    pub(crate) async fn finish(
        self: &Arc<Self>,
        artifact: Digest,
        parts: &[Digest],
    ) -> Result<Artifact, Error> {
        check_count(parts)?;
        if let Ok(manifest) = self.manifest(artifact).await {
            return self.secure(artifact, &manifest).await;
        }
        self.survey(artifact).await?.check_complete(parts)?;
        // The check may outlast the caller's connection. It continues, and a repeated request waits for the same one.
        let list: Vec<u8> = parts.iter().flat_map(|part| part.0).collect();
        let (store, parts) = (Arc::clone(self), parts.to_vec());
        let check = move || async move { store.check(artifact, &parts).await.map(Arc::new) };
        let manifest = self.checks.get((artifact, Digest::of(&list)), check).await?;
        self.secure(artifact, &manifest).await
    }

    /// Makes sure that a finished artifact has its copies, and begins its grace time anew.
    pub(crate) async fn confirm(&self, artifact: Digest) -> Result<Artifact, Error> {
        let manifest = self.manifest(artifact).await?;
        self.secure(artifact, &manifest).await
    }

    /// Reads all parts, and returns the manifest if they make up the artifact.
    async fn check(&self, artifact: Digest, parts: &[Digest]) -> Result<Manifest, Error> {
        let files: Vec<_> = parts.iter().copied().map(File::Part).collect();
        let fetches = files.into_iter().map(|file| self.fetch(artifact, file));
        let mut fetched = stream::iter(fetches).buffered(READ_AHEAD).enumerate();
        let mut builder = Builder::new();
        while let Some((index, part)) = fetched.next().await {
            let part = part?;
            if part.len() != PART_BYTES && index + 1 < parts.len() {
                let problem =
                    format!("part {index} is short: all but the last have {PART_BYTES} bytes");
                return Err(invalid("parts", problem));
            }
            builder = self.compute(move || builder.add(&part)).await?;
        }
        let manifest = builder.finish(parts.to_vec());
        let found = &manifest.artifact.sha256;
        if *found != artifact.to_string() {
            let problem = format!("the uploaded bytes have the SHA-256 {found}, not {artifact}");
            return Err(invalid("sha256", problem));
        }
        Ok(manifest)
    }

    /// Adds the copies that are missing. A part may have lost one since it was acknowledged.
    async fn secure(&self, artifact: Digest, manifest: &Manifest) -> Result<Artifact, Error> {
        let survey = self.survey(artifact).await?;
        survey.check_complete(&manifest.parts)?;
        let (copies, _) = self.targets()?;
        for file in manifest.files() {
            let holders = survey.holders(file);
            if holders.len() < copies {
                let bytes = match file {
                    File::Manifest => manifest.encode(),
                    File::Part(_) => self.find(artifact, file).await?.0,
                };
                self.replicate(artifact, file, bytes, &holders).await?;
            }
        }
        Ok(manifest.artifact.clone())
    }

    /// Lists the files of an artifact, and protects them from removal for the grace time. Nodes that do not answer are left out.
    async fn survey(&self, artifact: Digest) -> Result<Survey, Error> {
        let keep = |place| async move { Some((place, self.keep(place, artifact).await.ok()?)) };
        let nodes =
            self.meta()?.members.keys().map(|node| self.place_of(*node)).collect::<Vec<_>>();
        let places = join_all(nodes.into_iter().map(keep)).await.into_iter().flatten().collect();
        if self.settings.bucket.is_none() {
            return Ok(Survey { places });
        }
        // The leader removes artifacts from the bucket, so its answer is required.
        self.keep(self.leader()?, artifact).await?;
        Ok(Survey {
            places: vec![(
                ArtifactLocation::Bucket,
                self.keep(ArtifactLocation::Bucket, artifact).await?,
            )],
        })
    }

    /// Writes a file to as many further places as it needs. If one fails, the next takes its turn.
    async fn replicate(
        &self,
        artifact: Digest,
        file: File,
        bytes: Bytes,
        holders: &[ArtifactLocation],
    ) -> Result<(), Error> {
        let (copies, mut places) = self.targets()?;
        places.retain(|place| !holders.contains(place));
        let (mut lacking, mut failure) = (copies.saturating_sub(holders.len()), None);
        while lacking > 0 && !places.is_empty() {
            let next: Vec<_> = places.drain(..lacking.min(places.len())).collect();
            let put = |place| self.put(place, artifact, file, bytes.clone());
            for result in join_all(next.into_iter().map(put)).await {
                match result {
                    Ok(()) => lacking -= 1,
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        match failure.filter(|_| lacking > 0) {
            Some(Error::FileUnavailable { problem }) if copies > 1 => {
                Err(unavailable(format!("an upload needs {copies} nodes, but {problem}")))
            }
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// How many copies an upload needs, and the places for them, best first. There are at least as many places as copies.
    fn targets(&self) -> Result<(usize, Vec<ArtifactLocation>), Error> {
        if self.settings.bucket.is_some() {
            return Ok((1, vec![ArtifactLocation::Bucket]));
        }
        let meta = self.meta()?;
        let zone = |node: NodeId| meta.members.get(&node).map(|member| &member.zone);
        let mut nodes: Vec<NodeId> = meta.members.keys().copied().collect();
        // Nodes that stay come first: this one, then those of other zones.
        nodes.sort_by_key(|node| {
            (!meta.keeps_replicas(*node), *node != self.node, zone(*node) == zone(self.node))
        });
        Ok((copies(&meta), nodes.into_iter().map(|node| self.place_of(node)).collect()))
    }
}

/// The copies that make an artifact durable: as many as a log entry needs, and two wherever two nodes stay.
pub(crate) fn copies(meta: &Meta) -> usize {
    let staying = meta.members.keys().filter(|node| meta.keeps_replicas(**node)).count();
    (usize::from(meta.replication_factor) / 2 + 1).max(2).min(staying).max(1)
}

fn check_count(parts: &[Digest]) -> Result<(), Error> {
    if (1..=PARTS_MAX).contains(&parts.len()) {
        return Ok(());
    }
    let gib = ARTIFACT_BYTES_MAX >> 30;
    Err(invalid("parts", format!("an artifact has 1 byte to {gib} GiB, in 1 to {PARTS_MAX} parts")))
}
