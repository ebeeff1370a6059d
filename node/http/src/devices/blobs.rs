//! The address of an upload. Azure's storage clients send a file there, whole or in blocks (Azure Storage: Put Blob, Put Block,
//! Put Block List).

use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH, LAST_MODIFIED};
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use drover_cluster::admission::Holder;
use drover_core::ids::{DeviceId, LogTime};
use drover_edge::logins::{self, Login};
use drover_edge::peer::Peer;
use futures::{StreamExt as _, stream};
use object_store::{Attribute, Attributes};
use percent_encoding::percent_decode_str;
use quick_xml::de::from_str;
use serde::Deserialize;
use time::OffsetDateTime;
use time::macros::format_description;
use url::form_urlencoded;

use super::Server;
use super::files::{self, Blob, Files, received};
use super::uploads::{Ticket, failed};
use crate::azure::request::read_body;

const ERROR_CODE: HeaderName = HeaderName::from_static("x-ms-error-code");
const VERSION: HeaderName = HeaderName::from_static("x-ms-version");
/// The version of Azure Storage whose answers these are.
const API_VERSION: &str = "2021-08-06";
/// Longest list of blocks: 50,000 of them, as Azure allows.
const LIST_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest id of a block, in base64.
const BLOCK_ID_BYTES_MAX: usize = 88;

/// An error as Azure Storage names it.
#[derive(Debug)]
struct Refusal(StatusCode, &'static str, String);

#[derive(Debug, Deserialize)]
struct BlockList {
    #[serde(rename = "$value", default)]
    blocks: Vec<Block>,
}

/// Blocks are never committed before, so all kinds mean the same.
#[derive(Debug, Deserialize)]
enum Block {
    Latest(String),
    Uncommitted(String),
    Committed(String),
}

/// Success: the block or the file is stored.
pub(super) async fn put(
    State(server): State<Server>,
    Extension(peer): Extension<Peer>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Response {
    let now = server.cluster.now();
    // In a task of its own, so that a broken transfer is cleaned up even if the client is gone.
    let stored = tokio::spawn(async move {
        let files = server.files.as_deref().ok_or(files::Error::Ended)?;
        let blob = admit(&server, &uri, &headers).await?;
        peer.permit.prove(&Holder::device(&blob.device)).map_err(|refusal| {
            Refusal(StatusCode::SERVICE_UNAVAILABLE, "ServerBusy", refusal.to_string())
        })?;
        logins::watch(&server.cluster, &peer.permit, Login::of_transfer(&blob.device));
        store(&server, files, &blob, &uri, &headers, body).await
    });
    match stored.await {
        Ok(Ok(())) => created(now),
        Ok(Err(refusal)) => refused(&refusal),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// The secret in the address is the credential.
async fn admit(server: &Server, uri: &Uri, headers: &HeaderMap) -> Result<Blob, files::Error> {
    let query = uri.query().unwrap_or_default();
    let secret = item(query, "sig").ok_or(files::Error::Ended)?;
    let escaped = uri.path().splitn(3, '/').nth(2).unwrap_or_default();
    for path in spellings(escaped) {
        if let Some((device, name)) = path.split_once('/')
            && let Ok(device) = device.parse::<DeviceId>()
            && let Some(ticket) = Ticket::of(&secret, name.to_owned())
            && let upload = ticket.upload()
            && let Some(found) = server.cluster.claimed_credentials(&device).await?
            && found.uploads.has(upload, server.cluster.now())
            && ticket.is_granted(&server.cluster.trust())
        {
            return Ok(Blob {
                device,
                name: name.to_owned(),
                upload,
                attributes: attributes(query, headers),
            });
        }
    }
    Err(files::Error::Ended)
}

/// What a client may mean by a path. The SDK for Java writes a space as a plus. The one for C encodes each byte of UTF-8 as a letter.
fn spellings(escaped: &str) -> Vec<String> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut spellings = vec![decoded(escaped), decoded(&escaped.replace('+', " "))];
    let bytes: Option<Vec<u8>> = spellings[0].chars().map(|it| it.try_into().ok()).collect();
    spellings.extend(bytes.and_then(|bytes| String::from_utf8(bytes).ok()));
    spellings.dedup();
    spellings
}

/// A plain header such as `Content-Type` describes the file only if the request carries all of it.
fn attributes(query: &str, headers: &HeaderMap) -> Attributes {
    let is_whole = item(query, "comp").is_none();
    let standard = [
        (Attribute::ContentType, "content-type"),
        (Attribute::ContentEncoding, "content-encoding"),
        (Attribute::ContentLanguage, "content-language"),
        (Attribute::ContentDisposition, "content-disposition"),
        (Attribute::CacheControl, "cache-control"),
    ];
    let standard = standard.into_iter().filter_map(|(attribute, name)| {
        let plain = headers.get(name).filter(|_| is_whole);
        Some((attribute, headers.get(format!("x-ms-blob-{name}")).or(plain)?))
    });
    let metadata = headers.iter().filter_map(|(name, value)| {
        let key = name.as_str().strip_prefix("x-ms-meta-")?;
        Some((Attribute::Metadata(key.to_owned().into()), value))
    });
    let all = standard.chain(metadata);
    all.filter_map(|(attribute, value)| Some((attribute, value.to_str().ok()?.to_owned())))
        .collect()
}

async fn store(
    server: &Server,
    files: &Files,
    blob: &Blob,
    uri: &Uri,
    headers: &HeaderMap,
    body: Body,
) -> Result<(), Refusal> {
    let invalid = |text: &str| {
        Refusal(StatusCode::BAD_REQUEST, "InvalidQueryParameterValue", text.to_owned())
    };
    // The device may be disabled during the transfer, so the address is checked again before the file appears.
    let recheck = async { admit(server, uri, headers).await.map(|_| Bytes::new()) };
    let query = uri.query().unwrap_or_default();
    let kind = item(query, "comp");
    if kind.as_deref() == Some("block") {
        let block =
            item(query, "blockid").filter(|id| (1..=BLOCK_ID_BYTES_MAX).contains(&id.len()));
        let block = block.ok_or_else(|| invalid("blockid is missing or too long"))?;
        // The SDK for C does not escape the base64.
        return Ok(files.put_block(blob, &block.replace(' ', "+"), received(body)).await?);
    }
    // A client that does not want to replace a file says so.
    if headers.get(IF_NONE_MATCH).is_some_and(|etag| etag == "*")
        && files.size(&blob.device, &blob.name).await?.is_some()
    {
        let text = "the file exists already".to_owned();
        return Err(Refusal(StatusCode::CONFLICT, "BlobAlreadyExists", text));
    }
    match kind.as_deref() {
        None => Ok(files.put(blob, received(body).chain(stream::once(recheck)).boxed()).await?),
        Some("blocklist") => {
            // A list can be long, so a device has only one in memory.
            let quota = files.quota(&blob.device);
            let _transfer = quota.list_lock.lock().await;
            let blocks = block_list(body).await?;
            recheck.await?;
            Ok(files.join(blob, &blocks).await?)
        }
        Some(_) => Err(invalid("comp is neither block nor blocklist")),
    }
}

async fn block_list(body: Body) -> Result<Vec<String>, Refusal> {
    let invalid = |problem: &dyn std::fmt::Display| {
        Refusal(StatusCode::BAD_REQUEST, "InvalidXmlDocument", problem.to_string())
    };
    let body = read_body(body, LIST_BYTES_MAX).await.map_err(|problem| invalid(&problem.text()))?;
    let text = std::str::from_utf8(&body).map_err(|error| invalid(&error))?;
    parse_blocks(text).map_err(|error| invalid(&error))
}

fn parse_blocks(text: &str) -> Result<Vec<String>, quick_xml::DeError> {
    let list: BlockList = from_str(text.trim_start_matches('\u{feff}'))?;
    let id = |block| match block {
        Block::Latest(id) | Block::Uncommitted(id) | Block::Committed(id) => id,
    };
    Ok(list.blocks.into_iter().map(id).collect())
}

/// The decoded value of a query item.
fn item(query: &str, wanted: &str) -> Option<String> {
    let mut items = form_urlencoded::parse(query.as_bytes());
    items.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.into_owned())
}

impl From<files::Error> for Refusal {
    fn from(error: files::Error) -> Self {
        let (status, code) = match &error {
            files::Error::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "RequestBodyTooLarge"),
            files::Error::TooManyBlocks => (StatusCode::CONFLICT, "BlockCountExceedsLimit"),
            files::Error::OverQuota(_) => (StatusCode::PAYLOAD_TOO_LARGE, "QuotaExceeded"),
            files::Error::Ended => (StatusCode::FORBIDDEN, "AuthenticationFailed"),
            files::Error::BrokenOff(_) => (StatusCode::BAD_REQUEST, "InvalidInput"),
            files::Error::NoBlock(_) | files::Error::RepeatedBlock(_) => {
                (StatusCode::BAD_REQUEST, "InvalidBlockList")
            }
            files::Error::Store(_) | files::Error::Cluster(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "ServerBusy")
            }
        };
        Self(status, code, failed(&error).text().to_owned())
    }
}

