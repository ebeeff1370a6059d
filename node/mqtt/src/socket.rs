//! The socket of a connection, with the bytes that wait on either side of it.
//!
//! An idle socket has no buffer: all sockets of a thread read into a shared one. Only incomplete packets, and packets
//! that the session cannot take yet, are kept.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};
use tracing::trace;

/// Bytes in one read: about 80 messages of 200 bytes.
const READ_BYTES: usize = 16 * 1024;

/// No more packets are encoded while this many bytes wait for the socket.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// Time for sending the last packets and closing TLS. A client that is gone does not answer.
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);

/// Time for a client to read the last packets and close its side.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// The first byte of a DISCONNECT.
const DISCONNECT: u8 = 0xe0;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for S {}

pub(crate) struct Socket<S> {
    stream: S,
    /// Received bytes that are not parsed yet.
    input: Vec<u8>,
    /// Encoded bytes that are not written yet.
    output: Vec<u8>,
    written: usize,
    /// When the stream last accepted bytes.
    taken: Instant,
    /// The client no longer reads, so the output is dropped. Packets that it sent before may still arrive.
    is_mute: bool,
}

impl<S: Stream> Socket<S> {
    pub(crate) fn new(stream: S, now: Instant) -> Self {
        let (input, output) = (Vec::new(), Vec::new());
        Self { stream, input, output, written: 0, taken: now, is_mute: false }
    }

    pub(crate) fn boxed(self) -> Socket<Box<dyn Stream>> {
        let Self { stream, input, output, written, taken, is_mute } = self;
        Socket { stream: Box::new(stream), input, output, written, taken, is_mute }
    }

    pub(crate) fn input(&self) -> &[u8] {
        &self.input
    }

    /// Removes parsed bytes from the input.
    pub(crate) fn consume(&mut self, parsed: usize) {
        if parsed == self.input.len() {
            self.input = Vec::new();
        } else if parsed > 0 {
            self.input.drain(..parsed);
        }
    }

    /// The buffer to encode packets into, so that they are sent with one system call. `None` if the client is gone.
    pub(crate) fn output(&mut self, now: Instant) -> Option<&mut Vec<u8>> {
        if self.output.is_empty() {
            self.taken = now;
        }
        (!self.is_mute).then_some(&mut self.output)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.output.len() < OUTPUT_BYTES_MAX
    }

    /// Whether more output can be expected to reach the client.
    pub(crate) fn takes_more(&self) -> bool {
        self.has_room() && !self.is_mute
    }

    /// Since when the stream has accepted nothing. `None` if no output waits.
    pub(crate) fn blocked_since(&self) -> Option<Instant> {
        (!self.output.is_empty()).then_some(self.taken)
    }

