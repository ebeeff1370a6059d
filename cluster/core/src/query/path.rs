//! Names in the query language, such as `tags.site`, and the values that they lead to in a document.

use std::borrow::Cow;

use crate::document::{Object, Value};

/// Words that are no names.
pub(super) const RESERVED: &[&str] =
    &["AND", "OR", "NOT", "IN", "NIN", "TRUE", "FALSE", "NULL", "UNDEFINED"];

/// A name in a text, such as `tags.site` or `list[2].x`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    pub segments: Vec<Segment>,
    /// The character where it begins, counted from 1.
    pub at: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    Member(String),
    /// Counted from zero.
    Item(usize),
}

impl Segment {
    /// The value at a path of a document.
    pub fn find<'a>(document: &'a Object, path: &[Self]) -> Option<&'a Value> {
        let (first, rest) = path.split_first()?;
        let Self::Member(key) = first else { return None };
        rest.iter().try_fold(document.get(key)?, |value, segment| match (segment, value) {
            (Self::Member(key), Value::Object(members)) => members.get(key),
            (Self::Item(index), Value::Array(items)) => items.get(*index),
            _ => None,
        })
    }

    /// A key as it is written in a name. In this form it can be pasted into a condition.
    pub fn written(key: &str) -> Cow<'_, str> {
        let is_plain = key.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && key.chars().all(is_of_name)
            && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(key));
        if is_plain {
            key.into()
        } else if key.starts_with('"') || key.ends_with(']') || key.contains("]]") {
            format!("[[\"{}\"]]", key.replace('\\', "\\\\").replace('"', "\\\"")).into()
        } else {
            format!("[[{key}]]").into()
        }
    }

    pub(crate) fn member(&self) -> Option<&str> {
        if let Self::Member(key) = self { Some(key) } else { None }
    }
}

pub(super) fn is_of_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$' | '-')
}

/// `tags.site` is a tag of the twin in every condition. It never falls back to a part of the message, which the device chooses.
pub(super) fn names_a_tag(path: &[Segment]) -> bool {
    matches!(path, [Segment::Member(first), Segment::Member(_), ..] if first == "tags")
}
