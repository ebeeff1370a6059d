//! Scopes: the part of the fleet that a user or an access policy is limited to, such as `tags.site = 'north'`.
//!
//! A scope names only tags and `deviceId`, because a device can change neither. This file says which identities a scope covers.
//! The cluster's handle enforces it (decision 67).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use super::{Members, violation};
use crate::access::Permission;
use crate::document::{Object, Value, Violation};
use crate::encoding::encoded_as;
use crate::ids::DeviceId;
use crate::query::{self, Datum, Expression, Name, Segment};
use crate::refusal::Refusal;

/// The tags of the identities that [`Scope::above`] names, as far as they exist.
pub type TagsAbove = BTreeMap<DeviceId, Arc<Object>>;

/// A condition on the tags and ids of devices. Cheap to clone. Two scopes are equal if their texts are.
#[derive(Debug, Clone)]
pub struct Scope(Arc<Parsed>);

#[derive(Debug)]
struct Parsed {
    text: String,
    condition: Expression<Fact>,
}

encoded_as!(Scope, &str, Self::text, |text| Self::parse(text).ok());

impl PartialEq for Scope {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Eq for Scope {}

impl Scope {
    /// The member of a policy or a user that contains the condition.
    pub const KEY: &str = "scope";

    /// Parses a condition of the query language. It must name a tag or `deviceId`, and nothing else.
    pub fn parse(text: &str) -> Result<Self, Violation> {
        let condition = Expression::<Fact>::condition(text)
            .map_err(|wrong| violation(Self::KEY, wrong.to_string()))?;
        if !condition.names(&|_| true) {
            let advice = "name a tag or deviceId, such as tags.site = 'north', or remove the scope";
            return Err(violation(Self::KEY, advice));
        }
        Ok(Self(Arc::new(Parsed { text: text.trim().to_owned(), condition })))
    }

    /// Takes the member `scope` of a document whose holder has these permissions. Fails as [`Self::check`] does.
    pub fn take(
        members: &mut Members<'_>,
        permissions: &BTreeSet<Permission>,
    ) -> Result<Option<Self>, Violation> {
        let Some(text) = members.text(Self::KEY)? else { return Ok(None) };
        Self::check(permissions)?;
        Self::parse(text).map(Some)
    }

    /// Refuses a scope together with `cluster-admin`, whose holder could remove it. It also refuses `device-connect`, because the
    /// login of a device reads no tags.
    pub fn check(permissions: &BTreeSet<Permission>) -> Result<(), Violation> {
        if permissions.contains(&Permission::ClusterAdmin) {
            let advice = "an administrator could remove its own scope: give a scope or cluster-admin, not both";
            return Err(violation(Self::KEY, advice));
        }
        if permissions.contains(&Permission::DeviceConnect) {
            let advice = "device-connect cannot be limited to a scope: remove one of them, and let devices use their own keys";
            return Err(violation(Self::KEY, advice));
        }
        Ok(())
    }

    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// The answer to a request that cannot be limited to this scope.
    pub fn refusal(&self) -> Refusal {
        Refusal::NeedsWholeFleet { scope: self.text().to_owned() }
    }

    /// Whether the scope covers an identity. `tags_of` returns the tags of a device, or `None` if it does not exist.
    ///
    /// A module is covered if its device is. A child has the id of its gateway, because the gateway chooses the rest of it. It also
    /// has each tag of the gateway that it lacks itself. A condition that is undefined or over its budget covers nothing.
    pub fn covers<E>(
        &self,
        id: &DeviceId,
        mut tags_of: impl FnMut(&DeviceId) -> Result<Option<Arc<Object>>, E>,
    ) -> Result<bool, E> {
        let device = id.owner();
        let Some(own) = tags_of(&device)?.filter(|_| !id.is_client()) else { return Ok(false) };
        let gateway = device.gateway();
        let inherited = gateway.as_ref().map(tags_of).transpose()?.flatten();
        let id = gateway.as_ref().unwrap_or(&device).as_str();
        let facts = Facts { id, own: &own, inherited: inherited.as_deref() };
        Ok(self.0.condition.holds(&facts) == Ok(true))
    }

    /// The other identities whose tags decide whether a scope covers this one: a module's device, and a child's gateway.
    pub fn above(id: &DeviceId) -> Vec<DeviceId> {
        [id.is_module().then(|| id.owner()), id.gateway()].into_iter().flatten().collect()
    }

    /// Like [`Self::covers`], with tags that are read already.
    pub fn covers_with(&self, id: &DeviceId, own: &Arc<Object>, above: &TagsAbove) -> bool {
        let tags_of = |other: &DeviceId| {
            Ok::<_, Infallible>(if other == id { Some(own) } else { above.get(other) }.cloned())
        };
        self.covers(id, tags_of) == Ok(true)
    }

    /// Whether a tag that the scope names differs between two sets of tags.
    pub fn is_affected(&self, before: &Object, after: &Object) -> bool {
        self.0.condition.names(&|fact| match fact {
            Fact::DeviceId => false,
            Fact::Tag(path) => Segment::find(before, path) != Segment::find(after, path),
        })
    }

    /// The tags that the scope names. For `tags.site.hall`, that is `site`.
    pub fn tags(&self) -> BTreeSet<String> {
        let found = RefCell::new(BTreeSet::new());
        self.0.condition.names(&|fact| {
            if let Fact::Tag(path) = fact {
                let first = path.first().and_then(Segment::member);
                found.borrow_mut().extend(first.map(str::to_owned));
            }
            false
        });
        found.into_inner()
    }