    /// Ready with `true` when bytes were added to the input, and with `false` when the client has hung up.
    pub(crate) fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            let is_open = read.is_ok() && !buffer.filled().is_empty();
            if is_open {
                self.input.extend_from_slice(buffer.filled());
            } else {
                self.is_mute = true;
                self.clear_output();
            }
            Poll::Ready(is_open)
        })
    }

    /// Ready when a client has given up its login. It may have connected again since, so that login must not open a session.
    ///
    /// A client that has sent other packets behind its CONNECT keeps its login, so that they are processed (MQTT 3.1.1, section 3.1.4).
    pub(crate) fn poll_given_up(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let has_hung_up = self.input.is_empty() && !ready!(self.poll_read(context));
        if has_hung_up || self.input.first() == Some(&DISCONNECT) {
            return Poll::Ready(());
        }
        Poll::Pending
    }

    /// Ready when the output has become empty: the stream has taken it, or has failed. Pending without output.
    pub(crate) fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.output.is_empty() {
            return Poll::Pending;
        }
        self.is_mute = ready!(self.poll_flush(context)).is_err();
        self.clear_output();
        Poll::Ready(())
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.output.len() {
            let rest = &self.output[self.written..];
            let count = ready!(Pin::new(&mut self.stream).poll_write(context, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += count;
            self.taken = Instant::now();
        }
        // TLS buffers bytes until it is flushed.
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn clear_output(&mut self) {
        self.output = Vec::new();
        self.written = 0;
    }

    /// Sends the rest of the output, and closes the stream.
    pub(crate) async fn close(&mut self) {
        if self.is_mute {
            return;
        }
        let last = async {
            poll_fn(|context| self.poll_flush(context)).await?;
            self.stream.shutdown().await
        };
        if let Ok(Err(error)) = timeout(SHUTDOWN_MAX, last).await {
            trace!(%error, "the peer was gone already");
        }
    }

    /// Discards input until the client closes too. A socket that is dropped with unread input is reset, and the client may
    /// then lose the packet that says why.
    pub(crate) async fn linger(&mut self) {
        let deadline = Instant::now() + LINGER_MAX;
        let discard = async {
            while !self.is_mute
                && Instant::now() < deadline
                && poll_fn(|context| self.poll_read(context)).await
            {
                self.input.clear();
            }
        };
        timeout(LINGER_MAX, discard).await.ok();
    }
}

/// Lets a connection do everything that is possible without waiting.
///
/// Responding can make room for packets that were received already. They come before the next read, or the input would grow
/// without end.
pub(crate) fn advance<C>(
    connection: &mut C,
    parse: impl Fn(&mut C),
    respond: impl Fn(&mut C),
    wants_packets: impl Fn(&C) -> bool,
) {
    loop {
        parse(connection);
        let was_full = !wants_packets(connection);
        respond(connection);
        if !was_full || !wants_packets(connection) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    fn has_given_up(socket: &mut Socket<DuplexStream>) -> bool {
        poll_fn(|context| socket.poll_given_up(context)).now_or_never().is_some()
    }

    #[tokio::test]
    async fn a_client_gives_up_its_login_by_hanging_up_or_with_a_disconnect() {
        for sends_disconnect in [false, true] {
            let (mut client, stream) = duplex(64);
            let mut socket = Socket::new(stream, Instant::now());
            assert!(!has_given_up(&mut socket));
            if sends_disconnect {
                client.write_all(&[DISCONNECT, 0]).await.expect("it has room");
            } else {
                drop(client);
            }
            assert!(has_given_up(&mut socket));
        }
    }

    #[tokio::test]
    async fn a_client_that_has_published_behind_its_connect_keeps_its_login() {
        let publish = [0x30, 3, 0, 1, b't'];
        let (mut client, stream) = duplex(64);
        let mut socket = Socket::new(stream, Instant::now());
        client.write_all(&publish).await.expect("it has room");
        drop(client);
        assert!(!has_given_up(&mut socket));
        assert!(!has_given_up(&mut socket), "the end of the stream stays unread");
        assert_eq!(socket.input(), publish);
    }

    /// Numbers of pings and of their replies.
    struct Flood {
        input: usize,
        replies: usize,
        output_room: usize,
    }

    #[test]
    fn a_flood_of_pings_is_answered_before_the_next_read_or_stops_the_reading() {
        const REPLIES_MAX: usize = 10;
        let parse = |it: &mut Flood| {
            let count = it.input.min(REPLIES_MAX - it.replies);
            (it.input, it.replies) = (it.input - count, it.replies + count);
        };
        let respond = |it: &mut Flood| {
            let count = it.replies.min(it.output_room);
            (it.replies, it.output_room) = (it.replies - count, it.output_room - count);
        };
        for (output_room, left) in [(1_000, (0, 0)), (25, (65, REPLIES_MAX))] {
            let mut flood = Flood { input: 100, replies: 0, output_room };
            advance(&mut flood, parse, respond, |it| it.replies < REPLIES_MAX);
            assert_eq!((flood.input, flood.replies), left);
        }
    }
}
