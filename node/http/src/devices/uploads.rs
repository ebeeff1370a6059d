//! File uploads: a device announces a file and gets an address for it, sends the file there, and reports the end (Azure IoT
//! Hub: REST API).
//!
//! The address has a secret, and the hub keeps a hash of the secret and the name. So the address is good for one file of one
//! device, until the upload ends. It also ends with the policy key or the certificate authority that the device logged in with.

use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drover_base::azure_json;
use drover_base::credentials::Grant;
use drover_core::definitions::Trust;
use drover_core::documents::iso_time;
use drover_core::operations::UploadedFile;
use drover_core::upload::UploadId;
use drover_edge::origin::requested_host;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tracing::warn;

use super::files::{self, CONTAINER, Files};
use super::request::Call;
use crate::azure::problem::{
    ARGUMENT_INVALID, ARGUMENT_NULL, FORMAT_ERROR, INVALID_OPERATION, Problem, UNAVAILABLE,
};
use crate::azure::request::read_body;

const REQUEST_BYTES_MAX: usize = 16 * 1024;
const NAME_CHARACTERS_MAX: usize = 1024;
/// A secret has random bytes, and as many that identify the grant of the login. These are zero if it has none.
const RANDOM_BYTES: usize = 16;
const SECRET_BYTES: usize = 2 * RANDOM_BYTES;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wanted {
    blob_name: Option<String>,
}

/// Clients build the address `https://{hostName}/{containerName}/{blobName}{sasToken}`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Location {
    correlation_id: String,
    host_name: String,
    container_name: &'static str,
    blob_name: String,
    sas_token: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    /// The SDK for Node has it in the path.
    correlation_id: Option<String>,
    is_success: bool,
}

/// The secret of an upload, with the name of its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ticket {
    secret: [u8; SECRET_BYTES],
    name: String,
}

impl Ticket {
    fn new(name: String, grant: Option<&Grant>) -> Self {
        Self { secret: secret(&rand::random::<[u8; RANDOM_BYTES]>(), grant), name }
    }

    /// Whether the grant that the device logged in with is still valid.
    pub(super) fn is_granted(&self, trust: &Trust) -> bool {
        let is_of =
            |grant: Option<&Grant>| secret(&self.secret[..RANDOM_BYTES], grant) == self.secret;
        is_of(None) || Grant::all(trust).any(|grant| is_of(Some(&grant)))
    }

    /// From the secret of an address, and the name in it.
    pub(super) fn of(secret: &str, name: String) -> Option<Self> {
        let secret = URL_SAFE_NO_PAD.decode(secret).ok()?.try_into().ok()?;
        Some(Self { secret, name })
    }

    /// The form in which the device returns it at the end.
    fn to_correlation(&self) -> String {
        URL_SAFE_NO_PAD.encode([&self.secret, self.name.as_bytes()].concat())
    }

    fn from_correlation(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (secret, name) = bytes.split_first_chunk::<SECRET_BYTES>()?;
        let name = String::from_utf8(name.to_vec()).ok()?;
        Some(Self { secret: *secret, name })
    }

    pub(super) fn upload(&self) -> UploadId {
        let hash = Sha256::new().chain_update(self.secret).chain_update(&self.name).finalize();
        let first = hash.first_chunk().expect("a hash has 32 bytes");
        UploadId::new(u128::from_be_bytes(*first))
    }
}

fn secret(random: &[u8], grant: Option<&Grant>) -> [u8; SECRET_BYTES] {
    let mut secret = grant.map(|grant| grant.digest(random)).unwrap_or_default();
    secret[..RANDOM_BYTES].copy_from_slice(random);
    secret
}

