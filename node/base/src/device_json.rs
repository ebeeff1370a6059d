//! Devices and modules in the JSON of Azure IoT Hub: bodies of its REST API, items of bulk calls, and lines of `devices.txt`.
//!
//! Files say `id` instead of `deviceId`, and some tools write `Enabled` and `SELF_SIGNED`. Names may have any case. Unknown members are ignored. Unknown
//! values are refused: a device created with the wrong settings could not connect.

use drover_core::device::{Authentication, Device, Status};
use drover_core::document::{Object, Value, merged};
use drover_core::documents::{self, members};
use drover_core::json;
use drover_core::twin::Twin;
use drover_proto::admin;
use drover_proto::admin::authentication::Kind;

use super::credentials::keys::key_text;
use crate::azure_json::{flag, member};

/// The most identities of one bulk call (Azure IoT Hub's limit).
pub const BULK_MAX: usize = 100;
/// Room for a full twin with its metadata. Parsed JSON takes many times the memory of its text.
pub const ENTRY_BYTES_MAX: usize = 1024 * 1024;

/// The budget of a bulk call, all of whose entries are in memory together.
pub const BULK_FOOTPRINT_MAX: usize = 2 * json::FOOTPRINT_MAX;

/// Twice the limit of a twin's section, because a patch can also remove members.
const SECTION_FOOTPRINT_MAX: usize = 6 << 20;

static EMPTY: Object = Object::new();

/// What is to be done with an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Create,
    Update,
    CreateOrUpdate,
    Delete,
    /// Merges tags and desired properties. The other modes replace the sections that are given.
    UpdateTwin,
}

/// A device or a module as it was written. Ids, keys and limits are not checked yet. Texts that were absent are empty.
#[derive(Clone)]
pub struct Entry {
    pub device: String,
    pub module: String,
    pub mode: Mode,
    /// The etag that the identity must have, or the twin in [`Mode::UpdateTwin`].
    pub if_match: String,
    pub status: Option<Status>,
    pub status_reason: String,
    pub authentication: Option<admin::Authentication>,
    pub managed_by: String,
    pub is_edge: bool,
    pub tags: Option<Object>,
    pub desired: Option<Object>,
    pub reported: Option<Object>,
}

impl Entry {
    /// Reads one JSON object.
    pub fn parse(line: &[u8]) -> Result<Self, String> {
        if line.len() > ENTRY_BYTES_MAX {
            return Err(format!("it is longer than {ENTRY_BYTES_MAX} bytes"));
        }
        Self::read(&json::parse_object(line).map_err(|invalid| invalid.problem)?)
    }

    pub fn read(line: &Object) -> Result<Self, String> {
        let properties = object(line, "properties")?.unwrap_or(&EMPTY);
        let capabilities = object(line, "capabilities")?.unwrap_or(&EMPTY);
        let (mode, if_match) = mode(line)?;
        Ok(Self {
            device: either(line, "deviceId", "id")?,
            module: text(line, "moduleId")?,
            mode,
            if_match,
            status: match word(line, "status")?.as_str() {
                "" => None,
                "enabled" => Some(Status::Enabled),
                "disabled" => Some(Status::Disabled),
                other => return Err(format!("status is {other:?}: write enabled or disabled")),
            },
            status_reason: text(line, "statusReason")?,
            authentication: authentication(line)?,
            managed_by: text(line, "managedBy")?,
            is_edge: member(capabilities, "iotEdge").and_then(flag) == Some(true),
            tags: section(line, "tags")?,
            desired: section(line, "desired")?.or(section(properties, "desired")?),
            reported: section(properties, "reported")?,
        })
    }

    /// Whether a new identity would get generated keys, or a secret that no client knows.
    pub fn lacks_credentials(&self) -> bool {
        let kind = self.authentication.as_ref().and_then(|given| given.kind.as_ref());
        match kind {
            None => true,
            Some(Kind::Sas(keys)) => keys.primary_key.is_empty(),
            Some(Kind::Password(given) | Kind::Token(given)) => given.secret.is_empty(),
            Some(_) => false,
        }
    }
}

/// Whether an answer or a file has the keys of identities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    Shown,
    Hidden,
}

