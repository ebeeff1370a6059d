//! The stored form of the journal: the names of its parts, and their entries.

use bytes::Bytes;
use drover_core::audit::{Aspect, AuditPosition};
use drover_core::device::{Authentication, Status};
use drover_core::document::Object;
use drover_core::ids::{GenerationId, ShardId};
use drover_core::meta::Meta;
use minicbor::{Decode, Encode};

/// The names and the decrypted contents of parts. Each content is a list of [`Revocation`].
pub type StoredParts = Vec<(String, Bytes)>;

/// A record of the audit log, with a state of its subject that is at least as new.
#[derive(Debug, Clone, Encode, Decode)]
pub struct Revocation {
    #[n(0)]
    pub place: AuditPosition,
    #[n(1)]
    pub aspect: Aspect,
    /// The id of the device, or the name of the definition.
    #[n(2)]
    pub target: String,
    /// `None`: no identity has the id.
    #[n(3)]
    pub identity: Option<Identity>,
    /// The definition, unless it is deleted. For a history cutoff, the tags.
    #[n(4)]
    pub document: Option<Object>,
    /// The enrollment group by which the device may not register, because it was deleted, disabled or given another key.
    #[n(5)]
    pub barred_from: Option<String>,
}

#[derive(Debug, Clone, Encode, Decode)]
pub struct Identity {
    #[n(0)]
    pub generation: GenerationId,
    /// Only for [`Aspect::Credential`].
    #[n(1)]
    pub credential: Option<(Status, Authentication)>,
}

/// A part has the revocations among the records of a shard's audit log with the numbers `first..next`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Numbers {
    pub(super) first: u64,
    pub(super) next: u64,
}

impl Numbers {
    /// The newest part of a folder has the last name.
    pub(super) fn name(self, folder: &str, cluster: &str) -> String {
        format!("{folder}/{:020}-{}-{cluster}", self.next, self.first)
    }

    /// `None`: the name is not that of a part in this folder.
    pub(super) fn of(name: &str, folder: &str) -> Option<Self> {
        let mut words = name.strip_prefix(folder)?.strip_prefix('/')?.split('-');
        let (next, first) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Self { first, next })
    }
}

/// A hub and the hubs that were restored from it share a journal. Their numbers continue each other.
pub(super) fn folder(meta: &Meta, shard: ShardId) -> String {
    format!("{}/{:04}", meta.ancestor.as_ref().unwrap_or(&meta.cluster_id), shard.number())
}
