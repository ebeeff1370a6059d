//! Reads mosquitto's ACL file as mosquitto does.
//!
//! The order of lines does not matter there: a client's own `deny` comes first, then its own grants, and then the same for patterns.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::broker::topic::check_filter;
use drover_core::document::{Object, Value};
use drover_core::documents::text;

/// In a hub, these first levels are no ordinary topics. A grant of `$drover` would give control of devices.
const RESERVED: [&str; 4] = ["$aws", "$drover", "$iothub", "$share"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Filters {
    publish: BTreeSet<String>,
    subscribe: BTreeSet<String>,
    deny: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct Acl {
    /// The lines before the first `user`.
    pub(super) anonymous: Filters,
    pub(super) users: BTreeMap<String, Filters>,
    /// They apply to all clients, wherever they stand.
    pub(super) patterns: Filters,
}

impl Filters {
    /// What mosquitto allows without an ACL file.
    pub(super) fn unlimited() -> Self {
        Self {
            publish: ["#", "$SYS/broker/connection/+/state"].map(str::to_owned).into(),
            subscribe: ["#", "$SYS/#"].map(str::to_owned).into(),
            deny: BTreeSet::new(),
        }
    }

    /// Replaces each filter, or leaves it out.
    pub(super) fn changed(&self, change: impl Fn(&str) -> Option<String>) -> Self {
        let [publish, subscribe, deny] =
            [&self.publish, &self.subscribe, &self.deny].map(|filters| {
                filters.iter().filter_map(|filter| change(filter)).collect::<BTreeSet<_>>()
            });
        Self { publish, subscribe, deny }
    }

    /// The lists that are not empty, as an MQTT user has them.
    pub(super) fn document(&self) -> Object {
        let lists =
            [("publish", &self.publish), ("subscribe", &self.subscribe), ("deny", &self.deny)];
        let given = lists.into_iter().filter(|(_, list)| !list.is_empty());
        given
            .map(|(key, list)| (key.to_owned(), Value::Array(list.iter().map(text).collect())))
            .collect()
    }

    fn add(&mut self, access: &str, filter: &str) -> Result<(), String> {
        let lists = match access {
            "read" => vec![&mut self.subscribe],
            "write" => vec![&mut self.publish],
            "readwrite" => vec![&mut self.subscribe, &mut self.publish],
            "deny" => vec![&mut self.deny],
            _ => return Err("write read, write, readwrite or deny before the topic".to_owned()),
        };
        for list in lists {
            list.insert(filter.to_owned());
        }
        Ok(())
    }
}

impl Acl {
    /// Fails at the first line that it cannot read, because that line may be a denial.
    pub(super) fn parse(
        file: &str,
        content: &str,
        notes: &mut Vec<String>,
    ) -> Result<Self, String> {
        let (mut acl, mut user) = (Self::default(), None::<&str>);
        for (line, number) in content.lines().map(str::trim_ascii).zip(1_usize..) {
            let at_line = |problem: String| format!("{file}:{number}: {problem}");
            let (keyword, rest) = first_word(line).unwrap_or((line, ""));
            let filters = match keyword {
                _ if line.is_empty() || line.starts_with('#') => continue,
                "user" if !rest.is_empty() => {
                    user = Some(rest);
                    continue;
                }
                "pattern" => &mut acl.patterns,
                "topic" => match user {
                    Some(name) => acl.users.entry(name.to_owned()).or_default(),
                    None => &mut acl.anonymous,
                },
                _ => return Err(at_line("write user NAME, topic … or pattern …".to_owned())),
            };
            let (access, filter) = first_word(rest).unwrap_or(("readwrite", rest));
            check_filter(filter).map_err(|wrong| at_line(wrong.to_string()))?;
            let root = filter.split('/').next().unwrap_or_default();
            if RESERVED.contains(&root) {
                notes.push(at_line(format!("the hub reserves the topics under {root}")));
            } else {
                filters.add(access, filter).map_err(at_line)?;
            }
        }
        Ok(acl)
    }
}

/// Only a space ends a word. The rest may have further ones.
fn first_word(line: &str) -> Option<(&str, &str)> {
    line.split_once(' ').map(|(word, rest)| (word, rest.trim_ascii()))
}