/// Success: the device has one of its open uploads.
pub(super) async fn begin(
    call: Call,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Location>, Problem> {
    let grant = call.check().await?;
    let files = configured(&call)?;
    let wanted: Wanted = read_json(body).await?;
    let missing = || Problem::new(ARGUMENT_NULL, "the body has no blobName");
    let name = checked(wanted.blob_name.ok_or_else(missing)?)?;
    if !files.accepts(&name) {
        let text =
            "blobName: use at most 250 bytes between slashes, and do not end in # and a number";
        return Err(Problem::new(ARGUMENT_INVALID, text));
    }
    let host_name = host(&headers)?;
    let ticket = Ticket::new(name, grant.as_ref());
    let (upload, valid_ms) = (ticket.upload(), files.time.as_millis() as u64);
    call.request(|device| async move { device.begin_upload(upload, valid_ms).await }).await?;
    let expires = iso_time(call.server.cluster.now().plus_ms(valid_ms)).replace(':', "%3A");
    let secret = URL_SAFE_NO_PAD.encode(ticket.secret);
    Ok(Json(Location {
        correlation_id: ticket.to_correlation(),
        host_name,
        container_name: CONTAINER,
        blob_name: format!("{}/{}", call.device, ticket.name),
        sas_token: format!("?sv=2021-08-06&sr=b&sp=rw&se={expires}&sig={secret}"),
    }))
}

/// Success: the upload is closed, and if it succeeded, readers of the stream are told of the file.
pub(super) async fn end(
    Path(path): Path<Vec<(String, String)>>,
    call: Call,
    body: Body,
) -> Result<StatusCode, Problem> {
    call.check().await?;
    let files = configured(&call)?;
    let report: Report = read_json(body).await?;
    let in_path = path.into_iter().find(|(name, _)| name == "upload").map(|(_, upload)| upload);
    let correlation = in_path.or(report.correlation_id);
    let missing = || Problem::new(ARGUMENT_NULL, "the report has no correlationId");
    let ticket = Ticket::from_correlation(&correlation.ok_or_else(missing)?);
    let unknown = || Problem::new(ARGUMENT_INVALID, "the correlationId was not given by this hub");
    let ticket = ticket.ok_or_else(unknown)?;
    let file = if report.is_success { Some(uploaded(&call, files, &ticket).await?) } else { None };
    let upload = ticket.upload();
    call.request(|device| {
        let file = file.clone();
        async move { device.end_upload(upload, file).await }
    })
    .await?;
    files.forget(&call.device, upload).await;
    Ok(StatusCode::NO_CONTENT)
}

async fn uploaded(call: &Call, files: &Files, ticket: &Ticket) -> Result<UploadedFile, Problem> {
    let size = files.size(&call.device, &ticket.name).await.map_err(|error| failed(&error))?;
    let missing = || {
        let text = format!("{} was not uploaded: send it first, or report a failure", ticket.name);
        Problem::new(ARGUMENT_INVALID, text)
    };
    Ok(UploadedFile { name: ticket.name.clone(), bytes: size.ok_or_else(missing)? })
}

/// The device can only try again, so the reason is in the log.
pub(super) fn failed(error: &files::Error) -> Problem {
    if let files::Error::Store(reason) = error {
        warn!(%reason, "the store of uploaded files has failed");
    }
    Problem::new(UNAVAILABLE, error.to_string())
}

fn configured(call: &Call) -> Result<&Files, Problem> {
    let missing = "this hub takes no files: its operator can set uploads.url";
    call.server.files.as_deref().ok_or_else(|| Problem::new(INVALID_OPERATION, missing))
}

async fn read_json<T: DeserializeOwned>(body: Body) -> Result<T, Problem> {
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let wrong = |error| Problem::new(FORMAT_ERROR, format!("the body is not valid: {error}"));
    azure_json::parse(&body).map_err(wrong)
}

/// Empty parts and dots would be changed by the clients that build an address. Azure Storage takes a backslash for a slash.
fn checked(name: String) -> Result<String, Problem> {
    let is_short = (1..=NAME_CHARACTERS_MAX).contains(&name.chars().count());
    let is_plain = name.split(['/', '\\']).all(|part| !["", ".", ".."].contains(&part));
    if is_short && is_plain && !name.contains(char::is_control) {
        return Ok(name);
    }
    let text = format!(
        "blobName has 1 to {NAME_CHARACTERS_MAX} characters, and no part between slashes is empty, . or .."
    );
    Err(Problem::new(ARGUMENT_INVALID, text))
}

/// The name under which the device has reached the hub, with the port: the file will go the same way.
fn host(headers: &HeaderMap) -> Result<String, Problem> {
    let host = requested_host(headers).unwrap_or_default();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-:[]".contains(c);
    if host.is_empty() || !host.chars().all(is_plain) {
        return Err(Problem::new(ARGUMENT_INVALID, "the header Host is not the name of a host"));
    }
    Ok(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_good_for_one_file_only() {
        let ticket = Ticket::new("logs/ü.txt".to_owned(), None);
        let returned = Ticket::from_correlation(&ticket.to_correlation());
        assert_eq!(returned.as_ref(), Some(&ticket));
        let secret = URL_SAFE_NO_PAD.encode(ticket.secret);
        let same = Ticket::of(&secret, "logs/ü.txt".to_owned()).expect("a secret");
        assert_eq!(same.upload(), ticket.upload());
        let other = Ticket::of(&secret, "logs/o.txt".to_owned()).expect("a secret");
        assert_ne!(other.upload(), ticket.upload());
        assert_eq!(Ticket::from_correlation("AAAA"), None);
        assert_eq!(Ticket::of("AAAA", String::new()), None);
    }

    #[test]
    fn names_that_clients_would_change_are_refused() {
        let is_legal = |name: &str| checked(name.to_owned()).is_ok();
        assert!(is_legal("a.txt") && is_legal("logs/2026/a b.txt") && is_legal("..."));
        for name in ["", "/a", "a/", "a//b", "../a", "..\\a", "a/./b", "a\nb", &"n".repeat(1025)] {
            assert!(!is_legal(name), "{name:?}");
        }
    }
}
