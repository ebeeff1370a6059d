//! Shared access policies: either key of a policy signs tokens that carry its permissions.
//!
//! ```json
//! {"permissions": ["service-read"], "scope": "tags.site = 'north'", "primaryKey": "…", "secondaryKey": "…"}
//! ```

use std::collections::BTreeSet;

use super::secrets::Secret;
use super::{Define, Existing, Kind, Members, Properties, Scope, WrittenBy, text, violation};
use crate::access::Permission;
use crate::device::Key;
use crate::document::{Object, Value, Violation};
use crate::meta::MetaRefusal;

/// Limit of access policies per cluster: each check of a token reads all of them.
pub const POLICIES_MAX: usize = 64;
/// The policy of a new cluster that may do everything (Azure IoT Hub: REST API).
pub const OWNER: &str = "iothubowner";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub primary: Key,
    pub secondary: Key,
    pub permissions: BTreeSet<Permission>,
    /// `None`: the whole fleet.
    pub scope: Option<Scope>,
}

impl Policy {
    fn administers(&self) -> bool {
        self.permissions.contains(&Permission::ClusterAdmin)
    }

    pub fn document(&self) -> Object {
        let permissions =
            self.permissions.iter().map(|permission| Value::Text(permission.name().to_owned()));
        let mut document = Object::from([
            ("permissions".to_owned(), Value::Array(permissions.collect())),
            ("primaryKey".to_owned(), Value::Text(text::from_bytes(self.primary.as_bytes()))),
            ("secondaryKey".to_owned(), Value::Text(text::from_bytes(self.secondary.as_bytes()))),
        ]);
        document.extend(self.scope.as_ref().map(Scope::member));
        document
    }
}

impl Define for Policy {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[("primaryKey", Secret::Key), ("secondaryKey", Secret::Key)],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(4),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let names = || Permission::ALL.map(Permission::name).join(", ");
        let problem = || violation("permissions", format!("use an array of some of {}", names()));
        let Some(Value::Array(permissions)) = members.take("permissions") else {
            return Err(problem());
        };
        let permission = |value: &Value| Permission::from_name(value.as_text()?);
        let permissions = permissions.iter().map(permission).collect::<Option<BTreeSet<_>>>();
        let permissions = permissions.filter(|some| !some.is_empty()).ok_or_else(problem)?;
        let policy = Self {
            scope: Scope::take(&mut members, &permissions)?,
            permissions,
            primary: text::key(&mut members, "primaryKey")?,
            secondary: text::key(&mut members, "secondaryKey")?,
        };
        members.end()?;
        Ok(policy)
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let policies = policies(all).filter(|(other, _)| *other != name).count();
        if policies >= POLICIES_MAX {
            return Err(MetaRefusal::TooManyPolicies { limit: POLICIES_MAX });
        }
        if self.administers() { Ok(()) } else { Self::dismiss(name, all) }
    }

    /// Refuses to delete or restrict the last policy that may administer the cluster: no caller could grant this right again.
    fn dismiss(name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        let administers = |(_, policy): &(&str, &Self)| policy.administers();
        let mut administrators = policies(all).filter(administers).map(|(name, _)| name);
        if administrators.next() == Some(name) && administrators.next().is_none() {
            return Err(MetaRefusal::LastAdministrator { name: name.to_owned() });
        }
        Ok(())
    }
}

fn policies<'a>(all: &Existing<'a>) -> impl Iterator<Item = (&'a str, &'a Policy)> {
    all.of_kind(Kind::Policy)
        .filter_map(|definition| Some((definition.name.as_str(), definition.policy()?)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::definitions::{All, Change, admit_and_apply};
    use crate::device::Condition;
    use crate::ids::{Etag, LogTime};
    use crate::testing::key;

    fn put(all: &mut All, name: &str, permission: Permission) -> Result<(), MetaRefusal> {
        let permissions = BTreeSet::from([permission]);
        let policy = Policy { primary: key(1), secondary: key(2), permissions, scope: None };
        change(all, name, Some(policy.document()))
    }

    fn change(all: &mut All, name: &str, document: Option<Object>) -> Result<(), MetaRefusal> {
        let (kind, name) = (Kind::Policy, name.to_owned());
        let change = Change { kind, name: name.clone(), if_match: Condition::Any, document };
        match admit_and_apply(all, &change, Etag::new(1), LogTime::new(1))? {
            Some(definition) => all.insert((kind, name), Arc::new(definition)),
            None => all.remove(&(kind, name)),
        };
        Ok(())
    }

    #[test]
    fn a_policy_is_read_back_as_it_was_written() {
        let permissions = Permission::ALL.into_iter().collect();
        let policy = Policy { primary: key(1), secondary: key(2), permissions, scope: None };
        assert_eq!(Policy::read(&policy.document()), Ok(policy.clone()));
        let scope = Scope::parse("tags.site = 'north'").ok();
        let mut scoped = Policy { scope, ..policy };
        let refused = Policy::read(&scoped.document()).expect_err("an administrator has no scope");
        assert!(refused.problem.ends_with("not both"), "{}", refused.problem);
        scoped.permissions.remove(&Permission::ClusterAdmin);
        let refused = Policy::read(&scoped.document()).expect_err("nor has a gateway");
        assert!(refused.problem.starts_with("device-connect"), "{}", refused.problem);
        scoped.permissions.remove(&Permission::DeviceConnect);
        assert_eq!(Policy::read(&scoped.document()), Ok(scoped));
    }

    #[test]
    fn the_last_administrator_stays() {
        let mut all = All::new();
        put(&mut all, "owner", Permission::ClusterAdmin).expect("legal");
        put(&mut all, "reader", Permission::RegistryRead).expect("legal");
        let refusal = Err(MetaRefusal::LastAdministrator { name: "owner".to_owned() });
        assert_eq!(change(&mut all, "owner", None), refusal);
        assert_eq!(put(&mut all, "owner", Permission::RegistryRead), refusal);
        put(&mut all, "second", Permission::ClusterAdmin).expect("legal");
        change(&mut all, "owner", None).expect("there is another one");
    }

    #[test]
    fn there_are_64_policies_at_most_and_each_of_them_can_be_replaced() {
        let mut all = All::new();
        for n in 0..POLICIES_MAX {
            put(&mut all, &format!("p{n}"), Permission::RegistryRead).expect("room is left");
        }
        let refusal = Err(MetaRefusal::TooManyPolicies { limit: POLICIES_MAX });
        assert_eq!(put(&mut all, "late", Permission::RegistryRead), refusal);
        put(&mut all, "p7", Permission::RegistryWrite).expect("it is there already");
    }
}
