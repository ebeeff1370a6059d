//! A halt: while there is one, rules raise alarms, but send no commands and change no twins.
//!
//! ```json
//! {"reason": "maintenance"}
//! ```

use super::{Define, Existing, Kind, Members, Properties, WrittenBy, check_room};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::meta::MetaRefusal;

/// Back ends may make them, and must not use up the room of other definitions.
const HALTS_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Halt {
    pub reason: String,
}

impl Define for Halt {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead, Permission::ClusterAdmin],
        write: &[Permission::ServiceConnect, Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::Halt, name, HALTS_MAX)
    }

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let reason = members.text("reason")?.unwrap_or_default().to_owned();
        members.end()?;
        Ok(Self { reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::assert_room;

    #[test]
    fn a_hub_has_at_most_16_halts() {
        assert_room(Kind::Halt, [&Object::new(); 2], 16);
    }
}
