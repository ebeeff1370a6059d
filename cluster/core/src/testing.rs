//! Shared by the tests of several files: the shell around apply, documents written as short text, and generators.

use std::collections::BTreeMap;

use proptest::prelude::*;

use crate::decimal::Decimal;
use crate::definitions::{self, All, Kind};
use crate::device::{Authentication, Condition, DeviceSpec, Key, Status};
use crate::document::{Object, Value};
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{DeviceId, Etag, LogTime, NodeId, ShardCount};
use crate::level::Levels;
use crate::membership::Membership;
use crate::meta::{Member, Meta, MetaRefusal};
use crate::module::{owner_needed, starts_needed};
use crate::operations::DeviceChange;
use crate::operations::Done;
use crate::placement;
use crate::shard::{Applied, Lazy, Records, Stream, apply_device};
use crate::shard_operations::{ShardWrite, StreamChange, Transaction};

/// Applies a change and all that follow from it, as the shell does. The first answer is that of the change itself.
pub(crate) fn apply_all(
    records: &mut BTreeMap<DeviceId, Records>,
    stream: &mut Stream,
    id: &DeviceId,
    change: &DeviceChange,
    at: LogTime,
) -> Vec<(DeviceId, Applied)> {
    let wanted = owner_needed(id, change);
    let owner = wanted.and_then(|owner| records.get(&owner)?.device.as_ref().cloned());
    let start_of = |other: &DeviceId| Some(records.get(other)?.device.as_ref()?.own_start());
    let above = starts_needed(id, change);
    let above =
        above.iter().filter_map(start_of).fold(HistoryCutoff::default(), HistoryCutoff::below);
    let of_it = records.entry(id.clone()).or_default();
    of_it.start_above = above;
    of_it.commands.get_or_insert_default();
    of_it.alarms.load_default();
    of_it.owner = Lazy::stored(owner.map(Box::new));
    let applied = apply_device(of_it, stream, id, change, at);
    if let Some(owner) = std::mem::take(&mut of_it.owner).into_changed() {
        let of_owner = records.entry(owner.id.clone()).or_default();
        of_owner.device.set(Some(*owner));
    }
    let follows = applied.follows.clone();
    let mut all = vec![(id.clone(), applied)];
    for (id, change) in follows {
        all.extend(apply_all(records, stream, &id, &change, at));
    }
    all
}

/// Applies a change of the stream, but not the changes that follow from it.
pub(crate) fn apply_stream<'a>(
    stream: &mut Stream,
    change: &'a StreamChange,
) -> (Applied, Vec<ShardWrite<'a>>) {
    let mut transaction = Transaction::default();
    let outcome = change.apply(stream, &mut transaction);
    let applied = Applied::accepted(Done::Finished(()));
    let follows = transaction.follows.into_iter().map(|(it, change)| (it.id, change)).collect();
    (Applied { outcome, follows, ..applied }, transaction.writes)
}

/// Puts a definition, as the shell does.
pub(crate) fn define(
    all: &mut All,
    kind: Kind,
    name: &str,
    document: Object,
) -> Result<(), MetaRefusal> {
    let (name, document) = (name.to_owned(), Some(document));
    let change = definitions::Change { kind, name, if_match: Condition::Any, document };
    let made = definitions::admit_and_apply(
        all,
        &change,
        Etag::new(all.len() as u64 + 1),
        LogTime::new(1),
    )?;
    all.insert((kind, change.name), made.expect("it was not deleted").into());
    Ok(())
}

