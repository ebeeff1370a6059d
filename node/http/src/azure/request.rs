//! Reads the query and the body of a request, with limits on size and time.

use std::borrow::Cow;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use drover_cluster::admission::{Holder, Pool, PoolPermit};
use drover_edge::api_version::{HTTP_API_VERSION_MIN, is_served};
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::time::{Instant, timeout};

use super::problem::{
    FORMAT_ERROR, INVALID_PROTOCOL_VERSION, MESSAGE_TOO_LARGE, Problem, REQUEST_TIMED_OUT,
};

/// The lowest rate of a body is this many bytes in [`WINDOW`]: about 2 kbit/s, which NB-IoT reaches.
const WINDOW_BYTES_MIN: usize = 8 * 1024;
const WINDOW: Duration = Duration::from_secs(30);
/// So much of a body that is too large is read and dropped. Clients read the answer only after they have sent their request.
const DROPPED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Shorter bodies are read before anything else. Otherwise a refusal could come before the body, and the connection would have to
/// be closed.
pub(crate) const READ_AHEAD_BYTES: usize = 64 * 1024;

/// The value of a query item as it was written; empty if it has none.
pub(crate) fn query_item<'a>(query: Option<&'a str>, wanted: &str) -> Option<&'a str> {
    let items = query.unwrap_or_default().split('&');
    let mut items = items.map(|item| item.split_once('=').unwrap_or((item, "")));
    items.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
}

/// Headers are UTF-8, or Latin-1 as the SDK for Node sends them.
pub(crate) fn header_text(value: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(value) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(value.iter().copied().map(char::from).collect()),
    }
}

/// Checks the value of the query item `api-version`.
pub(crate) fn check_version(version: &str) -> Result<(), Problem> {
    if is_served(version, HTTP_API_VERSION_MIN) {
        return Ok(());
    }
    let text = format!(
        "the api-version is not a date from {HTTP_API_VERSION_MIN} on: send ?api-version=2021-04-12"
    );
    Err(Problem::new(INVALID_PROTOCOL_VERSION, text))
}

/// Passes a request on when its body is there, if that is short.
pub(crate) async fn read_ahead(request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let length = body.size_hint().upper();
    if length.is_none_or(|bytes| bytes > READ_AHEAD_BYTES as u64) {
        return next.run(Request::from_parts(parts, body)).await;
    }
    match read_body(body, READ_AHEAD_BYTES).await {
        Ok(body) => next.run(Request::from_parts(parts, body.into())).await,
        Err(problem) => problem.into_response(),
    }
}

/// Reads a body of at most `bytes_max`.
pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let mut chunks = paced(body);
    let (mut read, mut bytes) = (BytesMut::new(), 0);
    while let Some(chunk) = chunks.next().await.transpose()? {
        bytes += chunk.len();
        if bytes <= bytes_max {
            read.extend_from_slice(&chunk);
        } else if bytes > bytes_max + DROPPED_BYTES_MAX {
            break;
        }
    }
    if bytes > bytes_max {
        let text = format!("the body is larger than {bytes_max} bytes");
        return Err(Problem::new(MESSAGE_TOO_LARGE, text));
    }
    Ok(read.freeze())
}

/// Like [`read_body`], once the holder has room for it in a pool. A body of unknown length needs `bytes_max` until it is read.
pub(crate) async fn read_leased(
    body: Body,
    bytes_max: usize,
    pool: &Pool,
    holder: &Holder,
    patience: Duration,
) -> Result<(Bytes, PoolPermit), Problem> {
    let announced = body.size_hint().upper().map_or(bytes_max, |it| bytes_max.min(it as usize));
    let mut lease = pool.take_within(holder, announced, patience).await?;
    let body = read_body(body, bytes_max).await?;
    lease.shrink_to(body.len());
    Ok((body, lease))
}

/// The chunks of a body. Fails below the lowest rate; only the time spent waiting for the client counts.
pub(crate) fn paced(body: Body) -> BoxStream<'static, Result<Bytes, Problem>> {
    let start = (body.into_data_stream(), 0, WINDOW);
    let chunks = stream::try_unfold(start, |(mut chunks, bytes, left)| async move {
        let began = Instant::now();
        let next = timeout(left, chunks.next()).await.map_err(|_| too_slow())?;
        let broken = |error| Problem::new(FORMAT_ERROR, format!("the body broke off: {error}"));
        let Some(chunk) = next.transpose().map_err(broken)? else { return Ok(None) };
        let state = match bytes + chunk.len() {
            WINDOW_BYTES_MIN.. => (chunks, 0, WINDOW),
            bytes => (chunks, bytes, left.saturating_sub(began.elapsed())),
        };
        Ok(Some((chunk, state)))
    });
    chunks.boxed()
}

fn too_slow() -> Problem {
    let text = format!(
        "the body arrives too slowly: send at least {WINDOW_BYTES_MIN} bytes in {WINDOW:?}"
    );
    Problem::new(REQUEST_TIMED_OUT, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(chunks: usize, bytes: usize) -> Body {
        let chunk = move |_| Ok::<_, std::io::Error>(Bytes::from(vec![7; bytes]));
        Body::from_stream(stream::iter(0..chunks).map(chunk))
    }

    #[tokio::test]
    async fn a_body_is_read_up_to_its_limit_and_no_further() {
        assert_eq!(read_body(body(4, 25), 100).await.expect("it fits").len(), 100);
        let refused = read_body(body(5, 25), 100).await.expect_err("it is longer");
        assert_eq!(refused.code, MESSAGE_TOO_LARGE);
        // It would never end.
        let refused = read_body(body(usize::MAX, 1 << 16), 100).await.expect_err("it is longer");
        assert_eq!(refused.code, MESSAGE_TOO_LARGE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_never_ends_is_given_up() {
        let silent = Body::from_stream(stream::pending::<Result<Bytes, std::io::Error>>());
        let refused = read_body(silent, 100).await.expect_err("nothing comes");
        assert_eq!(refused.code, REQUEST_TIMED_OUT);
    }

    #[test]
    fn query_items_have_a_value_or_none() {
        let query = Some("api-version=2021-04-12&reject");
        assert_eq!(query_item(query, "api-version"), Some("2021-04-12"));
        assert_eq!(query_item(query, "reject"), Some(""));
        assert_eq!(query_item(query, "rejected"), None);
        assert_eq!(query_item(None, "reject"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_may_be_slow_but_may_not_trickle() {
        let slowly = |bytes| {
            Body::from_stream(body(5, bytes).into_data_stream().then(|chunk| async {
                tokio::time::sleep(Duration::from_secs(20)).await;
                chunk
            }))
        };
        read_body(slowly(WINDOW_BYTES_MIN), 1 << 20).await.expect("fast enough");
        assert_eq!(read_body(slowly(1), 100).await.expect_err("too slow").code, REQUEST_TIMED_OUT);
    }
}