/// The members that identities have both in answers and in files.
pub fn identity(device: &Device, keys: Keys) -> Object {
    let mut shown = match device.id.names() {
        (_, Some(module)) => members([
            ("moduleId", documents::text(module)),
            ("managedBy", or_null(device.managed_by.as_deref())),
        ]),
        (_, None) => members([
            ("status", documents::text(device.status.name())),
            ("statusReason", or_null(device.status_reason.as_deref())),
            ("capabilities", Value::Object(members([("iotEdge", Value::Bool(false))]))),
        ]),
    };
    shown.insert("authentication".to_owned(), credentials(&device.authentication, keys));
    shown
}

/// A line of `devices.txt`, without its end.
pub fn line(device: &Device, twin: &Twin, keys: Keys) -> String {
    let mut shown = identity(device, keys);
    shown.extend(members([
        ("id", documents::text(device.id.names().0)),
        ("eTag", documents::text(device.etag.to_string())),
        ("twinETag", documents::text(twin.etag.to_string())),
        ("tags", Value::Object((*twin.tags).clone())),
        ("properties", Value::Object(documents::properties(twin))),
    ]));
    json::render_object(&shown)
}

/// A section as a twin stores it: without `null`.
pub fn stored(section: &Object) -> Object {
    merged(&Object::new(), section)
}

/// Azure always writes both pairs, with `null` for what is not used.
pub fn credentials(authentication: &Authentication, keys: Keys) -> Value {
    let mut shown = members([("type", documents::text(authentication.name()))]);
    let (mut secrets, mut thumbprints) = ([None, None], [None, None]);
    match authentication {
        Authentication::Sas { primary, secondary } if keys == Keys::Shown => {
            secrets = [primary, secondary].map(|key| Some(key_text(key)));
        }
        Authentication::SelfSigned { primary, secondary } => {
            thumbprints = [primary, secondary].map(|hex| hex.as_deref().map(str::to_uppercase));
        }
        Authentication::CertificateAuthority { name: Some(name) } => {
            shown.insert("authority".to_owned(), documents::text(name));
        }
        Authentication::Shared { user } => {
            shown.insert("user".to_owned(), documents::text(user));
        }
        // Hashes of passwords and tokens never leave the hub.
        Authentication::Password(_)
        | Authentication::Token(_)
        | Authentication::Sas { .. }
        | Authentication::CertificateAuthority { .. }
        | Authentication::None => {}
    }
    for (name, noun, pair) in
        [("symmetricKey", "Key", secrets), ("x509Thumbprint", "Thumbprint", thumbprints)]
    {
        let named = ["primary", "secondary"].into_iter().zip(pair);
        let pair =
            named.map(|(which, value)| (format!("{which}{noun}"), or_null(value.as_deref())));
        shown.insert(name.to_owned(), Value::Object(pair.collect()));
    }
    Value::Object(shown)
}

fn or_null(text: Option<&str>) -> Value {
    text.map_or(Value::Null, documents::text)
}

/// The mode, and the etag that it asks for.
fn mode(line: &Object) -> Result<(Mode, String), String> {
    let word = word(line, "importMode")?;
    let conditional = word.strip_suffix("ifmatchetag");
    let mode = match conditional.unwrap_or(&word) {
        "" | "createorupdate" => Mode::CreateOrUpdate,
        "create" => Mode::Create,
        "update" => Mode::Update,
        "delete" => Mode::Delete,
        "updatetwin" => Mode::UpdateTwin,
        _ => {
            return Err(format!(
                "importMode is {word:?}: write create, update, createOrUpdate, delete or updateTwin"
            ));
        }
    };
    if conditional.is_none() {
        return Ok((mode, String::new()));
    }
    // A missing etag must not make the change unconditional: no identity has the etag 0.
    let is_of_twin = mode == Mode::UpdateTwin;
    let etag = if is_of_twin { either(line, "twinETag", "eTag")? } else { text(line, "eTag")? };
    Ok((mode, if etag.is_empty() { "0".to_owned() } else { etag }))
}

