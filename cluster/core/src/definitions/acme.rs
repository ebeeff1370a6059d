//! The ACME state of a public host name: its account, its certificate and the order in progress (decision 34).

use super::secrets::Secret;
use super::{Define, Properties, WrittenBy};
use crate::access::Permission;
use crate::document::{Object, Violation};

/// The cluster only replicates this document. The ACME client in each node interprets it.
#[derive(Debug, Clone, PartialEq)]
pub struct Acme;

impl Define for Acme {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Hub("the hub orders its certificate itself: set acme.host_name"),
        hub_fields: &[],
        secrets: &[("*", Secret::Given)],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn read(_: &Object) -> Result<Self, Violation> {
        Ok(Self)
    }
}
