//! Places in a JSON value, written with dots: `params.switch:0.output`. A number also names an item of an array.

use drover_core::document::{Object, Value};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member(Vec<String>);

impl Member {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.split('.').any(str::is_empty) {
            return Err("write keys with dots between them, such as params.output".to_owned());
        }
        Ok(Self(text.split('.').map(str::to_owned).collect()))
    }

    /// Whether it is `*`.
    pub(crate) fn is_any(&self) -> bool {
        self.0 == ["*"]
    }

    pub fn find<'a>(&self, object: &'a Object) -> Option<&'a Value> {
        let (first, rest) = self.0.split_first()?;
        descend(object.get(first)?, rest)
    }

    pub(crate) fn within<'a>(&self, value: &'a Value) -> Option<&'a Value> {
        descend(value, &self.0)
    }

    pub(crate) fn remove(&self, value: &mut Value) {
        let Some((last, parents)) = self.0.split_last() else { return };
        let parent = parents.iter().try_fold(value, |value, key| {
            if let Value::Object(members) = value { members.get_mut(key) } else { None }
        });
        if let Some(Value::Object(members)) = parent {
            members.remove(last);
        }
    }

    /// The object with only this member. Here `*` stands for any key, and `a*` for those that begin with `a`.
    pub(crate) fn select(&self, object: &Object) -> Object {
        select(object, &self.0)
    }
}

fn descend<'a>(value: &'a Value, keys: &[String]) -> Option<&'a Value> {
    keys.iter().try_fold(value, |value, key| match value {
        Value::Object(members) => members.get(key),
        Value::Array(items) => items.get(key.parse::<usize>().ok()?),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) | Value::Text(_) => {
            None
        }
    })
}

fn select(object: &Object, keys: &[String]) -> Object {
    let Some((wanted, rest)) = keys.split_first() else { return Object::new() };
    let selected = |(key, value): (&String, &Value)| {
        if rest.is_empty() {
            return Some((key.clone(), value.clone()));
        }
        let Value::Object(members) = value else { return None };
        let inner = select(members, rest);
        (!inner.is_empty()).then(|| (key.clone(), Value::Object(inner)))
    };
    let fits = |key: &str| wanted.strip_suffix('*').map_or(wanted == key, |it| key.starts_with(it));
    object.iter().filter(|(key, _)| fits(key.as_str())).filter_map(selected).collect()
}
