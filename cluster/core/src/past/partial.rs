//! Documents of which only some members are known.
//!
//! An earlier write tells the value of a member, and a member without a later write has the same value still. Only members with a later
//! write and without an earlier one, as far as events are kept, are unknown.

use std::collections::BTreeMap;

use crate::document::{Object, Value};
use crate::twin::TwinUpdate;

/// An object with a longer path is named as a whole, because each of its members would repeat that path.
pub(super) const PATH_BYTES_MAX: usize = 256;
/// The memory of the keys that later writes have touched. It has room for those of any one twin, but a device can invent new
/// keys without end. The section then counts as replaced.
const TOUCHED_BYTES_MAX: usize = 6 << 20;
/// The memory of an object's first touched key, and of each further one, without their texts.
const FIRST_KEY_BYTES: usize = 768;
const KEY_BYTES: usize = 136;

/// The known state of a member.
#[derive(Debug, Clone, PartialEq)]
enum MemberState {
    Nothing,
    /// There was no such member.
    Absent,
    /// No object.
    Value(Value),
    Members(Members),
}

/// The known members of an object.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Members {
    known: BTreeMap<String, MemberState>,
    /// There were no other members.
    is_whole: bool,
}

/// Which members were written, whatever the values.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Touched {
    /// The former value was replaced or deleted as a whole.
    is_replaced: bool,
    /// Members were merged into it.
    is_merged: bool,
    members: BTreeMap<String, Touched>,
    /// The memory of `members`.
    bytes: usize,
}

static UNTOUCHED: Touched =
    Touched { is_replaced: false, is_merged: false, members: BTreeMap::new(), bytes: 0 };
static REPLACED: Touched =
    Touched { is_replaced: true, is_merged: false, members: BTreeMap::new(), bytes: 0 };

impl Default for Touched {
    fn default() -> Self {
        UNTOUCHED.clone()
    }
}

impl Touched {
    /// `properties`: a patch, or the whole section.
    pub(super) fn write(&mut self, mode: TwinUpdate, properties: &Object) {
        match mode {
            TwinUpdate::Merge => self.merge(properties),
            TwinUpdate::Replace => *self = REPLACED.clone(),
        }
        if self.bytes > TOUCHED_BYTES_MAX {
            *self = REPLACED.clone();
        }
    }

    fn merge(&mut self, patch: &Object) {
        self.is_merged = true;
        for (key, value) in patch.iter().filter(|_| !self.is_replaced) {
            if !self.members.contains_key(key) {
                let slot = if self.members.is_empty() { FIRST_KEY_BYTES } else { KEY_BYTES };
                self.bytes += slot + key.len();
            }
            let member = self.members.entry(key.clone()).or_default();
            self.bytes -= member.bytes;
            if let Value::Object(patch) = value {
                member.merge(patch);
            } else {
                *member = REPLACED.clone();
            }
            self.bytes += member.bytes;
        }
    }

    fn member(&self, key: &str) -> &Self {
        if self.is_replaced { &REPLACED } else { self.members.get(key).unwrap_or(&UNTOUCHED) }
    }
}

impl Members {
    /// An object of which everything is known.
    pub(super) fn of(object: &Object) -> Self {
        let member = |(key, value): (&String, &Value)| (key.clone(), MemberState::of(value));
        Self { known: object.iter().map(member).collect(), is_whole: true }
    }

    /// `properties`: a patch, or the whole section.
    pub(super) fn write(&mut self, mode: TwinUpdate, properties: &Object) {
        match mode {
            TwinUpdate::Merge => self.merge(properties),
            TwinUpdate::Replace => *self = Self::of(properties),
        }
    }

    /// Merges as [`document::merge`](crate::document::merge) does.
    fn merge(&mut self, patch: &Object) {
        let unnamed = if self.is_whole { MemberState::Absent } else { MemberState::Nothing };
        for (key, value) in patch {
            let member = self.known.entry(key.clone()).or_insert_with(|| unnamed.clone());
            if let Value::Object(patch) = value {
                member.merge(patch);
            } else {
                *member = if *value == Value::Null {
                    MemberState::Absent
                } else {
                    MemberState::of(value)
                };
            }
        }
    }

