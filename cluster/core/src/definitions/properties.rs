//! What each kind of definition declares about itself, so that all APIs treat it alike (decision 75).

use super::secrets::Secret;
use crate::access::Permission;

/// There are no defaults: a new kind does not compile until it has decided each of these.
#[derive(Debug, Clone, Copy)]
pub struct Properties {
    /// A caller needs one of these permissions to get or list definitions, or their earlier versions.
    pub read: &'static [Permission],
    /// A caller needs one of these permissions to put, restore or delete a definition.
    pub write: &'static [Permission],
    pub written_by: WrittenBy,
    /// The members that hold state of the hub. A put may only repeat their stored values, and files omit them.
    pub hub_fields: &'static [&'static str],
    /// Paths have dots between keys. `*` stands for each member of an object and each item of an array.
    pub secrets: &'static [(&'static str, Secret)],
    /// The members that say where the hub sends the secrets.
    pub secrets_sent_to: &'static [&'static str],
    /// Whether a conditional put of the stored document makes no new version. It is for hashes, which only the hub can compare.
    /// For other kinds, a new version is also the signal to retry.
    pub skips_unchanged: bool,
    /// The order of `drover apply`: a definition refers only to kinds of a lower rank. `None`: the kind has no files, because
    /// the hub writes it, or because a put starts or stops work.
    pub file_rank: Option<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrittenBy {
    Clients,
    /// A put starts work and never replaces a definition. The hub then records the progress in it.
    ClientsOnce,
    /// A put is refused with this advice.
    Hub(&'static str),
}

impl Properties {
    /// Whether earlier versions are kept. An old state of the hub, such as a proof of possession or a campaign's phase, must not
    /// come back.
    pub fn has_versions(&self) -> bool {
        self.written_by == WrittenBy::Clients && self.hub_fields.is_empty()
    }
}
