//! The values that expressions work with, and how they compare (Azure IoT Hub: query language).

use std::borrow::Cow;
use std::cmp::Ordering;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::decimal::Decimal;
use crate::document::Value;
use crate::documents::iso_time;
use crate::ids::LogTime;

/// Enough for the exact value of any double. A longer number is undefined, because each use would parse it again.
const NUMBER_CHARACTERS_MAX: usize = 1_100;

/// A value while an expression is evaluated. Numbers are doubles, as JSON readers have them.
#[derive(Debug, Clone, PartialEq)]
pub enum Datum<'a> {
    /// The value of a name that does not exist, or of an operator whose operands have wrong types.
    Undefined,
    Null,
    Bool(bool),
    Number(f64),
    Text(Cow<'a, str>),
    /// A text that is a JSON number, as rules see it. It is a text beside another text, and a number elsewhere.
    Numeral(f64, Cow<'a, str>),
    /// A time that the hub has noted. It compares with texts in the format of RFC 3339.
    Time(LogTime),
    /// An array of a document. Its items are converted only when they are read.
    Array(Cow<'a, [Value]>),
    /// An array that is written in the expression.
    List(Vec<Datum<'a>>),
    /// Objects are never compared, so their content is not kept.
    Object,
}

impl<'a> From<&'a Value> for Datum<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(flag) => Self::Bool(*flag),
            Value::Integer(_) | Value::Decimal(_) => {
                number_of(value).map_or(Self::Undefined, Self::Number)
            }
            Value::Text(text) => Self::Text(text.into()),
            Value::Array(items) => Self::Array(items.into()),
            Value::Object(_) => Self::Object,
        }
    }
}

/// `None`: it is no number, or too large for a double.
#[inline]
pub(crate) fn number_of(value: &Value) -> Option<f64> {
    match value {
        #[expect(clippy::cast_precision_loss, reason = "twins hold no integer beyond 2^52")]
        Value::Integer(number) => Some(*number as f64),
        Value::Decimal(number) if number.as_str().len() > NUMBER_CHARACTERS_MAX => None,
        Value::Decimal(number) => {
            number.as_str().parse().ok().filter(|number: &f64| number.is_finite())
        }
        Value::Null | Value::Bool(_) | Value::Text(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

impl Datum<'_> {
    /// The same without a borrow.
    pub(super) fn into_owned(self) -> Datum<'static> {
        match self {
            Self::Undefined => Datum::Undefined,
            Self::Null => Datum::Null,
            Self::Bool(flag) => Datum::Bool(flag),
            Self::Number(number) => Datum::Number(number),
            Self::Text(text) => Datum::Text(text.into_owned().into()),
            Self::Numeral(number, text) => Datum::Numeral(number, text.into_owned().into()),
            Self::Time(at) => Datum::Time(at),
            Self::Array(items) => Datum::Array(items.into_owned().into()),
            Self::List(items) => Datum::List(items.into_iter().map(Self::into_owned).collect()),
            Self::Object => Datum::Object,
        }
    }

    /// The same without a copy.
    pub(super) fn borrowed(&self) -> Datum<'_> {
        match self {
            Self::Undefined => Datum::Undefined,
            Self::Null => Datum::Null,
            Self::Bool(flag) => Datum::Bool(*flag),
            Self::Number(number) => Datum::Number(*number),
            Self::Text(text) => Datum::Text(Cow::Borrowed(text)),
            Self::Numeral(number, text) => Datum::Numeral(*number, Cow::Borrowed(text)),
            Self::Time(at) => Datum::Time(*at),
            Self::Array(items) => Datum::Array(Cow::Borrowed(items)),
            Self::List(items) => Datum::List(items.iter().map(Self::borrowed).collect()),
            Self::Object => Datum::Object,
        }
    }

    /// Turns a text such as `"42.0"` into a [`Self::Numeral`].
    pub(super) fn with_numeral(self) -> Self {
        let Self::Text(text) = self else { return self };
        let decimal = (text.len() <= NUMBER_CHARACTERS_MAX).then(|| Decimal::new(&text)).flatten();
        match decimal.and_then(|decimal| number_of(&Value::Decimal(decimal))) {
            Some(number) => Self::Numeral(number, text),
            None => Self::Text(text),
        }
    }

    /// Undefined if it is not finite, as after a division by zero.
    pub(super) fn number(number: f64) -> Self {
        if number.is_finite() { Self::Number(number) } else { Self::Undefined }
    }

    pub(super) fn truth(truth: Option<bool>) -> Self {
        truth.map_or(Self::Undefined, Self::Bool)
    }

    /// A time as text, for functions of texts.
    pub(super) fn without_time(self) -> Self {
        if let Self::Time(at) = self { Self::Text(iso_time(at).into()) } else { self }
    }

    /// About how many bytes a function reads if it scans the whole value.
    pub(super) fn bytes(&self) -> usize {
        let item = |item: &Value| match item {
            Value::Text(text) => text.len() + 2,
            Value::Decimal(number) => number.as_str().len(),
            Value::Null
            | Value::Bool(_)
            | Value::Integer(_)
            | Value::Array(_)
            | Value::Object(_) => 2,
        };
        match self {
            Self::Text(text) | Self::Numeral(_, text) => text.len(),
            Self::Array(items) => items.iter().map(item).sum(),
            Self::List(items) => items.iter().map(|item| item.as_text().map_or(2, str::len)).sum(),
            Self::Undefined
            | Self::Null
            | Self::Bool(_)
            | Self::Number(_)
            | Self::Time(_)
            | Self::Object => 0,
        }
    }

    /// About how many bytes a comparison of the two reads.
    pub(super) fn compared_bytes(&self, other: &Self) -> usize {
        match (self, other) {
            (Self::Text(one), Self::Text(other)) => one.len().min(other.len()),
            (Self::Time(_), Self::Text(text)) | (Self::Text(text), Self::Time(_)) => text.len(),
            _ => 0,
        }
    }

    pub(super) fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    pub(super) fn as_number(&self) -> Option<f64> {
        if let Self::Number(number) | Self::Numeral(number, _) = self {
            Some(*number)
        } else {
            None
        }
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) | Self::Numeral(_, text) = self { Some(text) } else { None }
    }

    /// `None`: the two do not compare, because their types differ or have no equality.
    pub(super) fn equals(&self, other: &Self) -> Option<bool> {
        match (self, other) {
            (Self::Null, Self::Null) => Some(true),
            (Self::Bool(one), Self::Bool(other)) => Some(one == other),
            _ => self.order(other).map(Ordering::is_eq),
        }
    }

    /// `None`: the two have no order.
    pub(super) fn order(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (
                Self::Number(one) | Self::Numeral(one, _),
                Self::Number(other) | Self::Numeral(other, _),
            ) => one.partial_cmp(other),
            (
                Self::Text(one) | Self::Numeral(_, one),
                Self::Text(other) | Self::Numeral(_, other),
            ) => Some(one.cmp(other)),
            (Self::Time(one), Self::Time(other)) => Some(one.cmp(other)),
            (Self::Time(one), Self::Text(other)) => Some(order_of_times(*one, other)),
            (Self::Text(one), Self::Time(other)) => Some(order_of_times(*other, one).reverse()),
            _ => None,
        }
    }
}

