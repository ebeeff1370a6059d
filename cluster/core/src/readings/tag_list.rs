//! Tag lists, as industrial gateways send them: each element names its reading, as in `{"id": "p", "v": 3, "q": true}`.

use super::written;
use crate::document::{Object, Value};
use crate::query::{Path, Segment};

/// The members of an element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagList {
    pub name: Vec<Segment>,
    pub value: Vec<Segment>,
    pub quality: Option<Vec<Segment>>,
    /// The only good quality, as text. `None`: the usual ones.
    pub good: Option<String>,
}

/// Its fields in an encoded layout.
pub(super) type Encoded = (String, String, Option<String>, Option<String>);

impl TagList {
    /// A gateway may leave out the value of a bad element.
    pub(super) fn is_element(&self, object: &Object) -> bool {
        Segment::find(object, &self.name).is_some()
            && (Segment::find(object, &self.value).is_some() || self.quality_of(object).is_some())
    }

    /// `None`: the element has no value, or its quality is not good.
    pub(super) fn reading(&self, element: &Object) -> Option<(String, Value)> {
        let name = text(Segment::find(element, &self.name)?).filter(|name| !name.is_empty())?;
        let value = Segment::find(element, &self.value).filter(|it| **it != Value::Null)?;
        let is_good = self.quality_of(element).is_none_or(|quality| self.is_good(quality));
        is_good.then(|| (name, value.clone()))
    }

    /// The name of an element that gives no reading, with null.
    pub(super) fn gap(&self, element: &Object) -> Option<(String, Value)> {
        let name = text(Segment::find(element, &self.name)?)?;
        self.reading(element).is_none().then_some((name, Value::Null))
    }

    pub(super) fn encode(&self) -> Encoded {
        let quality = self.quality.as_deref().map(written);
        (written(&self.name), written(&self.value), quality, self.good.clone())
    }

    pub(super) fn decode((name, value, quality, good): Encoded) -> Option<Self> {
        let path = |text: String| Path::parse(&text).ok().map(|path| path.segments);
        Some(Self { name: path(name)?, value: path(value)?, quality: quality.and_then(path), good })
    }

    fn quality_of<'a>(&self, element: &'a Object) -> Option<&'a Value> {
        Segment::find(element, self.quality.as_deref()?).filter(|it| **it != Value::Null)
    }

    fn is_good(&self, quality: &Value) -> bool {
        let Some(quality) = text(quality).map(|it| it.to_ascii_lowercase()) else { return false };
        if let Some(good) = &self.good {
            return good.eq_ignore_ascii_case(&quality);
        }
        // The good codes of OPC DA have the two highest bits of a byte set.
        quality.parse::<u8>().is_ok_and(|code| code >= 192)
            || quality == "true"
            || quality.starts_with("good")
    }
}

/// A name or a quality as text.
pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::Text(text) => Some(text.clone()),
        Value::Integer(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Null | Value::Decimal(_) | Value::Array(_) | Value::Object(_) => None,
    }
}
