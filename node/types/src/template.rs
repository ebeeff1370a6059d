//! Templates of topics, such as `tele/{device}/{name...}`.
//!
//! A placeholder is a whole level, and `{x...}` is one or more. `+` and `#` mean what they mean in a filter. Templates are compared
//! level by level: an id is never pasted into a filter (S-2).

use std::borrow::Cow;
use std::fmt;

use drover_core::broker::topic;
use drover_core::ids::DeviceId;

use crate::keys;

pub(crate) const DEVICE: &str = "device";
/// The halves of an id `a:b`.
pub(crate) const DEVICE_PARTS: [&str; 2] = ["device:1", "device:2"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    text: String,
    levels: Vec<Level>,
    /// The template with `+` for each placeholder.
    filter: String,
    place: Option<IdLevels>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Level {
    Literal(String),
    /// `+` has an empty name.
    One(String),
    Many(String),
    Rest,
}

/// The levels of a topic that spell the id of a device, counted from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IdLevels {
    Whole(usize),
    Parts(usize, usize),
}

/// The levels that the placeholders of a template stand for.
#[derive(Debug, Clone, Default)]
pub struct Captures<'a>(Vec<(&'a str, &'a str)>);

impl IdLevels {
    /// The id in a topic or a filter. `None`: one of its levels is missing, or is a wildcard.
    pub(crate) fn id(self, topic: &str) -> Option<Cow<'_, str>> {
        let level = |index| topic.split('/').nth(index).filter(|it| !matches!(*it, "+" | "#"));
        match self {
            Self::Whole(index) => level(index).map(Cow::Borrowed),
            Self::Parts(first, second) => Some(joined(level(first)?, level(second)?).into()),
        }
    }

    pub(crate) fn first(self) -> usize {
        match self {
            Self::Whole(index) => index,
            Self::Parts(first, second) => first.min(second),
        }
    }
}

fn joined(first: &str, second: &str) -> String {
    format!("{}:{}", keys::id_part(first), keys::id_part(second))
}

impl<'a> Captures<'a> {
    /// The levels of `{x...}` keep their slashes.
    pub fn get(&self, name: &str) -> Option<&'a str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The device that the topic names.
    pub fn device(&self) -> Option<DeviceId> {
        let [first, second] = DEVICE_PARTS.map(|part| self.get(part));
        match self.get(DEVICE) {
            // A topic cannot name a child.
            Some(id) => id.parse().ok().filter(|id: &DeviceId| !id.is_child()),
            None => joined(first?, second?).parse().ok(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().copied()
    }
}

impl Level {
    fn parse(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| {
            DEVICE_PARTS.contains(&name)
                || !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric())
        };
        let inner = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        Ok(match (text, inner.map(|name| (name, name.strip_suffix("...")))) {
            ("+", _) => Self::One(String::new()),
            ("#", _) => Self::Rest,
            (_, Some((name, None))) if is_name(name) => Self::One(name.to_owned()),
            (_, Some((_, Some(name)))) if is_name(name) && !name.starts_with(DEVICE) => {
                Self::Many(name.to_owned())
            }
            (_, None) if !text.contains(['{', '}']) => Self::Literal(text.to_owned()),
            _ => return Err(format!("{text} is no placeholder: write a whole level as {{name}}")),
        })
    }

    fn in_filter(&self) -> &str {
        match self {
            Self::Literal(text) => text,
            Self::One(_) | Self::Many(_) => "+",
            Self::Rest => "#",
        }
    }
}

impl Template {
    pub fn parse(text: &str) -> Result<Self, String> {
        let levels = text.split('/').map(Level::parse).collect::<Result<Vec<_>, _>>()?;
        let filter = levels.iter().map(Level::in_filter).collect::<Vec<_>>().join("/");
        topic::check_filter(&filter).map_err(|wrong| wrong.to_string())?;
        if levels.iter().filter(|level| matches!(level, Level::Many(_) | Level::Rest)).count() > 1 {
            return Err("use only one of # and {name...}".to_owned());
        }
        let mut template = Self { text: text.to_owned(), levels, filter, place: None };
        let names: Vec<_> = template.placeholders().filter(|name| !name.is_empty()).collect();
        if (1..names.len()).any(|index| names[..index].contains(&names[index])) {
            return Err("use each placeholder once".to_owned());
        }
        let position = |name: &str| {
            template.levels.iter().position(|level| matches!(level, Level::One(it) if it == name))
        };
        template.place = match (position(DEVICE), DEVICE_PARTS.map(position)) {
            (None, [None, None]) => None,
            (Some(index), [None, None]) => Some(IdLevels::Whole(index)),
            (None, [Some(first), Some(second)]) => Some(IdLevels::Parts(first, second)),
            _ => return Err("use either {device}, or both {device:1} and {device:2}".to_owned()),
        };
        Ok(template)
    }

    /// `None`: the topic does not fit.
    pub fn read<'a>(&'a self, topic: &'a str) -> Option<Captures<'a>> {
        let (mut rest, mut found) = (Some(topic), Vec::new());
        for (index, level) in self.levels.iter().enumerate() {
            let Some(text) = rest else {
                return (*level == Level::Rest).then_some(Captures(found));
            };
            let end = match (level, self.levels.len() - index - 1) {
                (Level::Literal(_) | Level::One(_), _) => text.find('/').unwrap_or(text.len()),
                (Level::Rest, _) | (Level::Many(_), 0) => text.len(),
                (Level::Many(_), later) => text.rmatch_indices('/').nth(later - 1)?.0,
            };
            match level {
                Level::Literal(literal) if literal != &text[..end] => return None,
                Level::Literal(_) | Level::Rest => {}
                Level::One(name) | Level::Many(name) => found.push((name.as_str(), &text[..end])),
            }
            rest = text.get(end + 1..);
        }
        rest.is_none().then_some(Captures(found))
    }