/// Reads a document written as JSON without quotes: `{a:1,b:[x,0.5,null],c:{d:true}}`.
pub(crate) fn object(text: &str) -> Object {
    let mut reader = Reader { rest: text };
    let Value::Object(object) = reader.value() else { panic!("{text} is not an object") };
    assert_eq!(reader.rest, "", "left over of {text}");
    object
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn value(&mut self) -> Value {
        match self.rest.chars().next() {
            Some('{') => {
                let members = self.list('}', |reader| {
                    let key = reader.word();
                    reader.skip(':');
                    (key.to_owned(), reader.value())
                });
                Value::Object(members.into_iter().collect())
            }
            Some('[') => Value::Array(self.list(']', Self::value)),
            Some(_) | None => scalar(self.word()),
        }
    }

    fn list<T>(&mut self, end: char, item: impl Fn(&mut Self) -> T) -> Vec<T> {
        self.rest = &self.rest[1..];
        let mut items = Vec::new();
        while !self.rest.starts_with(end) {
            items.push(item(self));
            if !self.rest.starts_with(end) {
                self.skip(',');
            }
        }
        self.skip(end);
        items
    }

    fn word(&mut self) -> &'a str {
        let end = self.rest.find([':', ',', '}', ']']).unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest;
        word
    }

    fn skip(&mut self, expected: char) {
        let rest = self.rest.strip_prefix(expected);
        self.rest = rest.unwrap_or_else(|| panic!("no {expected} before {}", self.rest));
    }
}

fn scalar(word: &str) -> Value {
    match word {
        "null" => Value::Null,
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        word => match (word.parse(), Decimal::new(word)) {
            (Ok(integer), _) => Value::Integer(integer),
            (Err(_), Some(decimal)) => Value::Decimal(decimal),
            (Err(_), None) => Value::Text(word.to_owned()),
        },
    }
}

pub(crate) fn key(byte: u8) -> Key {
    Key::new(vec![byte; 32]).expect("32 bytes are a legal key")
}

/// An enabled device with two keys and an empty twin.
pub(crate) fn spec() -> DeviceSpec {
    DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::Sas { primary: key(1), secondary: key(2) },
        tags: Object::new(),
        desired: Object::new(),
    }
}

/// Few keys, so that documents have keys in common.
fn short_key() -> impl Strategy<Value = String> {
    "[abc]"
}

fn scalars() -> impl Strategy<Value = Value> {
    prop_oneof![
        any::<bool>().prop_map(Value::Bool),
        (-9_i64..9).prop_map(Value::Integer),
        "-?[0-9]\\.[05]{1,2}"
            .prop_map(|text| { Value::Decimal(Decimal::new(&text).expect("it is a number")) }),
        "[xyz]{0,3}".prop_map(Value::Text),
        prop::collection::vec(Just(Value::Bool(true)), 0..3).prop_map(Value::Array),
    ]
}

fn documents(leaf: impl Strategy<Value = Value> + 'static) -> impl Strategy<Value = Object> {
    let value = leaf.prop_recursive(3, 24, 4, |value| {
        prop::collection::btree_map(short_key(), value, 0..4).prop_map(Value::Object)
    });
    prop::collection::btree_map(short_key(), value, 0..4)
}

/// A legal section: no member is `null`.
pub(crate) fn section() -> impl Strategy<Value = Object> {
    documents(scalars())
}

/// A legal patch.
pub(crate) fn patch() -> impl Strategy<Value = Object> {
    documents(prop_oneof![3 => scalars().boxed(), 1 => Just(Value::Null).boxed()])
}

/// A newly made cluster of this many nodes, with 16 shards and up to 3 replicas of each.
pub(crate) fn cluster(nodes: u32) -> Meta {
    let member = |number| Member {
        peer_address: format!("node-{number}:7070"),
        admin_address: String::new(),
        zone: String::new(),
    };
    let members: BTreeMap<_, _> =
        (1..=nodes).map(|number| (NodeId::new(number, 0), member(number))).collect();
    let shard_count = ShardCount::new(16).expect("16 is a legal count");
    let replication_factor = if nodes < 3 { 1 } else { 3 };
    let replicas = usize::from(replication_factor);
    Meta {
        cluster_id: "test".to_owned(),
        name: String::new(),
        shard_count,
        replication_factor,
        placement: placement::plan(shard_count.shards(), replicas, &members, &BTreeMap::new()),
        members,
        membership: Membership::default(),
        levels: Levels::default(),
        restoring: None,
        restore: None,
        etag_base: None,
        copy_of: None,
        ancestor: None,
        version: 1,
    }
}

/// Each punctuation mark of ASCII, and samples of the other characters.
pub(crate) const CHARACTERS: &str = "\0\t !\"#$%&'()*+,-./09:;<=>?@AZ[\\]^_`az{|}~\x7fä";
