//! Who owns a topic, and which key gives it its home shard.
//!
//! The first level of a topic, its root, decides. Under a root that types name, all types have the id at the same place, so a topic
//! has at most one owner. Any other root is itself the id of the owner.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use drover_core::broker::topic::{covers, overlaps};
use drover_core::definitions::violation;
use drover_core::document::Violation;
use drover_core::ids::DeviceId;

use crate::device_type::Type;
use crate::template::IdLevels;

/// The topics of Azure's dialect.
const AZURE: &str = "$iothub";

#[derive(Debug, Clone, Default)]
pub(crate) struct Homes {
    roots: BTreeMap<String, Root>,
}

#[derive(Debug, Clone, Default)]
struct Root {
    owner: Option<Owner>,
    /// The first type that gave it an owner.
    claimed_by: String,
    common: BTreeSet<String>,
    private: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Owner {
    At(IdLevels),
    Only(DeviceId),
}

/// The class of all topics of a filter, with the text of their key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Home<'a> {
    Private,
    Common(&'a str),
    Owned(Cow<'a, str>),
    Other(&'a str),
    /// The topics have several keys.
    Wide,
}

fn root_of(filter: &str) -> &str {
    filter.split_once('/').map_or(filter, |(root, _)| root)
}

impl Homes {
    /// Adds the topics of a type. A conflict changes nothing.
    pub(crate) fn add(&mut self, added: &Type) -> Result<(), Violation> {
        let named = added.topics().chain(&added.common.publish).chain(&added.common.subscribe);
        let copy =
            |name: &str| (name.to_owned(), self.roots.get(name).cloned().unwrap_or_default());
        let mut changed: BTreeMap<_, _> = named.filter_map(|it| it.root()).map(copy).collect();
        for (name, root) in &mut changed {
            root.add(name, added)?;
        }
        self.roots.extend(changed);
        Ok(())
    }

    /// A topic is a filter that is never wide.
    pub(crate) fn of<'a>(&'a self, filter: &'a str) -> Home<'a> {
        let name = root_of(filter);
        let Some(root) = self.roots.get(name) else {
            return match name {
                "+" | "#" => Home::Wide,
                AZURE => Home::Private,
                _ if name.starts_with('$') => Home::Other(name),
                _ => Home::Owned(name.into()),
            };
        };
        let is_within = |all: &BTreeSet<String>| all.iter().any(|it| covers(it, filter));
        if is_within(&root.private) {
            return Home::Private;
        }
        if is_within(&root.common) {
            return Home::Common(name);
        }
        match &root.owner {
            None => Home::Other(name),
            Some(_) if root.common.iter().any(|it| overlaps(it, filter)) => Home::Wide,
            Some(Owner::Only(device)) => Home::Owned(device.as_str().into()),
            Some(Owner::At(place)) => match place.id(filter) {
                Some(id) => Home::Owned(id),
                None if filter.contains(['+', '#']) => Home::Wide,
                None => Home::Other(name),
            },
        }
    }

    /// Whether a type names the first level of this filter. Then it is no device's id.
    pub(crate) fn is_reserved(&self, filter: &str) -> bool {
        self.roots.contains_key(root_of(filter))
    }

    /// Whether types give the topics under the first level of a filter to devices, and `later` gives them to others.
    pub(crate) fn changes_owners(&self, later: &Self, filter: &str) -> bool {
        let owners = [self, later].map(|it| it.roots.get(root_of(filter))?.owner.as_ref());
        matches!(owners, [Some(was), Some(is)] if was != is)
    }

    pub(crate) fn roots(&self) -> impl Iterator<Item = &str> {
        self.roots.keys().map(String::as_str)
    }

    /// Filters for the topics that may have another shard in `later`.
    pub(crate) fn moved(&self, later: &Self) -> Vec<String> {
        let unnamed = Root::default();
        let names: BTreeSet<_> = self.roots().chain(later.roots()).collect();
        let moved = names.into_iter().flat_map(|name| {
            let [was, is] = [self, later].map(|it| it.roots.get(name).unwrap_or(&unnamed));
            if was.owner != is.owner {
                return vec![format!("{name}/#")];
            }
            // Without owners, all topics under a root have the same shard.
            let changed = was.common.symmetric_difference(&is.common);
            changed.filter(|_| is.owner.is_some()).cloned().collect()
        });
        moved.collect()
    }
}

impl Root {
    fn add(&mut self, name: &str, added: &Type) -> Result<(), Violation> {
        for own in added.own.iter().filter(|it| it.root() == Some(name)) {
            let owner = own.place().map(Owner::At).or_else(|| added.owner.clone().map(Owner::Only));
            if self.owner.is_none() {
                self.owner = owner;
                self.claimed_by.clone_from(&added.name);
            } else if self.owner != owner {
                let problem = format!(
                    "{own} gives topics other owners than the type {} does: under {name}/, all types must have {{device}} at the same place",
                    self.claimed_by
                );
                return Err(violation("own", problem));
            }
        }
        let common = added.common.publish.iter().chain(&added.common.subscribe);
        let common = common.filter(|it| it.root() == Some(name));
        self.common.extend(common.map(|it| it.filter().to_owned()));
        let private = added.private.iter().filter(|it| it.root() == Some(name));
        self.private.extend(private.map(|it| it.filter().to_owned()));
        self.check()
    }

    fn check(&self) -> Result<(), Violation> {
        for private in &self.private {
            if let Some(common) = self.common.iter().find(|common| overlaps(common, private)) {
                let problem = format!("{private} is private, and {common} is common");
                return Err(violation("private", problem));
            }
        }
        let id_level = match &self.owner {
            None => return Ok(()),
            Some(Owner::At(place)) => place.first(),
            Some(Owner::Only(_)) => 1,
        };
        // Otherwise a type could read or write the topics of every device.
        let takes_all = |filter: &&String| {
            let mut levels = filter.split('/').take(id_level + 1).enumerate();
            levels.any(|(index, level)| level == "#" || level == "+" && index == id_level)
        };
        for (key, filters) in [("common", &self.common), ("private", &self.private)] {
            if let Some(filter) = filters.iter().find(takes_all) {
                let problem = format!(
                    "{filter} contains topics that devices of the type {} own: write a fixed level in the place of the id",
                    self.claimed_by
                );
                return Err(violation(key, problem));
            }
        }
        Ok(())
    }
}
