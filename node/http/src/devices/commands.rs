//! Commands: a device asks for the next one, gets it locked, and settles it by the token of the lock (Azure IoT Hub:
//! REST API).

use axum::extract::{Path, RawQuery};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use drover_cluster::hub::requests::Fetched;
use drover_cluster::wire::message::Content;
use drover_core::documents::iso_time;
use drover_core::ids::{CommandSequence, DeviceId, GenerationId};
use drover_core::mailbox::Settlement;
use drover_core::operations::Lock;
use drover_edge::device;
use drover_edge::service::commands::message_id;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::request::Call;
use crate::azure::header_case::spelling;
use crate::azure::problem::{ARGUMENT_INVALID, Problem, UNAVAILABLE};
use crate::azure::request::query_item;

/// A device's own duration for the lock, in seconds.
const LOCK_TIMEOUT: &str = "iothub-messagelocktimeout";
const LOCK_S_MAX: u64 = 300;

/// What is escaped in the name of a property: everything that the name of a header cannot have (RFC 9110).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'*')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');

/// Answers at once, also if nothing waits.
pub(super) async fn fetch(call: Call, headers: HeaderMap) -> Result<Response, Problem> {
    let lock_ms = headers.get(LOCK_TIMEOUT).map(lock_ms).transpose()?;
    let fetched = call.request(|device| async move { device.fetch_command(lock_ms).await }).await?;
    match fetched {
        Some(fetched) => response(&call.device, fetched).await,
        None => Ok(StatusCode::NO_CONTENT.into_response()),
    }
}

fn lock_ms(value: &HeaderValue) -> Result<u64, Problem> {
    let seconds = value.to_str().ok().and_then(|text| text.trim().parse::<u64>().ok());
    let seconds = seconds.filter(|seconds| (1..=LOCK_S_MAX).contains(seconds));
    let text = format!("{LOCK_TIMEOUT} is not a number of seconds from 1 to {LOCK_S_MAX}");
    seconds.map(|seconds| seconds * 1_000).ok_or_else(|| Problem::new(ARGUMENT_INVALID, text))
}

/// Completes a command, or rejects it if the query says so.
pub(super) async fn end(
    Path(path): Path<Vec<(String, String)>>,
    RawQuery(query): RawQuery,
    call: Call,
) -> Result<StatusCode, Problem> {
    let rejects = query_item(query.as_deref(), "reject");
    let rejects = rejects.is_some_and(|value| !value.eq_ignore_ascii_case("false"));
    let settlement = if rejects { Settlement::Reject } else { Settlement::Complete };
    settle(&call, &path, settlement).await
}

pub(super) async fn abandon(
    Path(path): Path<Vec<(String, String)>>,
    call: Call,
) -> Result<StatusCode, Problem> {
    settle(&call, &path, Settlement::Abandon).await
}