    /// The topic with these values for its placeholders. A value cannot add a level or a wildcard.
    pub(crate) fn fill(&self, value: impl Fn(&str) -> Option<String>) -> Result<String, String> {
        let filled = |level: &Level| {
            let (Level::One(name) | Level::Many(name)) = level else {
                return Ok(level.in_filter().to_owned());
            };
            let text = value(name).ok_or_else(|| format!("the topic needs {{{name}}}"))?;
            if matches!(level, Level::One(_)) && text.contains('/') {
                return Err(format!("{{{name}}} is one level of the topic, and {text} is more"));
            }
            Ok(text)
        };
        let filled = self.levels.iter().map(filled).collect::<Result<Vec<_>, _>>()?.join("/");
        topic::check_topic(&filled).map_err(|wrong| format!("{filled}: {wrong}"))?;
        Ok(filled)
    }

    /// A filter for the topics with this value in the place of a placeholder. `None`: there are none.
    pub(crate) fn filter_with(&self, placeholder: &str, value: &str) -> Option<String> {
        let is_wanted =
            |it: &Level| matches!(it, Level::One(name) | Level::Many(name) if name == placeholder);
        let place = self.levels.iter().position(is_wanted)?;
        let is_level = matches!(self.levels[place], Level::One(_));
        if value.contains(['+', '#']) || is_level && value.contains('/') {
            return None;
        }
        let mut levels: Vec<_> = self.levels.iter().map(Level::in_filter).collect();
        levels[place] = value;
        if is_level {
            levels.truncate(place + 1);
            levels.push("#");
        }
        Some(levels.join("/"))
    }

    /// Whether all topics of a filter fit, with this device in the place of `{device}`. A topic is a filter, too.
    pub(crate) fn allows(&self, device: &DeviceId, filter: &str) -> bool {
        topic::covers(&self.filter, filter)
            && self.place.is_none_or(|it| it.id(filter).is_some_and(|id| id == device.as_str()))
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn filter(&self) -> &str {
        &self.filter
    }

    pub(crate) fn place(&self) -> Option<IdLevels> {
        self.place
    }

    /// The first level, if it is literal.
    pub(crate) fn root(&self) -> Option<&str> {
        if let Some(Level::Literal(root)) = self.levels.first() { Some(root) } else { None }
    }

    /// Their names. Those of `+` and `#` are empty.
    pub(crate) fn placeholders(&self) -> impl Iterator<Item = &str> {
        self.levels.iter().filter_map(|level| match level {
            Level::One(name) | Level::Many(name) => Some(name.as_str()),
            Level::Rest => Some(""),
            Level::Literal(_) => None,
        })
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(text: &str) -> Template {
        Template::parse(text).expect(text)
    }

    #[test]
    fn placeholders_take_whole_levels() {
        for (text, topic, expected) in [
            ("a/{device}/{name...}", "a/d/x/y", Some("device=d name=x/y")),
            ("a/{device}/{name...}", "a/d", None),
            ("{device}/{name...}/state", "d/x/y/state", Some("device=d name=x/y")),
            ("{device}/{name...}/state", "d/state", None),
            ("{device}/{name...}/state", "d/x/command", None),
            ("a/{device}/#", "a/d", Some("device=d")),
            ("a/{device}", "a/d/", None),
            ("a/{device}", "ab/d", None),
            ("#", "/x", Some("")),
        ] {
            let template = template(text);
            let found = template.read(topic).map(|captures| {
                let pairs = captures.iter().map(|(name, value)| format!("{name}={value}"));
                pairs.collect::<Vec<_>>().join(" ")
            });
            assert_eq!(found.as_deref(), expected, "{text} and {topic}");
        }
        for wrong in ["", "a{device}", "#/a", "{a...}/#", "{a}/{a}", "{device:1}", "{device...}"] {
            Template::parse(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn an_id_of_two_levels_is_unambiguous() {
        let template = template("s/{device:1}/+/{device:2}");
        let id = |topic| template.read(topic).and_then(|it| it.device()).map(|it| it.to_string());
        assert_eq!(id("s/a:b/N/c d").as_deref(), Some("a%3Ab:c%20d"));
        assert_eq!(id("s/a/N/b:c d").as_deref(), Some("a:b%3Ac%20d"));
    }

    #[test]
    fn a_filter_has_a_value_only_in_the_place_of_its_placeholder() {
        for (text, value, expected) in [
            ("a/{device}/{child}/{id}", "1", Some("a/+/1/#")),
            ("a/{child...}/set", "x/y", Some("a/x/y/set")),
            ("a/{child}", "x/y", None),
            ("a/{child}", "+", None),
            ("a/{name}", "1", None),
        ] {
            assert_eq!(template(text).filter_with("child", value).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_value_adds_no_level_and_no_wildcard() {
        let fill = |text, name: &str| template(text).fill(|_| Some(name.to_owned())).ok();
        assert_eq!(fill("a/{name...}/set", "x/y").as_deref(), Some("a/x/y/set"));
        assert_eq!([fill("a/{name}", "x/y"), fill("a/{name}", "#")], [None, None]);
    }
}
