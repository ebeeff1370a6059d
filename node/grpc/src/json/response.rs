//! Turns the messages of a gRPC response into one JSON object, or into a stream of them.
//!
//! A stream reads its next message only when the client has room for it. Its last line says how it has ended, so a
//! stream that is cut cannot pass for a whole one.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use drover_base::json_api::{EVENTS, Form, LINES, Method};
use drover_cluster::Cluster;
use drover_cluster::admission::Holder;
use futures::{Stream, StreamExt as _, stream};
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use http_body_util::BodyExt as _;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Code, Status};

use super::JSON;
use super::problem::Problem;
use crate::status;

/// The limit for the merged messages of a finite stream.
const MERGED_BYTES_MAX: usize = 16 << 20;
/// How long the status waits for the first message. A live stream may have none, and its client waits for the status.
const FIRST_PATIENCE: Duration = Duration::from_millis(500);
/// Proxies close a connection that is silent for 30 s or a minute.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// A message begins with a flag and four bytes of length.
const PREFIX_BYTES: usize = 5;

/// How the objects of a stream are separated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    Lines,
    Events,
}

impl Framing {
    /// `None`: the response is one object.
    pub(super) fn of(method: &Method, headers: &HeaderMap) -> Option<Self> {
        let accepts = |kind: &str| {
            let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok());
            accepted.any(|accepted| accepted.contains(kind))
        };
        match method.form {
            Form::Finite | Form::Stream if accepts(EVENTS) => Some(Self::Events),
            Form::Single => None,
            Form::Finite => accepts(LINES).then_some(Self::Lines),
            Form::Stream => Some(Self::Lines),
        }
    }

    /// An object with one member, whose value `write` appends.
    fn line(self, name: &str, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let (before, after) = match self {
            Self::Lines => ("", "}\n"),
            Self::Events => ("data: ", "}\n\n"),
        };
        let mut line = format!("{before}{{\"{name}\":").into_bytes();
        write(&mut line);
        line.extend_from_slice(after.as_bytes());
        line.into()
    }
}

/// The response of a service, and the caller in whose budget its JSON counts.
pub(super) struct Output {
    method: &'static Method,
    messages: Messages,
    cluster: Cluster,
    holder: Holder,
}

impl Output {
    pub(super) fn new(
        method: &'static Method,
        body: Body,
        cluster: Cluster,
        holder: Holder,
    ) -> Self {
        Self { method, messages: Messages::new(body), cluster, holder }
    }

    /// One object. Concatenating messages merges them.
    pub(super) async fn whole(self) -> Result<Response, Status> {
        let Self { method, mut messages, cluster, holder } = self;
        let (limits, mut merged, mut lease) = (cluster.back_ends(), Vec::new(), None);
        while let Some(message) = messages.next().await? {
            if method.form == Form::Finite {
                let bytes = merged.len() + message.len();
                if bytes > MERGED_BYTES_MAX {
                    return Err(too_large());
                }
                drop(lease.take());
                lease = Some(limits.reserve_response(&holder, bytes).map_err(status::of)?);
            }
            merged.extend_from_slice(&message);
        }
        let mut text = Vec::with_capacity(merged.len());
        method.write_response(&merged, &mut text);
        drop(lease);
        let text = limits.hold_response(&holder, text.into()).map_err(status::of)?;
        Ok(([(CONTENT_TYPE, JSON)], text).into_response())
    }

    pub(super) async fn stream(self, framing: Framing) -> Result<Response, Status> {
        let Self { method, messages, cluster, holder } = self;
        let hold =
            move |line: Bytes| cluster.back_ends().hold_response(&holder, line).map_err(status::of);
        let lines = Lines { method, messages, framing, hold: Box::new(hold), has_ended: false };
        let body = axum::body::Body::from_stream(lines.start().await?.map(Ok::<_, Infallible>));
        let kind = if framing == Framing::Events { EVENTS } else { LINES };
        Ok(([(CONTENT_TYPE, kind)], body).into_response())
    }
}

fn too_large() -> Status {
    let text = format!(
        "the result is larger than {} MiB: send `accept: {LINES}` to get it as a stream",
        MERGED_BYTES_MAX >> 20
    );
    status::refused(Code::OutOfRange, "RESULT_TOO_LARGE", &text)
}

struct Lines {
    method: &'static Method,
    messages: Messages,
    framing: Framing,
    /// Counts a line in the caller's budget until it is sent.
    hold: Box<dyn Fn(Bytes) -> Result<Bytes, Status> + Send>,
    has_ended: bool,
}

impl Lines {
    /// Fails if the stream fails at once.
    async fn start(mut self) -> Result<impl Stream<Item = Bytes> + Send, Status> {
        let first = self.next(FIRST_PATIENCE).await?;
        Ok(stream::iter(first).chain(stream::unfold(self, Self::step)))
    }

    async fn step(mut self) -> Option<(Bytes, Self)> {
        if self.has_ended {
            return None;
        }
        let line = match self.next(IDLE_INTERVAL).await {
            Ok(line) => line.unwrap_or_else(|| Bytes::from_static(b"\n")),
            Err(failed) => {
                self.has_ended = true;
                let problem = Problem::of_call(self.method, &failed).text();
                self.framing.line("error", |line| line.extend_from_slice(problem.as_bytes()))
            }
        };
        Some((line, self))
    }

