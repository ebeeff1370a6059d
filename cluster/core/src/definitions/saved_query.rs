//! Saved queries: statements of the query language under a name.
//!
//! ```json
//! {"query": "SELECT deviceId FROM devices WHERE NOT IS_DEFINED(properties.reported.firmware)"}
//! ```

use super::{Define, Members, Properties, WrittenBy, violation};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::query::{JobQuery, Query};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedQuery {
    pub text: String,
}

impl Define for SavedQuery {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(2),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let text = members.text("query")?.ok_or_else(|| violation("query", "give a statement"))?;
        let parsed = match JobQuery::parse(text) {
            Some(of_jobs) => of_jobs.map(drop),
            None => Query::parse(text).map(drop),
        };
        parsed.map_err(|wrong| violation("query", wrong.to_string()))?;
        members.end()?;
        Ok(Self { text: text.to_owned() })
    }
}
