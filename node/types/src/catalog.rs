//! The types that are in effect at one moment. They give each topic its class, and each device its permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_core::broker::topic::{covers, key_of};
use drover_core::definitions::{Kind, violation};
use drover_core::document::{Object, Value, Violation};
use drover_core::ids::{DeviceId, Etag};

use crate::built_in;
use crate::codec::{Codec, Codecs};
use crate::device_type::Type;
use crate::homes::{Home, Homes};
use crate::template::Template;

/// Names and documents of types.
pub(crate) type Documents = Vec<(String, Arc<Object>)>;

#[derive(Debug)]
pub struct Catalog {
    types: BTreeMap<String, Arc<Type>>,
    /// The types that are not in effect. A put refuses them, but two puts at the same time do not see each other.
    problems: BTreeMap<String, Violation>,
    pub(crate) homes: Homes,
    /// The definitions, oldest change first.
    defined: Documents,
    pub(crate) codecs: Codecs,
}

/// The class of a topic, with its key. The shard of the key is the topic's home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Class {
    /// Between a connection and the hub. It is never delivered to a subscriber.
    Private,
    Common(DeviceId),
    /// The key is the owner, which need not exist.
    Owned(DeviceId),
    /// No device may use it.
    Other(DeviceId),
}

impl Class {
    pub fn key(&self) -> Option<&DeviceId> {
        match self {
            Self::Private => None,
            Self::Common(key) | Self::Owned(key) | Self::Other(key) => Some(key),
        }
    }
}

impl Catalog {
    /// Of two types that conflict, the first stays in effect. Built-in types come last, so an upgrade disables no definition.
    pub(crate) fn new(defined: Documents, codecs: Codecs) -> Self {
        Self::reusing(&BTreeMap::new(), defined, codecs)
    }

    /// The same, but the types in `known` are shared and not read again.
    fn reusing(known: &BTreeMap<String, Arc<Type>>, defined: Documents, codecs: Codecs) -> Self {
        let (mut types, mut problems, mut homes) =
            (BTreeMap::new(), BTreeMap::new(), Homes::default());
        let is_replaced = |name: &str| defined.iter().any(|(other, _)| other == name);
        let built_in = built_in::all().iter().filter(|(name, _)| !is_replaced(name));
        for (name, document) in defined.iter().chain(built_in) {
            let read = match known.get(name) {
                Some(shared) => Ok(Arc::clone(shared)),
                None => Type::read(name, document, &codecs).map(Arc::new),
            };
            match read.and_then(|it| homes.add(&it).map(|()| it)) {
                Ok(read) => drop(types.insert(name.clone(), read)),
                Err(problem) => drop(problems.insert(name.clone(), problem)),
            }
        }
        Self { types, problems, homes, defined, codecs }
    }

    /// Tells each defined type its own version, and those of the codecs that it decodes with. Call it before a type is shared.
    pub(crate) fn note_etags(&mut self, etags: &BTreeMap<(Kind, String), Etag>) {
        let pair = |(kind, name): (Kind, &str)| {
            Some(format!("{name}={}", etags.get(&(kind, name.to_owned()))?))
        };
        for (name, document) in &self.defined {
            let Some(kind) = self.types.get_mut(name).and_then(Arc::get_mut) else { continue };
            let codecs = decoding_codecs(document).into_iter().map(|codec| (Kind::Codec, codec));
            let all = [(Kind::DeviceType, name.as_str())].into_iter().chain(codecs);
            kind.etags = Some(all.filter_map(pair).collect::<Vec<_>>().join(",").into());
        }
    }

    /// The catalog of a cluster without definitions.
    pub fn built_in() -> Self {
        Self::new(Vec::new(), Codecs::new())
    }

    /// The catalog after a put, or without a document after a deletion. Fails if that breaks this type or another one.
    pub fn with_type(&self, name: &str, document: Option<&Object>) -> Result<Self, Violation> {
        let mut defined = self.defined.clone();
        defined.retain(|(other, _)| other != name);
        defined.extend(document.map(|document| (name.to_owned(), Arc::new(document.clone()))));
        let mut unchanged = self.types.clone();
        unchanged.remove(name);
        let mut changed = Self::reusing(&unchanged, defined, self.codecs.clone());
        match changed.problems.remove(name) {
            Some(problem) => Err(problem),
            None => self.unharmed_in(changed),
        }
    }

    /// The same for a codec.
    pub fn with_codec(&self, name: &str, document: Option<&Object>) -> Result<Self, Violation> {
        let mut codecs = self.codecs.clone();
        match document {
            Some(document) => codecs.insert(name.to_owned(), Codec::read(document)?),
            None => codecs.remove(name),
        };
        self.unharmed_in(Self::new(self.defined.clone(), codecs))
    }

    fn unharmed_in(&self, changed: Self) -> Result<Self, Violation> {
        let mut problems = changed.problems.iter();
        match problems.find(|(name, _)| self.types.contains_key(*name)) {
            Some((name, Violation { path, problem })) => Err(violation(
                "",
                format!("the type {name} would stop working ({path}: {problem})"),
            )),
            None => Ok(changed),
        }
    }