    /// `None`: nothing has come within `patience`.
    async fn next(&mut self, patience: Duration) -> Result<Option<Bytes>, Status> {
        let Ok(next) = timeout(patience, self.messages.next()).await else { return Ok(None) };
        let Some(message) = next? else {
            self.has_ended = true;
            return Ok(Some(self.framing.line("end", |line| line.extend_from_slice(b"{}"))));
        };
        let line = self.framing.line("result", |line| self.method.write_response(&message, line));
        (self.hold)(line).map(Some)
    }
}

/// The messages in the body of a gRPC response.
struct Messages {
    body: Body,
    buffer: BytesMut,
}

impl Messages {
    fn new(body: Body) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// `None` only after the status OK. It is cancel-safe.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let cut =
            || status::refused(Code::Unknown, "OUTCOME_UNKNOWN", "the response is incomplete");
        loop {
            if let Some(message) = self.buffered() {
                return Ok(Some(message));
            }
            let trailers = match self.body.frame().await.ok_or_else(cut)??.into_data() {
                Ok(data) => {
                    self.buffer.extend_from_slice(&data);
                    continue;
                }
                Err(trailers) => trailers,
            };
            return match trailers.trailers_ref().and_then(Status::from_header_map) {
                Some(failed) if failed.code() != Code::Ok => Err(failed),
                Some(_) if self.buffer.is_empty() => Ok(None),
                Some(_) | None => Err(cut()),
            };
        }
    }

    fn buffered(&mut self) -> Option<Bytes> {
        let [_, length @ ..] = *self.buffer.first_chunk::<PREFIX_BYTES>()?;
        let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
        if self.buffer.len() < end {
            return None;
        }
        // An idle stream keeps no buffer.
        let framed = if self.buffer.len() == end {
            std::mem::take(&mut self.buffer)
        } else {
            self.buffer.split_to(end)
        };
        Some(framed.freeze().slice(PREFIX_BYTES..))
    }
}

#[cfg(test)]
mod tests {
    use drover_base::json_api;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use tokio::time::Instant;

    use super::*;

    /// A response of `DownloadArtifact` with the byte 1.
    const MESSAGE: &[u8] = &[0, 0, 0, 0, 3, 10, 1, 1];
    const RESULT: &str = r#"{"result":{"data":"AQ=="}}"#;

    fn data(bytes: &[u8]) -> Frame<Bytes> {
        Frame::data(Bytes::copy_from_slice(bytes))
    }

    fn ending(code: Code) -> Frame<Bytes> {
        let mut trailers = HeaderMap::new();
        Status::new(code, "").add_header(&mut trailers).unwrap();
        Frame::trailers(trailers)
    }

    fn lines(framing: Framing, frames: impl Stream<Item = Frame<Bytes>> + Send + 'static) -> Lines {
        let messages = Messages::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
        let method = json_api::method("FirmwareImages/DownloadArtifact").unwrap();
        Lines { method, messages, framing, hold: Box::new(Ok::<Bytes, Status>), has_ended: false }
    }

    async fn text(framing: Framing, frames: Vec<Frame<Bytes>>) -> Result<String, Code> {
        let started = lines(framing, stream::iter(frames)).start().await;
        let all: Vec<_> = started.map_err(|status| status.code())?.collect().await;
        Ok(String::from_utf8(all.concat()).unwrap())
    }

    #[tokio::test]
    async fn a_whole_stream_ends_with_end_however_its_messages_are_cut() {
        for size in 1..=2 * MESSAGE.len() {
            let mut frames: Vec<_> = MESSAGE.repeat(2).chunks(size).map(data).collect();
            frames.push(ending(Code::Ok));
            let expected = format!("{RESULT}\n{RESULT}\n{{\"end\":{{}}}}\n");
            assert_eq!(text(Framing::Lines, frames).await, Ok(expected));
        }
        let events = text(Framing::Events, vec![data(MESSAGE), ending(Code::Ok)]).await;
        assert_eq!(events, Ok(format!("data: {RESULT}\n\ndata: {{\"end\":{{}}}}\n\n")));
    }

    #[tokio::test]
    async fn a_stream_that_is_cut_or_fails_ends_with_an_error() {
        for (rest, code) in [
            (Vec::new(), "UNKNOWN"),
            (vec![data(&MESSAGE[..6]), ending(Code::Ok)], "UNKNOWN"),
            (vec![ending(Code::Unavailable)], "UNAVAILABLE"),
        ] {
            let frames = std::iter::once(data(MESSAGE)).chain(rest).collect();
            let all = text(Framing::Lines, frames).await.unwrap();
            let (first, last) = all.trim_end().split_once('\n').unwrap();
            assert_eq!(first, RESULT);
            assert!(last.starts_with(r#"{"error":{"#) && last.contains(code), "{last}");
            assert!(!last.contains('\n'), "{last}");
        }
        assert_eq!(text(Framing::Lines, vec![ending(Code::NotFound)]).await, Err(Code::NotFound));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_stream_begins_soon_and_sends_empty_lines() {
        let began = Instant::now();
        let idle = lines(Framing::Lines, stream::pending()).start().await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(1));
        assert_eq!(idle.take(2).collect::<Vec<_>>().await, ["\n", "\n"]);
        assert_eq!(began.elapsed().as_secs(), 30);
    }
}