    /// The member of a document that [`Self::take`] reads.
    pub fn member(&self) -> (String, Value) {
        (Self::KEY.to_owned(), Value::Text(self.text().to_owned()))
    }
}

/// A name in a scope.
#[derive(Debug)]
enum Fact {
    DeviceId,
    /// The path below `tags`.
    Tag(Vec<Segment>),
}

impl Name for Fact {
    fn resolve(path: &[Segment]) -> Result<Self, String> {
        let first = path.first().and_then(Segment::member).unwrap_or_default();
        match path {
            [_] if first.eq_ignore_ascii_case("deviceId") => Ok(Self::DeviceId),
            [_, _, ..] if first.eq_ignore_ascii_case("tags") => Ok(Self::Tag(path[1..].to_vec())),
            _ => Err("use only tags.NAME and deviceId, which a device cannot change".to_owned()),
        }
    }
}

struct Facts<'a> {
    id: &'a str,
    own: &'a Object,
    /// The tags of the gateway.
    inherited: Option<&'a Object>,
}

impl query::Scope<Fact> for Facts<'_> {
    fn get<'a>(&'a self, name: &'a Fact) -> Datum<'a> {
        let Fact::Tag(path) = name else { return Datum::Text(self.id.into()) };
        let found = Segment::find(self.own, path).or_else(|| Segment::find(self.inherited?, path));
        found.map_or(Datum::Undefined, Datum::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    const FLEET: [(&str, &str); 8] = [
        ("n1", "{site:north,line:1}"),
        ("n1/ai", "{site:south}"),
        ("n1~lamp", "{line:2}"),
        ("n1~lent", "{site:south}"),
        ("s1", "{site:south}"),
        ("s1/ai", "{site:north}"),
        ("s1~n1", "{site:north}"),
        ("bare", "{}"),
    ];

    fn covered(text: &str) -> Vec<&'static str> {
        let scope = Scope::parse(text).expect(text);
        let tags_of = |id: &DeviceId| {
            let found = FLEET.iter().find(|(key, _)| *key == id.as_str());
            Ok::<_, Infallible>(found.map(|(_, tags)| Arc::new(object(tags))))
        };
        let keys = FLEET.iter().map(|(key, _)| *key).chain(["missing", "n1~missing"]);
        let id = |key| DeviceId::from_key(key).expect("a legal key");
        keys.filter(|key| scope.covers(&id(*key), tags_of) == Ok(true)).collect()
    }

    #[test]
    fn a_scope_lists_the_outermost_names_of_its_tags() {
        let text = "tags.site.hall = 1 OR deviceId = 'a' OR NOT IS_DEFINED(tags.customer)";
        assert_eq!(Vec::from_iter(Scope::parse(text).expect(text).tags()), ["customer", "site"]);
    }

    #[test]
    fn modules_follow_their_device_and_children_inherit_the_tags_that_they_lack() {
        assert_eq!(covered("tags.site = 'north'"), ["n1", "n1/ai", "n1~lamp", "s1~n1"]);
        assert_eq!(covered("tags.site = 'north' AND tags.line = 2"), ["n1~lamp"]);
        assert_eq!(covered("tags.site != 'north'"), ["n1~lent", "s1", "s1/ai"]);
        assert_eq!(covered("NOT IS_DEFINED(tags.site)"), ["bare"]);
    }

    #[test]
    fn a_gateway_cannot_enter_a_scope_by_the_name_of_a_child() {
        assert_eq!(covered("ENDS_WITH(deviceId, 'n1')"), ["n1", "n1/ai", "n1~lamp", "n1~lent"]);
    }

    #[test]
    fn a_scope_names_only_what_a_device_cannot_change() {
        for (text, advice) in [
            ("properties.reported.site = 'north'", "use only tags.NAME and deviceId"),
            ("tags.site = 'north' OR modelId = 'pump'", "character 24"),
            ("IS_OBJECT(tags)", "use only tags.NAME and deviceId"),
            ("tags.site =", "the text ends"),
            ("", "name a tag"),
            ("*", "name a tag"),
            ("1 = 1", "name a tag"),
        ] {
            let Violation { path, problem } = Scope::parse(text).expect_err(text);
            assert!(path == "scope" && problem.contains(advice), "{text}: {problem}");
        }
    }

    #[test]
    fn only_the_named_tags_affect_a_scope() {
        let scope =
            Scope::parse("tags.at.site IN ['north', 'east'] OR deviceId = 'a'").expect("ok");
        let before = object("{at:{site:north,room:1}}");
        assert!(!scope.is_affected(&before, &object("{at:{site:north},note:x}")));
        for after in ["{at:{site:east}}", "{at:north}", "{}"] {
            assert!(scope.is_affected(&before, &object(after)), "{after}");
        }
    }

    #[test]
    fn the_tags_above_an_identity_suffice_to_decide_about_it() {
        let text = "tags.site = 'north'";
        let (scope, id) = (Scope::parse(text).unwrap(), |key| DeviceId::from_key(key).unwrap());
        let fleet = TagsAbove::from(FLEET.map(|(key, tags)| (id(key), Arc::new(object(tags)))));
        let is_covered = |key: &&'static str| {
            let above =
                Scope::above(&id(key)).into_iter().map(|it| (it.clone(), Arc::clone(&fleet[&it])));
            scope.covers_with(&id(key), &fleet[&id(key)], &above.collect())
        };
        assert_eq!(
            FLEET.iter().map(|it| it.0).filter(is_covered).collect::<Vec<_>>(),
            covered(text)
        );
    }

    #[test]
    fn scopes_are_equal_if_their_texts_are() {
        let [one, padded, other] =
            ["tags.a = 1", " tags.a = 1 ", "tags.a=1"].map(|text| Scope::parse(text).unwrap());
        assert!(one == padded && one != other);
        assert_eq!(padded.refusal(), Refusal::NeedsWholeFleet { scope: "tags.a = 1".to_owned() });
    }
}