fn authentication(line: &Object) -> Result<Option<admin::Authentication>, String> {
    let Some(given) = object(line, "authentication")? else { return Ok(None) };
    let keys = object(given, "symmetricKey")?.unwrap_or(&EMPTY);
    let thumbprints = object(given, "x509Thumbprint")?.or(object(given, "thumbprint")?);
    let thumbprints = thumbprints.unwrap_or(&EMPTY);
    let has_text = |given: &Object| {
        given.values().any(|value| matches!(value, Value::Text(text) if !text.is_empty()))
    };
    let kind = match word(given, "type")?.replace('_', "").as_str() {
        "" if !has_text(keys) && has_text(thumbprints) => self_signed(thumbprints)?,
        "" | "sas" => Kind::Sas(admin::SymmetricKeys {
            primary_key: text(keys, "primaryKey")?,
            secondary_key: text(keys, "secondaryKey")?,
        }),
        "selfsigned" => self_signed(thumbprints)?,
        "certificateauthority" => Kind::CertificateAuthority(admin::CertificateAuthority {
            name: text(given, "authority")?,
        }),
        "none" => Kind::None(admin::NoAuthentication {}),
        "password" => Kind::Password(secret(given)?),
        "token" => Kind::Token(secret(given)?),
        "shared" => Kind::Shared(admin::SharedPassword { user: text(given, "user")? }),
        other => return Err(format!("authentication.type {other:?} is unknown")),
    };
    Ok(Some(admin::Authentication { kind: Some(kind) }))
}

fn secret(given: &Object) -> Result<admin::Secret, String> {
    let keep_former = member(given, "keepFormer").and_then(flag);
    Ok(admin::Secret { secret: text(given, "secret")?, generate: false, keep_former })
}

fn self_signed(thumbprints: &Object) -> Result<Kind, String> {
    Ok(Kind::SelfSigned(admin::Thumbprints {
        primary: text(thumbprints, "primaryThumbprint")?,
        secondary: text(thumbprints, "secondaryThumbprint")?,
    }))
}

/// A text; empty if it is null or missing.
fn text(object: &Object, name: &str) -> Result<String, String> {
    match member(object, name) {
        None => Ok(String::new()),
        Some(Value::Text(text)) => Ok(text.clone()),
        Some(_) => Err(format!("{name} is not a text")),
    }
}

/// A text in lower case.
fn word(object: &Object, name: &str) -> Result<String, String> {
    text(object, name).map(|word| word.to_ascii_lowercase())
}

fn object<'a>(object: &'a Object, name: &str) -> Result<Option<&'a Object>, String> {
    match member(object, name) {
        None => Ok(None),
        Some(Value::Object(members)) => Ok(Some(members)),
        Some(_) => Err(format!("{name} is not an object")),
    }
}

fn either(object: &Object, name: &str, other: &str) -> Result<String, String> {
    let first = text(object, name)?;
    if first.is_empty() { text(object, other) } else { Ok(first) }
}

/// A section of a twin without the members that the hub writes itself.
fn section(line: &Object, name: &str) -> Result<Option<Object>, String> {
    let Some(section) = object(line, name)? else { return Ok(None) };
    let own = section
        .iter()
        .filter(|(key, _)| !["$metadata", "$version", "$etag"].contains(&key.as_str()));
    let own: Object = own.map(|(key, value)| (key.clone(), value.clone())).collect();
    // On its way through the log, it is copied several times before the twin refuses it.
    if json::object_footprint(&own) > SECTION_FOOTPRINT_MAX {
        return Err(format!("{name} takes too much memory for a twin: give fewer values"));
    }
    Ok(Some(own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_that_no_twin_can_hold_is_refused_but_its_metadata_does_not_count() {
        let large = format!("[{}1]", r#"{"a":1},"#.repeat(10_000));
        let members = |key: &str| {
            let line = format!(r#"{{"properties":{{"desired":{{"b":1,"{key}":{large}}}}}}}"#);
            Entry::parse(line.as_bytes()).map(|entry| entry.desired.unwrap_or_default().len())
        };
        assert_eq!(members("$metadata"), Ok(1));
        assert!(members("a").is_err_and(|problem| problem.starts_with("desired takes too much")));
    }
}