async fn settle(
    call: &Call,
    path: &[(String, String)],
    settlement: Settlement,
) -> Result<StatusCode, Problem> {
    call.check().await?;
    let token = path.iter().find(|(name, _)| name == "lock").map(|(_, token)| token);
    let lock = token.and_then(|token| lock_of(token)).ok_or_else(Problem::lock_lost)?;
    call.request(|device| async move { device.settle(lock, settlement).await }).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn response(device: &DeviceId, fetched: Fetched) -> Result<Response, Problem> {
    let Fetched { command, message, lock } = fetched;
    let broken = |_| Problem::new(UNAVAILABLE, "the command cannot be read: update this node");
    let content = Content::decode(message).map_err(broken)?;
    let told = |name| content.system_property(name).map(str::to_owned);
    let all = [
        ("etag", Some(format!("\"{}\"", token_of(lock)))),
        ("iothub-messageid", Some(message_id(&command.id).into_owned())),
        ("iothub-to", Some(format!("/{}/messages/devicebound", device::path(device)))),
        ("iothub-sequencenumber", Some(command.sequence.to_string())),
        ("iothub-enqueuedtime", Some(iso_time(command.queued))),
        ("iothub-expiry", Some(iso_time(command.expires))),
        ("iothub-deliverycount", Some(command.deliveries.saturating_sub(1).to_string())),
        ("iothub-ack", command.ack.name().map(str::to_owned)),
        ("iothub-correlationid", told("correlation-id")),
        ("iothub-userid", told("user-id")),
        ("iothub-contenttype", told("content-type")),
        ("iothub-contentencoding", told("content-encoding")),
        // The SDK for C reads these.
        ("contenttype", told("content-type")),
        ("contentencoding", told("content-encoding")),
    ];
    let mut headers = HeaderMap::new();
    for (name, value) in all {
        if let Some(value) = value {
            headers.insert(HeaderName::from_static(name), header_value(&value));
        }
    }
    let mut names = Vec::new();
    for (key, value) in &content.application {
        let name = format!("iothub-app-{}", utf8_percent_encode(key, ESCAPED));
        if let Ok(header) = HeaderName::from_bytes(name.as_bytes()) {
            headers.append(header, header_value(value.as_deref().unwrap_or_default()));
            names.push(name);
        }
    }
    // A browser must not take the body for a page.
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok((spelling(&names).await, headers, content.body).into_response())
}

/// UTF-8, in which control characters become spaces, because a header cannot have them.
fn header_value(text: &str) -> HeaderValue {
    let plain: String =
        text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
    HeaderValue::from_bytes(plain.as_bytes()).expect("no control characters are left")
}

/// A lock in the form of a GUID: the generation of the device, then the numbers of the command and of the delivery.
fn token_of(lock: Lock) -> String {
    let Lock { generation, sequence, deliveries } = lock;
    let number = u128::from(generation.get()) << 64
        | u128::from(sequence.get()) << DELIVERIES_BITS
        | u128::from(deliveries);
    let digits = format!("{number:032x}");
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

/// A command is delivered at most 100 times, which is a limit of the configuration.
const DELIVERIES_BITS: u32 = 16;

fn lock_of(token: &str) -> Option<Lock> {
    let digits = token.trim_matches('"').replace('-', "");
    let is_hex = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let number = is_hex.then(|| u128::from_str_radix(&digits, 16).ok()).flatten()?;
    let command = number as u64;
    Some(Lock {
        generation: GenerationId::new((number >> 64) as u64),
        sequence: CommandSequence::new(command >> DELIVERIES_BITS),
        deliveries: (command & ((1 << DELIVERIES_BITS) - 1)) as u32,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_looks_like_a_guid_and_is_read_back() {
        let lock = Lock {
            generation: GenerationId::new(0x0123_4567_89ab_cdef),
            sequence: CommandSequence::new(258),
            deliveries: 3,
        };
        let token = token_of(lock);
        assert_eq!(token, "01234567-89ab-cdef-0000-000001020003");
        assert_eq!(lock_of(&token), Some(lock));
        assert_eq!(lock_of(&format!("\"{}\"", token.to_uppercase())), Some(lock));
        for wrong in ["", "x", "+1234567-89ab-cdef-0000-000001020003", &token[1..]] {
            assert_eq!(lock_of(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_lock_lasts_five_minutes_at_most() {
        let lock_ms = |text: &'static str| lock_ms(&HeaderValue::from_static(text)).ok();
        assert_eq!((lock_ms("1"), lock_ms(" 300 ")), (Some(1_000), Some(300_000)));
        assert_eq!([lock_ms("0"), lock_ms("301"), lock_ms("-1"), lock_ms("soon")], [None; 4]);
    }

    #[test]
    fn no_text_breaks_a_header() {
        assert_eq!(header_value("a\r\nb: ü\u{7f}\u{85}").as_bytes(), "a  b: ü  ".as_bytes());
    }
}