/// A text that is not a whole time, such as `2026-01`, compares as a text.
fn order_of_times(at: LogTime, text: &str) -> Ordering {
    match OffsetDateTime::parse(text, &Rfc3339) {
        Ok(time) => (i128::from(at.get()) * 1_000_000).cmp(&time.unix_timestamp_nanos()),
        Err(_) => iso_time(at).as_str().cmp(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn a_time_compares_with_texts_in_any_zone_and_precision() {
        let at = Datum::Time(LogTime::new(1_704_067_200_000));
        let order = |text: &str| at.order(&Datum::Text(text.into()));
        for same in ["2024-01-01T00:00:00Z", "2024-01-01T01:00:00.0000000+01:00"] {
            assert_eq!(order(same), Some(Ordering::Equal), "{same}");
        }
        assert_eq!(order("2024-01-01T00:00:00.0001Z"), Some(Ordering::Less));
        assert_eq!(order("2024-01"), Some(Ordering::Greater));
        assert_eq!(order("2024-02"), Some(Ordering::Less));
        assert_eq!(Datum::Text("2024-02".into()).order(&at), Some(Ordering::Greater));
        assert_eq!(Datum::Time(LogTime::new(1)).order(&at), Some(Ordering::Less));
    }

    #[test]
    fn different_types_do_not_compare() {
        let one = Datum::Number(1.0);
        for other in [Datum::Null, Datum::Bool(true), Datum::Text("1".into()), Datum::Undefined] {
            assert_eq!(one.equals(&other), None, "{other:?}");
        }
        assert_eq!(Datum::Undefined.equals(&Datum::Undefined), None);
        assert_eq!(Datum::Null.order(&Datum::Null), None, "null has no order");
    }

    #[test]
    fn a_number_has_at_most_1100_characters() {
        for (characters, expected) in [(3, Some(1.0)), (1_100, Some(1.0)), (1_101, None)] {
            let text = format!("1.{}", "0".repeat(characters - 2));
            assert_eq!(
                number_of(&Value::Decimal(Decimal::new(&text).expect("a number"))),
                expected
            );
            assert_eq!(Datum::Text(text.into()).with_numeral().as_number(), expected);
        }
    }

    #[test]
    fn a_scan_costs_the_whole_value_and_a_comparison_the_shorter_text() {
        let (short, long) = (Datum::Text("abc".into()), Datum::Text("abcde".into()));
        let (time, document) = (Datum::Time(LogTime::new(1)), object("{a:[hello,1.25,7]}"));
        let list = Datum::List(vec![long.clone(), Datum::Null]);
        let values = [&long, &Datum::from(&document["a"]), &list, &time];
        assert_eq!(values.map(Datum::bytes), [5, 7 + 4 + 2, 5 + 2, 0]);
        let pairs = [(&long, &short), (&time, &long), (&short, &time), (&long, &list)];
        assert_eq!(pairs.map(|(one, other)| one.compared_bytes(other)), [3, 5, 3, 0]);
    }
}
