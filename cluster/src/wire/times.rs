//! Finds the times of an encoded message without decoding it.

use std::ops::RangeInclusive;

use drover_core::ids::LogTime;
use drover_core::readings::clock;
use drover_core::readings::dating::{self, Dating};

use super::message::before_results;

/// The numbers and the contents of protobuf's fields. In a message and in a property, all have a length.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&tag, mut after) = rest.split_first()?;
        let length = prost::decode_length_delimiter(&mut after).ok()?;
        let (field, next) = after.split_at_checked(length)?;
        rest = next;
        Some((tag >> 3, field))
    })
}

/// Like [`Content::system_property`](super::message::Content::system_property).
pub(crate) fn system_property<'a>(message: &'a [u8], name: &str) -> Option<&'a str> {
    let properties = fields(message).filter(|(number, _)| *number == 2);
    properties.map(|(_, property)| fields(property)).find_map(|mut parts| {
        parts.next().filter(|(_, key)| *key == name.as_bytes())?;
        str::from_utf8(parts.next()?.1).ok()
    })
}

/// The times that the node has given to samples whose own are not plausible.
pub(crate) fn dated(message: &[u8], received: LogTime) -> Option<RangeInclusive<LogTime>> {
    Some(Dating::decode(system_property(message, dating::PROPERTY)?)?.times(received))
}

/// Bounds for the samples that do not count at the arrival. `None`: it has none.
pub(crate) fn own_times(message: &[u8], received: LogTime) -> Option<RangeInclusive<LogTime>> {
    let plausible = clock::own_times(before_results(message), received);
    plausible.into_iter().chain(dated(message, received)).reduce(clock::hull)
}
