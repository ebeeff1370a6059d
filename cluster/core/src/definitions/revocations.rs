//! The console sessions of one access policy that were signed out, and its sign-in links that were used.
//!
//! The definition has the name of the policy. Times are those of issue, in seconds since 1970.
//!
//! ```json
//! {"notBefore": 0, "ids": {"5f0c…": 1792108861}}
//! ```

use std::collections::BTreeMap;

use super::{Define, Definition, Members, Properties, Spec, WrittenBy, violation};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::documents::members;

/// Any user of a policy can add ids, so the list needs a limit.
const IDS_MAX: usize = 512;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revocations {
    /// Every token that was issued earlier is revoked.
    not_before_s: u64,
    ids: BTreeMap<String, u64>,
}

impl Revocations {
    pub fn contains(&self, id: &str, issued_s: u64) -> bool {
        issued_s < self.not_before_s || self.ids.contains_key(id)
    }

    /// A full list drops its oldest id, and revokes all tokens of that age instead.
    pub fn insert(&mut self, id: &str, issued_s: u64) {
        self.ids.insert(id.to_owned(), issued_s);
        if self.ids.len() > IDS_MAX
            && let Some(oldest_s) = self.ids.values().copied().min()
        {
            self.not_before_s = self.not_before_s.max(oldest_s.saturating_add(1));
            self.ids.retain(|_, issued_s| *issued_s > oldest_s);
        }
    }

    pub fn document(&self) -> Object {
        let time = |seconds: u64| Value::Integer(seconds.cast_signed());
        let ids = self.ids.iter().map(|(id, issued_s)| (id.clone(), time(*issued_s)));
        members([("notBefore", time(self.not_before_s)), ("ids", Value::Object(ids.collect()))])
    }
}

impl Define for Revocations {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Hub(
            "the hub revokes a token of the console when its holder signs out",
        ),
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: None,
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let time = |key: &str, value: Option<&Value>| match value {
            Some(Value::Integer(seconds @ 0..)) => Ok(seconds.cast_unsigned()),
            Some(_) | None => Err(violation(key, "use seconds since 1970")),
        };
        let mut members = Members::of(document);
        let not_before_s = time("notBefore", members.take("notBefore"))?;
        let mut ids = BTreeMap::new();
        for (id, issued) in members.object("ids")?.into_iter().flatten() {
            ids.insert(id.clone(), time("ids", Some(issued))?);
        }
        members.end()?;
        Ok(Self { not_before_s, ids })
    }
}

impl Definition {
    /// `None`: it is not a list of revocations.
    pub fn revocations(&self) -> Option<&Revocations> {
        if let Spec::Revocations(list) = self.content.spec() { Some(list) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Kind, change::checked, fixtures::definition};
    use super::*;

    #[test]
    fn a_full_list_forgets_no_revocation_and_fits_into_a_definition() {
        let (mut list, id) = (Revocations::default(), |number: u64| format!("{number:032x}"));
        for number in 0..600 {
            list.insert(&id(number), number);
        }
        assert_eq!(list.ids.len(), 512);
        assert!((0..600).all(|number| list.contains(&id(number), number)));
        assert_eq!([87, 88].map(|issued_s| list.contains("another", issued_s)), [true, false]);
        let stored = checked(Kind::Revocations, &list.document()).expect("valid");
        assert_eq!(stored.spec, Spec::Revocations(list));
        let stored = definition(Kind::Revocations, "ops", r#"{"notBefore":0}"#);
        assert_eq!(stored.revocations(), Some(&Revocations::default()));
    }
}
