//! Reads JSON as leniently as Azure's services do, because their clients rely on it.
//!
//! Names of members and of enum values may have any case. A member that is `null` counts as absent. Numbers and booleans may be in
//! strings, and strings may be numbers. A byte order mark is skipped. The content of twins and payloads is never changed: read it as
//! [`RawValue`].

use std::collections::BTreeMap;

use drover_core::document::{Object, Value};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::{Deserialize as _, forward_to_deserialize_any};
use serde_json::Error;
use serde_json::value::RawValue;

/// An error is about the data ([`Error::is_data`]) unless the text is not JSON.
pub fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, Error> {
    let raw = drover_core::json::from_slice(without_mark(text))?;
    T::deserialize(Lenient { name: "", raw })
}

/// .NET and PowerShell write a byte order mark before UTF-8.
pub fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// A member of a parsed object, by its name in any case. `None` if it is absent or `null`.
pub fn member<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    let mut members = object.iter();
    members.find_map(|(key, value)| {
        (key.eq_ignore_ascii_case(name) && *value != Value::Null).then_some(value)
    })
}

/// A boolean, which may be in a string.
pub fn flag(value: &Value) -> Option<bool> {
    if let Value::Text(text) = value {
        return text.to_ascii_lowercase().parse().ok();
    }
    if let Value::Bool(flag) = value { Some(*flag) } else { None }
}

/// The known word that a client means. The SDK for Java writes `SELF_SIGNED` for `selfSigned`.
pub fn spelled(given: &str, known: &[&'static str]) -> Option<&'static str> {
    let given = given.replace('_', "");
    known.iter().copied().find(|word| word.eq_ignore_ascii_case(&given))
}

/// A value, with the name of the member that it is in.
#[derive(Clone, Copy)]
struct Lenient<'de> {
    name: &'de str,
    raw: &'de RawValue,
}

impl<'de> Lenient<'de> {
    /// A scalar without its quotes.
    fn bare(self) -> &'de str {
        self.raw.get().trim_matches('"')
    }

    /// Replaces the position in an error, which counts from the start of the value, by the name of the member.
    fn named(self, error: Error) -> Error {
        let text = error.to_string();
        let text = text.rsplit_once(" at line ").map_or(&*text, |(text, _)| text);
        let colon = if self.name.is_empty() { "" } else { ": " };
        Error::custom(format!("{}{colon}{text}", self.name))
    }

    fn members(self) -> Result<impl Iterator<Item = (String, &'de RawValue)>, Error> {
        let members = BTreeMap::<String, &RawValue>::deserialize(self.raw);
        let members = members.map_err(|error| self.named(error))?;
        Ok(members.into_iter().filter(|(_, raw)| raw.get() != "null"))
    }
}

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.raw.deserialize_any(visitor).map_err(|error| self.named(error))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.raw.get() == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bare().to_ascii_lowercase().parse() {
            Ok(flag) => visitor.visit_bool(flag),
            Err(_) => self.deserialize_any(visitor),
        }
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bare().strip_suffix(".0").unwrap_or(self.bare()).parse() {
            Ok(number) => visitor.visit_i64(number).map_err(|error| self.named(error)),
            Err(_) => self.deserialize_any(visitor),
        }
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_i64(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.raw.get().starts_with(['"', '{', '[', 'n']) {
            return self.deserialize_any(visitor);
        }
        visitor.visit_str(self.raw.get())
    }

    /// This is how a [`RawValue`] asks for its text.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.raw.deserialize_newtype_struct(name, visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = Vec::<&RawValue>::deserialize(self.raw).map_err(|error| self.named(error))?;
        visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(|raw| Self { raw, ..self })))
    }

    /// The keys of a map are data, so they keep their case.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let entries = self.members()?.map(|(key, raw)| (key, Self { raw, ..self }));
        visitor.visit_map(MapDeserializer::new(entries))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let known = self.members()?.filter_map(|(key, raw)| {
            let name = *fields.iter().find(|field| field.eq_ignore_ascii_case(&key))?;
            Some((name, Self { name, raw }))
        });
        visitor.visit_map(MapDeserializer::new(known))
    }

    /// Only for enums without data.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let unknown = || self.named(Error::custom(format!("use {}", variants.join(" or "))));
        visitor.visit_enum(spelled(self.bare(), variants).ok_or_else(unknown)?.into_deserializer())
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i128 u8 u16 u32 u128 f32 f64 char str bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Request {
        wait_seconds: u64,
        is_new: Option<bool>,
        kinds: Vec<Kind>,
        #[serde(default)]
        labels: BTreeMap<String, String>,
        payload: Option<Box<RawValue>>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "camelCase")]
    enum Kind {
        SelfSigned,
    }

    #[test]
    fn names_and_scalars_are_read_leniently_but_data_stays_as_it_is() {
        let text = r#"{"WaitSeconds":"30","ISNEW":"True","kinds":["SELF_SIGNED"],"other":1,
            "Labels":{"Site":7,"none":null},"Payload":{"A":1.50,"b":null}}"#;
        let request: Request = parse(format!("\u{feff}{text}").as_bytes()).expect("valid");
        assert_eq!((request.wait_seconds, request.is_new), (30, Some(true)));
        assert_eq!(request.kinds, [Kind::SelfSigned]);
        assert_eq!(request.labels, [("Site".to_owned(), "7".to_owned())].into());
        assert_eq!(request.payload.expect("given").get(), r#"{"A":1.50,"b":null}"#);

        let request: Request =
            parse(br#"{"waitSeconds":5.0,"kinds":[],"labels":null}"#).expect("valid");
        assert_eq!((request.wait_seconds, request.labels.len()), (5, 0));
    }

    #[test]
    fn an_error_names_the_member() {
        for (text, expected) in [
            (
                r#"{"waitSeconds":"soon"}"#,
                r#"waitSeconds: invalid type: string "soon", expected u64"#,
            ),
            (r#"{"waitSeconds":-1}"#, "waitSeconds: invalid value: integer `-1`, expected u64"),
            (r#"{"waitSeconds":null}"#, "missing field `waitSeconds`"),
            (r#"{"kinds":["sas"]}"#, "kinds: use selfSigned"),
            (r#"{"labels":{"a":[]}}"#, "labels: invalid type: sequence, expected a string"),
        ] {
            let error = parse::<Request>(text.as_bytes()).expect_err(text);
            assert_eq!((error.is_data(), &*error.to_string()), (true, expected));
        }
        assert!(!parse::<Request>(b"{").expect_err("cut off").is_data());
    }
}