    /// Adds the members that have not changed since. `later` is the object at a later time, and `touched` the writes in between.
    pub(super) fn fill(&mut self, later: &Object, touched: &Touched) {
        for (key, member) in &mut self.known {
            member.fill(later.get(key), touched.member(key));
        }
        if self.is_whole || touched.is_replaced {
            return;
        }
        for key in later.keys().chain(touched.members.keys()) {
            self.known.entry(key.clone()).or_insert_with(|| {
                let mut member = MemberState::Nothing;
                member.fill(later.get(key), touched.member(key));
                member
            });
        }
        self.is_whole = true;
    }

    /// Returns the known members. Adds the paths of values that are not known, or not entirely, to `unknown`.
    pub(super) fn into_object(self, path: &str, unknown: &mut Vec<String>) -> Object {
        if !self.is_whole {
            unknown.push(path.to_owned());
        }
        let mut object = Object::new();
        for (key, member) in self.known {
            let path = format!("{path}.{key}");
            let value = match member {
                MemberState::Nothing => {
                    unknown.push(path);
                    continue;
                }
                MemberState::Absent => continue,
                MemberState::Value(value) => value,
                MemberState::Members(members) if path.len() > PATH_BYTES_MAX => {
                    let mut below = Vec::new();
                    let inner = members.into_object("", &mut below);
                    unknown.extend((!below.is_empty()).then_some(path));
                    Value::Object(inner)
                }
                MemberState::Members(members) => Value::Object(members.into_object(&path, unknown)),
            };
            object.insert(key, value);
        }
        object
    }
}

impl MemberState {
    fn of(value: &Value) -> Self {
        if let Value::Object(members) = value {
            Self::Members(Members::of(members))
        } else {
            Self::Value(value.clone())
        }
    }

    fn merge(&mut self, patch: &Object) {
        let mut members = match std::mem::replace(self, Self::Absent) {
            Self::Members(members) => members,
            Self::Nothing => Members::default(),
            Self::Absent | Self::Value(_) => Members::of(&Object::new()),
        };
        members.merge(patch);
        *self = Self::Members(members);
    }