fn refused(Refusal(status, code, text): &Refusal) -> Response {
    let escaped = quick_xml::escape::escape(text);
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"utf-8\"?><Error><Code>{code}</Code><Message>{escaped}</Message></Error>"
    );
    let headers = [(ERROR_CODE, *code), (VERSION, API_VERSION), (CONTENT_TYPE, "application/xml")];
    (*status, headers, body).into_response()
}

/// Clients expect these headers. An upload cannot be read back, so its time is enough as an etag.
fn created(now: LogTime) -> Response {
    let format = format_description!(
        "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
    );
    let seconds = i64::try_from(now.get() / 1_000).unwrap_or_default();
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let modified = time.format(format).expect("all parts of a time are known");
    let headers = [
        (ETAG, format!("\"0x{:X}\"", now.get())),
        (LAST_MODIFIED, modified),
        (VERSION, API_VERSION.to_owned()),
    ];
    (StatusCode::CREATED, headers).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_blocks_in_their_order() {
        let list = "\u{feff}<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<BlockList>\n  <Latest>YQ==</Latest>\
                    <Uncommitted>Yg==</Uncommitted><Latest>Yw==</Latest></BlockList>";
        assert_eq!(parse_blocks(list).expect("valid"), ["YQ==", "Yg==", "Yw=="]);
        assert_eq!(parse_blocks("<BlockList/>").expect("an empty file"), [""; 0]);
        for wrong in ["", "no", "<BlockList><Latest>", "<BlockList><Other>a</Other></BlockList>"] {
            parse_blocks(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn query_items_are_decoded() {
        let query = "comp=block&blockid=YQ%3D%3D&sig=a-b_c";
        assert_eq!(item(query, "blockid").as_deref(), Some("YQ=="));
        assert_eq!(item(query, "sig").as_deref(), Some("a-b_c"));
        assert_eq!(item(query, "se"), None);
    }
}
