//! Where the hub posts the downlinks for The Things Stack: `settings.downlinks` of a type.
//!
//! It makes the hub call another host, and it contains a key. So, like a route, only administrators may write it or read the key.

use drover_core::definitions::{Members, violation};
use drover_core::document::{Object, Value, Violation};
use drover_core::ids::{DeviceId, LogTime};
use metrics::counter;

use crate::metrics::QUEUE_CONFLICTS;
use crate::rows::{parsed, within};

const SETTINGS: &str = "settings";
const DOWNLINKS: &str = "downlinks";
const KEY: &str = "key";
const MARK: &str = "drover:";
const EXPIRY_ADVICE: &str = "give best-effort (any sensor, but a command can run late after an \
    outage of the hub) or strict (never late, but only sensors of class C get commands)";
/// The reported properties that name a sensor at the server.
pub(crate) const IDS: [&str; 2] = ["applicationId", "deviceId"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushTarget {
    /// The gateway, which the webhook logs in as.
    pub device: DeviceId,
    /// Of the application server, without a final slash.
    pub url: String,
    pub webhook: String,
    pub key: String,
    /// A command is posted only if the server itself will not transmit it after its expiry.
    pub is_strict: bool,
}

impl PushTarget {
    pub fn is_in(document: &Object) -> bool {
        given(document).is_some()
    }

    /// The ids of a sensor's application and of the sensor, from its reported properties.
    pub fn address(reported: &Object) -> Option<[String; 2]> {
        let id = |key: &str| reported.get(key).and_then(Value::as_text).filter(|it| is_id(it));
        Some([id(IDS[0])?.to_owned(), id(IDS[1])?.to_owned()])
    }

    /// The correlation id of a command's downlink. `number` is its sequence or the id of its order, which end in the same digits.
    /// The expiry distinguishes it from the commands of a former sensor with the same name.
    pub fn mark(child: &str, number: u64, expires: LogTime) -> String {
        format!("{MARK}{child}:{}:{}", number % 1_000_000, expires.get())
    }

    /// `None`: this correlation id is no mark.
    pub fn child_in(mark: &str) -> Option<&str> {
        mark.strip_prefix(MARK)?.rsplitn(3, ':').nth(2)
    }

    /// Counts a withdrawal that may have removed the downlink of another sender.
    pub fn count_conflict() {
        counter!(QUEUE_CONFLICTS).increment(1);
    }

    pub(crate) fn of(document: &Object) -> Result<Option<Self>, Violation> {
        given(document).map(|it| within("settings.downlinks", it, Self::read)).transpose()
    }

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let mut text = |name: &str, is_valid: fn(&str) -> bool, advice: &str| {
            let found = members.text(name)?.filter(|text| is_valid(text));
            found.map(str::to_owned).ok_or_else(|| violation(name, advice))
        };
        let url = text("url", is_url, "give a URL such as https://eu1.cloud.thethings.network")?;
        let webhook = text("webhook", is_id, "give the id of the webhook")?;
        let key = text(
            KEY,
            is_printable,
            "give an API key that may view devices, read traffic and write downlinks",
        )?;
        let expiry = text("expiry", |it| matches!(it, "strict" | "best-effort"), EXPIRY_ADVICE)?;
        let is_strict = expiry == "strict";
        let id = |text: &str| text.parse::<DeviceId>().map_err(|wrong| wrong.to_string());
        let device = parsed(&mut members, "device", id)?;
        let device = device.ok_or_else(|| violation("device", "give the id of the gateway"))?;
        members.end()?;
        Ok(Self { device, url: url.trim_end_matches('/').to_owned(), webhook, key, is_strict })
    }
}

/// Whether a text is an id of The Things Stack. Those are safe in the path of a URL.
fn is_id(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    rest.is_some_and(|rest| is_printable(rest) && !rest.contains(['@', '?', '#']))
}

fn is_printable(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn given(document: &Object) -> Option<&Value> {
    let Value::Object(settings) = document.get(SETTINGS)? else { return None };
    settings.get(DOWNLINKS)
}