    fn fill(&mut self, later: Option<&Value>, touched: &Touched) {
        let nothing = Object::new();
        let later_members =
            if let Some(Value::Object(members)) = later { members } else { &nothing };
        match self {
            Self::Members(members) => members.fill(later_members, touched),
            Self::Nothing if touched.is_replaced => {}
            Self::Nothing if touched.is_merged => {
                let mut members = Members::default();
                members.fill(later_members, touched);
                // A patch makes an object of anything. Only a member that is older than the patch shows that it was one before.
                let was_there = |member: &Self| matches!(member, Self::Value(_) | Self::Members(_));
                if members.known.values().any(was_there) {
                    *self = Self::Members(members);
                }
            }
            Self::Nothing => *self = later.map_or(Self::Absent, Self::of),
            Self::Absent | Self::Value(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::merge;
    use crate::testing::{object, patch, section};

    /// What is known of the object between the patches `before` and `after`, which lead to `now`.
    fn told(before: &[&str], after: &[&str], now: &str) -> (Object, Vec<String>) {
        let (mut members, mut touched) = (Members::default(), Touched::default());
        for patch in before {
            members.write(TwinUpdate::Merge, &object(patch));
        }
        for patch in after {
            touched.write(TwinUpdate::Merge, &object(patch));
        }
        members.fill(&object(now), &touched);
        let mut unknown = Vec::new();
        (members.into_object("t", &mut unknown), unknown)
    }

    #[test]
    fn a_member_is_known_if_it_was_written_before_or_not_written_since() {
        let known = |text: &str| (object(text), Vec::new());
        assert_eq!(told(&[], &[], "{a:1}"), known("{a:1}"));
        assert_eq!(told(&["{a:1}"], &["{a:2}"], "{a:2,b:3}"), known("{a:1,b:3}"));
        assert_eq!(told(&["{a:null}"], &["{a:{x:1}}"], "{a:{x:1}}"), known("{}"));
        let (known, unknown) = told(&[], &["{a:2}"], "{a:2,b:3}");
        assert_eq!((known, unknown), (object("{b:3}"), vec!["t.a".to_owned()]));
    }

    #[test]
    fn a_patch_does_not_show_that_there_was_an_object_before() {
        let (known, unknown) = told(&[], &["{a:{x:1}}"], "{a:{x:1}}");
        assert_eq!((known, unknown), (object("{}"), vec!["t.a".to_owned()]));
        let (known, unknown) = told(&[], &["{a:{x:1}}"], "{a:{x:1,y:2}}");
        assert_eq!((known, unknown), (object("{a:{y:2}}"), vec!["t.a.x".to_owned()]));
    }

    #[test]
    fn a_replacement_hides_what_was_there_before_it() {
        let (mut members, mut touched) = (Members::default(), Touched::default());
        members.write(TwinUpdate::Merge, &object("{a:1}"));
        touched.write(TwinUpdate::Replace, &object("{b:1}"));
        members.fill(&object("{b:1}"), &touched);
        let mut unknown = Vec::new();
        assert_eq!(members.into_object("t", &mut unknown), object("{a:1}"));
        assert_eq!(unknown, ["t"], "there may have been others");
    }

    #[test]
    fn touched_keys_may_take_6_mib() {
        for (spare, is_replaced) in [(0, false), (1, true)] {
            let mut touched = Touched::default();
            for _ in 0..2 {
                touched.write(TwinUpdate::Merge, &object("{ab:{c:1},d:1}"));
            }
            assert_eq!(touched.bytes, 2 * 768 + 136 + 4);
            let key = "k".repeat(6 * 1024 * 1024 - touched.bytes - 136 + spare);
            touched.write(TwinUpdate::Merge, &Object::from([(key, Value::Null)]));
            assert_eq!(touched.is_replaced, is_replaced);
        }
    }

    #[test]
    fn an_object_with_a_path_of_more_than_256_bytes_is_named_as_a_whole() {
        for (bytes, member) in [(256, ".x"), (257, ""), (258, "")] {
            let key = "k".repeat(bytes - 2);
            let [x, y, both] = ["x:1", "y:2", "x:1,y:2"].map(|it| format!("{{{key}:{{{it}}}}}"));
            assert_eq!(told(&[], &[&x], &both), (object(&y), vec![format!("t.{key}{member}")]));
            assert_eq!(told(&[], &[], &both), (object(&both), Vec::new()));
        }
    }

    #[test]
    fn only_ever_new_keys_count_as_a_replacement() {
        let (mut same, mut new) = (Touched::default(), Touched::default());
        for number in 0..10_000 {
            same.write(TwinUpdate::Merge, &object("{k:{a:1}}"));
            new.write(TwinUpdate::Merge, &object(&format!("{{k{number}:{{a:1}}}}")));
        }
        assert!(!same.is_replaced && new.is_replaced && new.members.is_empty());
    }

    proptest! {
        /// Whatever was written: what is said to be known is right, and with all writes everything is known.
        #[test]
        fn nothing_is_said_that_was_not_so(
            first in section(),
            patches in prop::collection::vec(patch(), 0..6),
            split in 0_usize..6,
            kept in 0_usize..6,
        ) {
            let split = split.min(patches.len());
            let mut then = first.clone();
            for patch in &patches[..split] {
                merge(&mut then, patch);
            }
            let mut now = then.clone();
            let mut touched = Touched::default();
            for patch in &patches[split..] {
                merge(&mut now, patch);
                touched.write(TwinUpdate::Merge, patch);
            }
            let tell = |mut members: Members, from: usize| {
                for patch in &patches[from.min(split)..split] {
                    members.write(TwinUpdate::Merge, patch);
                }
                members.fill(&now, &touched);
                let mut unknown = Vec::new();
                (members.into_object("t", &mut unknown), unknown)
            };
            prop_assert_eq!(tell(Members::of(&first), 0), (then.clone(), Vec::new()));
            let (known, unknown) = tell(Members::default(), kept);
            if unknown.is_empty() {
                prop_assert_eq!(&known, &then);
            }
            prop_assert!(is_within(&known, &then), "{:?} is not in {:?}", known, then);
        }
    }

    /// Whether the second object has all that the first one has.
    fn is_within(part: &Object, whole: &Object) -> bool {
        part.iter().all(|(key, value)| match (value, whole.get(key)) {
            (Value::Object(part), Some(Value::Object(whole))) => is_within(part, whole),
            (value, other) => Some(value) == other,
        })
    }
}
