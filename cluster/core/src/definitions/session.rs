//! Sessions of users. The name of a session is the SHA-256 of its token, so the cluster stores no token.
//!
//! Only the hub writes them. Times are seconds since 1970.
//!
//! ```json
//! {"user": "ada", "stamp": "c81f…/52", "client": "Firefox on Linux", "address": "10.0.0.7", "expires": 1792152061, "ends": 1792713661}
//! ```

use super::{Define, Definition, Members, Properties, Spec, WrittenBy, violation};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::documents::{members, text};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Session {
    pub user: String,
    /// Identifies the cluster, and the versions of the user and of the identity provider. The session ends when one of them changes.
    pub stamp: String,
    /// The program that signed in, as it describes itself.
    pub client: String,
    pub address: String,
    /// It ends then, unless it is renewed.
    pub expires_s: u64,
    /// No renewal extends this.
    pub ends_s: u64,
}

impl Session {
    pub fn document(&self) -> Object {
        members([
            ("user", text(&self.user)),
            ("stamp", text(&self.stamp)),
            ("client", text(&self.client)),
            ("address", text(&self.address)),
            ("expires", Value::Integer(self.expires_s.cast_signed())),
            ("ends", Value::Integer(self.ends_s.cast_signed())),
        ])
    }
}

impl Define for Session {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Hub("only a sign-in opens a session"),
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let time = |members: &mut Members<'_>, key: &str| match members.take(key) {
            Some(Value::Integer(seconds @ 0..)) => Ok(seconds.cast_unsigned()),
            Some(_) | None => Err(violation(key, "use seconds since 1970")),
        };
        let mut members = Members::of(document);
        let session = Self {
            user: members.text("user")?.unwrap_or_default().to_owned(),
            stamp: members.text("stamp")?.unwrap_or_default().to_owned(),
            client: members.text("client")?.unwrap_or_default().to_owned(),
            address: members.text("address")?.unwrap_or_default().to_owned(),
            expires_s: time(&mut members, "expires")?,
            ends_s: time(&mut members, "ends")?,
        };
        members.end()?;
        Ok(session)
    }
}

impl Definition {
    /// `None`: it is not a session.
    pub fn session(&self) -> Option<&Session> {
        if let Spec::Session(session) = self.content.spec() { Some(session) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::Kind;
    use crate::definitions::fixtures::definition;
    use crate::json::render_object;

    #[test]
    fn a_session_is_read_back_as_it_was_written() {
        let [user, stamp, client, address] =
            ["ada", "c8/52", "Firefox", "10.0.0.7"].map(str::to_owned);
        let session = Session { user, stamp, client, address, expires_s: 5, ends_s: 9 };
        let stored = definition(Kind::Session, "hash", &render_object(&session.document()));
        assert_eq!(stored.session(), Some(&session));
    }
}
