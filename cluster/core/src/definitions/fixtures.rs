//! Shared by the tests of several kinds: documents as JSON, tables of mistakes, and clusters that are nearly full.

use std::sync::Arc;

use serde_json::Value as Json;

use super::{All, Change, Content, Definition, Kind, admit};
use crate::device::Condition;
use crate::document::Object;
use crate::ids::{Etag, LogTime};
use crate::json::parse_object;
use crate::meta::MetaRefusal;
use crate::testing::define;

/// Stands in a table for the path of a document that has no mistake.
pub(super) const LEGAL: &str = "(legal)";
pub(super) const MAIL: &str =
    r#"{"source":"alarms","url":"smtp://m","contact":{"type":"mail","from":"a@b","to":["c@d"]}}"#;

pub(super) fn json(text: &str) -> Object {
    parse_object(text.as_bytes()).expect(text)
}

pub(super) fn parsed(json: Json) -> Object {
    parse_object(json.to_string().as_bytes()).expect("it is an object")
}

/// `base` with further or other members.
pub(super) fn with(base: &Object, more: Json) -> Object {
    base.clone().into_iter().chain(parsed(more)).collect()
}

/// Each row has members for `base`, and the path of the mistake that they make.
#[track_caller]
pub(super) fn assert_paths<const N: usize>(kind: Kind, base: &Object, rows: [(Json, &str); N]) {
    for (more, path) in rows {
        let wrong = Content::read(kind, with(base, more.clone())).err();
        assert_eq!(wrong.as_ref().map_or(LEGAL, |it| &it.path), path, "{more}: {wrong:?}");
    }
}

/// A definition that was made at the time 1, with the etag 1.
pub(super) fn stored(kind: Kind, name: &str, document: &Object) -> Definition {
    let content = Content::read(kind, document.clone()).expect("it is legal");
    let (name, etag, at) = (name.to_owned(), Etag::new(1), LogTime::new(1));
    Definition { kind, name, etag, origin: etag, created: at, changed: at, content }
}

/// Like [`stored`], from JSON text.
pub(super) fn definition(kind: Kind, name: &str, text: &str) -> Definition {
    stored(kind, name, &json(text))
}

pub(super) fn put(all: &mut All, kind: Kind, name: &str, text: &str) -> Result<(), String> {
    define(all, kind, name, json(text)).map_err(|refusal| refusal.to_string())
}

/// Copies of a definition that no check has seen. Their names end in a number from 0.
pub(super) fn copies(definition: &Definition, count: usize) -> All {
    let copy = |number| {
        let name = format!("{}{number}", definition.name);
        ((definition.kind, name.clone()), Arc::new(Definition { name, ..definition.clone() }))
    };
    (0..count).map(copy).collect()
}

/// A cluster takes `limit` definitions like `other` and `last`. Then it refuses a new one, but still replaces one.
#[track_caller]
pub(super) fn assert_room(kind: Kind, [other, last]: [&Object; 2], limit: usize) {
    let mut all = copies(&stored(kind, "other", other), limit - 1);
    define(&mut all, kind, "last", last.clone()).expect("there is room");
    define(&mut all, kind, "last", last.clone()).expect("it replaces one");
    let refusal = define(&mut all, kind, "more", last.clone()).expect_err("there is no room");
    assert!(refusal.to_string().contains(&format!(" {limit} ")), "{refusal}");
}

pub(super) fn may_delete(all: &All, kind: Kind, name: &str) -> Result<(), MetaRefusal> {
    let change = Change { kind, name: name.to_owned(), if_match: Condition::Any, document: None };
    admit(all, &change).map(drop)
}