    pub fn get(&self, name: &str) -> Option<Arc<Type>> {
        self.types.get(name).cloned()
    }

    /// `None` also for a type that only describes readings.
    pub fn get_with_topics(&self, name: &str) -> Option<Arc<Type>> {
        self.get(name).filter(|found| {
            found.topics().next().is_some()
                || self.document(name).is_some_and(|it| it.contains_key("common"))
        })
    }

    /// In the order of their names.
    pub fn types(&self) -> impl Iterator<Item = &Arc<Type>> {
        self.types.values()
    }

    /// The types that are not in effect, each with the reason.
    pub fn problems(&self) -> &BTreeMap<String, Violation> {
        &self.problems
    }

    /// The document of a type, even if it is not in effect.
    pub fn document(&self, name: &str) -> Option<&Object> {
        let mut all = self.defined.iter().chain(built_in::all());
        all.find(|(known, _)| known == name).map(|(_, document)| &**document)
    }

    /// Whether Drover has a type of this name. A definition may have replaced it.
    pub fn is_built_in(name: &str) -> bool {
        built_in::all().iter().any(|(known, _)| known == name)
    }

    /// `topic` must be valid.
    pub fn classify(&self, topic: &str) -> Class {
        match self.homes.of(topic) {
            Home::Private | Home::Wide => Class::Private,
            Home::Common(root) => Class::Common(DeviceId::unowned(root)),
            Home::Owned(id) => Class::Owned(key_of(&id)),
            Home::Other(root) => Class::Other(DeviceId::unowned(root)),
        }
    }

    /// The key of all topics of a filter. `None`: the filter is wide. A private filter has the key of its first level.
    pub fn key_of_filter(&self, filter: &str) -> Option<DeviceId> {
        match self.homes.of(filter) {
            Home::Wide => None,
            Home::Private => filter.split('/').next().map(key_of),
            Home::Common(root) | Home::Other(root) => Some(DeviceId::unowned(root)),
            Home::Owned(id) => Some(key_of(&id)),
        }
    }

    /// Whether all topics of a filter are private.
    pub fn is_private(&self, filter: &str) -> bool {
        self.homes.of(filter) == Home::Private
    }

    pub fn may_publish(&self, kind: &Type, device: &DeviceId, topic: &str) -> bool {
        self.permits(kind, &kind.common.publish, device, topic)
    }

    /// The filter must lie within one template of the type, so it is never wide.
    pub fn may_subscribe(&self, kind: &Type, device: &DeviceId, filter: &str) -> bool {
        self.permits(kind, &kind.common.subscribe, device, filter)
    }

    /// The device of this type whose message a topic carries. `None` also for a topic that brings commands to it.
    ///
    /// A level that is no id is encoded like the name of a child. The error is a level that can have no device of its own.
    pub fn device_in_topic(&self, kind: &Type, topic: &str) -> Option<Result<DeviceId, String>> {
        let Home::Owned(level) = self.homes.of(topic) else { return None };
        if !is_up(kind, topic) || !self.is_own(kind, topic) {
            return None;
        }
        let key = key_of(&level);
        let device = if key.as_str() == level {
            // The level `a%20b` must not name the device of `a b`. An id of two levels has encoded parts, and is no level itself.
            let is_taken = key.key_of_decoded().is_some() && topic.split('/').any(|it| it == level);
            (!is_taken).then_some(key)
        } else {
            Some(DeviceId::encoded(&level)).filter(|id| id.key_of_decoded().is_some())
        };
        Some(device.ok_or_else(|| level.into_owned()))
    }

    /// Whether a topic fits one of the type's own templates, with any device in it.
    pub fn is_own(&self, kind: &Type, topic: &str) -> bool {
        // A device that is called `tele` gets nothing from `{device}/#`.
        let is_reserved = self.homes.is_reserved(topic);
        kind.own.iter().any(|it| it.root().is_some() == is_reserved && covers(it.filter(), topic))
    }

    fn permits(&self, kind: &Type, common: &[Template], device: &DeviceId, filter: &str) -> bool {
        let allows = |template: &Template| template.allows(device, filter);
        match self.homes.of(filter) {
            Home::Private => kind.private.iter().any(allows),
            Home::Common(_) => common.iter().any(allows),
            Home::Owned(id) => id == device.as_str() && self.is_own(kind, filter),
            Home::Other(_) | Home::Wide => false,
        }
    }
}

/// Whether devices of this type send on the topic, and get no commands on it.
fn is_up(kind: &Type, topic: &str) -> bool {
    let mut down = kind.down.values().filter_map(|row| row.topic.as_ref());
    kind.up.iter().any(|row| row.topic.read(topic).is_some())
        && !down.any(|template| template.read(topic).is_some())
}

fn decoding_codecs(document: &Object) -> BTreeSet<&str> {
    fn codec(row: &Value) -> Option<&str> {
        let Value::Object(row) = row else { return None };
        row.get("decode")?.as_text()?.split(':').nth(1)
    }
    let Some(Value::Array(rows)) = document.get("up") else { return BTreeSet::new() };
    rows.iter().filter_map(codec).collect()
}

#[cfg(test)]
mod tests;
