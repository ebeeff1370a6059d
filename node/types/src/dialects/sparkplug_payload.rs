//! The protobuf payload of Sparkplug B, and its data types.
//!
//! Metrics stay bytes until they are counted, because a decoded one is a hundred times larger than the smallest encoded one.

use std::io::Read;
use std::ops::RangeInclusive;

use bytes::Bytes;
use drover_core::json::IN_PARTS;
use flate2::read::{GzDecoder, ZlibDecoder};
use prost::Message;

use super::values::Json;

/// The largest inflated payload: as much as a packet may have.
const INFLATED_BYTES_MAX: usize = 1024 * 1024;
const COMPRESSED: &str = "SPBV1.0_COMPRESSED";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Sparkplug has 192 for good, 0 for bad and 500 for stale. Gateways also forward the other good codes of OPC.
const GOOD: RangeInclusive<u64> = 192..=255;

const FLOAT: u32 = 9;
const DOUBLE: u32 = 10;
pub(super) const BOOLEAN: u32 = 11;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Payload {
    #[prost(uint64, optional, tag = "1")]
    pub(super) timestamp: Option<u64>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) metrics: Vec<Bytes>,
    #[prost(uint64, optional, tag = "3")]
    pub(super) seq: Option<u64>,
    #[prost(string, optional, tag = "4")]
    pub(super) uuid: Option<String>,
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub(super) body: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Metric {
    #[prost(string, optional, tag = "1")]
    pub(super) name: Option<String>,
    #[prost(uint64, optional, tag = "2")]
    pub(super) alias: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub(super) timestamp: Option<u64>,
    #[prost(uint32, optional, tag = "4")]
    pub(super) datatype: Option<u32>,
    #[prost(bool, optional, tag = "7")]
    pub(super) is_null: Option<bool>,
    #[prost(bytes = "bytes", optional, tag = "9")]
    pub(super) properties: Option<Bytes>,
    #[prost(uint32, optional, tag = "10")]
    pub(super) int: Option<u32>,
    #[prost(uint64, optional, tag = "11")]
    pub(super) long: Option<u64>,
    #[prost(float, optional, tag = "12")]
    pub(super) float: Option<f32>,
    #[prost(double, optional, tag = "13")]
    pub(super) double: Option<f64>,
    #[prost(bool, optional, tag = "14")]
    pub(super) boolean: Option<bool>,
    #[prost(string, optional, tag = "15")]
    pub(super) string: Option<String>,
    #[prost(message, optional, tag = "18")]
    pub(super) template: Option<Template>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Template {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) metrics: Vec<Bytes>,
    #[prost(bool, optional, tag = "5")]
    pub(super) is_definition: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
struct PropertySet {
    #[prost(string, repeated, tag = "1")]
    keys: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    values: Vec<PropertyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct PropertyValue {
    #[prost(uint32, optional, tag = "3")]
    int: Option<u32>,
    #[prost(uint64, optional, tag = "4")]
    long: Option<u64>,
}

/// Libraries differ in how they write some integers. Commands imitate what the node has sent.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Habits {
    /// An `Int16` of -5 is 65531, not 4294967291.
    is_narrow: bool,
    /// A `UInt32` is in the field for 64 bits.
    is_long: bool,
}

impl Payload {
    /// Inflates a compressed payload.
    pub(super) fn read(bytes: &Bytes) -> Result<Self, String> {
        let outer = Self::decode(bytes.clone()).map_err(malformed)?;
        if outer.uuid.as_deref() != Some(COMPRESSED) {
            return Ok(outer);
        }
        let (body, mut inflated) = (outer.body.unwrap_or_default(), Vec::new());
        let limit = INFLATED_BYTES_MAX as u64 + 1;
        let read = if body.starts_with(&GZIP_MAGIC) {
            GzDecoder::new(&*body).take(limit).read_to_end(&mut inflated)
        } else {
            ZlibDecoder::new(&*body).take(limit).read_to_end(&mut inflated)
        };
        read.map_err(|wrong| format!("the payload cannot be inflated: {wrong}"))?;
        if inflated.len() > INFLATED_BYTES_MAX {
            return Err(format!(
                "the inflated payload is larger than {INFLATED_BYTES_MAX} bytes: {IN_PARTS}"
            ));
        }
        Self::decode(Bytes::from(inflated)).map_err(malformed)
    }
}

impl Metric {
    pub(super) fn read(bytes: Bytes) -> Result<Self, String> {
        Self::decode(bytes).map_err(malformed)
    }

    /// Whether its property `Quality` says that the value is bad or stale.
    pub(super) fn is_bad(&self) -> Result<bool, String> {
        let Some(bytes) = self.properties.clone() else { return Ok(false) };
        let PropertySet { keys, values } = PropertySet::decode(bytes).map_err(malformed)?;
        let found = keys.iter().zip(values).find(|(key, _)| key.eq_ignore_ascii_case("Quality"));
        let code = found.and_then(|(_, value)| value.long.or(value.int.map(u64::from)));
        Ok(code.is_some_and(|code| !GOOD.contains(&code)))
    }

    /// `None`: it is null, or of a type that stays raw.
    pub(super) fn value(&self, datatype: u32, habits: &mut Habits) -> Option<Json> {
        if self.is_null == Some(true) {
            return None;
        }
        let Some((bits, is_signed)) = integer(datatype) else {
            // By way of text, so that 21.3 does not become 21.299999237060547.
            let float = self.float.and_then(|float| float.to_string().parse::<f64>().ok());
            let number = float.or(self.double).map(Json::from);
            let other = || self.boolean.map(Json::from).or(self.string.clone().map(Json::from));
            return number.or_else(other);
        };
        let (raw, unused) = (self.long.or(self.int.map(u64::from))?, 64 - bits);
        if !is_signed {
            habits.is_long |= bits == 32 && self.long.is_some();
            return Some((raw << unused >> unused).into());
        }
        let number = (raw << unused).cast_signed() >> unused;
        habits.is_narrow |= bits < 32 && number < 0 && raw >> bits == 0;
        Some(number.into())
    }

    /// A metric with only a type and a value. `None`: the value does not fit the type.
    pub(super) fn of(datatype: u32, value: &Json, habits: Habits) -> Option<Self> {
        let mut metric = Self { datatype: Some(datatype), ..Self::default() };
        let Some((bits, is_signed)) = integer(datatype) else {
            match datatype {
                FLOAT => {
                    metric.float =
                        Some(value.as_f64().map(|it| it as f32).filter(|it| it.is_finite())?);
                }
                DOUBLE => metric.double = Some(value.as_f64()?),
                BOOLEAN => metric.boolean = Some(value.as_bool()?),
                12 | 14 | 15 => metric.string = Some(value.as_str()?.to_owned()),
                _ => return None,
            }
            return Some(metric);
        };
        let unused = 64 - bits;
        let raw = if is_signed {
            value.as_i64().filter(|number| number << unused >> unused == *number)?.cast_unsigned()
        } else {
            value.as_u64().filter(|number| number << unused >> unused == *number)?
        };
        if bits == 64 || (bits == 32 && !is_signed && habits.is_long) {
            metric.long = Some(raw);
        } else {
            metric.int =
                Some((if habits.is_narrow { raw << unused >> unused } else { raw }) as u32);
        }
        Some(metric)
    }
}

/// The width of an integer type, and whether it is signed. A `DateTime` is a count of milliseconds.
fn integer(datatype: u32) -> Option<(u32, bool)> {
    match datatype {
        1..=4 => Some((4 << datatype, true)),
        5..=8 => Some((4 << (datatype - 4), false)),
        13 => Some((64, false)),
        _ => None,
    }
}

fn malformed(wrong: prost::DecodeError) -> String {
    format!("the payload is not Sparkplug B: {wrong}")
}
