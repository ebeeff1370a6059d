//! Runs one AMQP connection: moves bytes between the socket and the transport, and hands the transport's events to the workers.
//!
//! An idle connection has no buffer: all connections of a thread read into a shared one.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use drover_base::client_log::{self, Who};
use drover_cluster::poll_deadline;
use drover_edge::peer::Peer;
use metrics::{counter, gauge};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use tracing::debug;

use crate::client::{Client, Hub};
use crate::credentials::Need;
use crate::error::Condition;
use crate::metrics::{AMQP_CONNECTIONS, AMQP_ERRORS};
use crate::transport::Event;
use crate::workers::Workers;

const READ_BYTES: usize = 16 * 1024;
/// Time for sending the last frames. A client that is gone does not take them.
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);
/// After the end, how long the workers may store the messages and outcomes that arrived before it.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How long the last frames wait until the cluster has noted the interruption of the connection's devices.
const INTERRUPT_MAX: Duration = Duration::from_secs(2);

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}

/// Runs a connection until it ends.
pub(crate) async fn run<S>(stream: S, peer: Peer, hub: Arc<Hub>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    gauge!(AMQP_CONNECTIONS).increment(1.0);
    let next_check = Instant::now() + hub.config.connect_timeout;
    let client = Arc::new(Client::new(hub, peer));
    let mut connection = Connection {
        stream,
        workers: Workers::new(Arc::clone(&client)),
        client: Arc::clone(&client),
        input: Vec::new(),
        needs_flush: false,
        is_mute: false,
        next_check,
        timer: Box::pin(sleep_until(next_check)),
    };
    let is_crowded_out = tokio::select! {
        biased;
        () = client.peer.permit.replaced() => true,
        () = client.hub.stop.cancelled() => {
            client.interrupt();
            false
        }
        () = poll_fn(|context| connection.poll_serve(context)) => false,
    };
    if !is_crowded_out {
        Box::pin(connection.finish()).await;
    }
    gauge!(AMQP_CONNECTIONS).decrement(1.0);
}

struct Connection<S> {
    stream: S,
    client: Arc<Client>,
    workers: Workers,
    /// Part of a frame, or frames that the transport cannot take yet.
    input: Vec<u8>,
    /// TLS buffers bytes until it is flushed.
    needs_flush: bool,
    /// The client no longer reads. Frames that it sent before are still processed.
    is_mute: bool,
    /// When to check that the connection has a valid credential.
    next_check: Instant,
    timer: Pin<Box<Sleep>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Connection<S> {
    /// Ready when the transport is closed. Each step returns whether it has done anything, because that may enable another one.
    fn poll_serve(&mut self, context: &mut Context<'_>) -> Poll<()> {
        loop {
            let wanted_input = self.client.transport.lock().wants_input();
            let has_read = self.read(context);
            let has_parsed = self.parse();
            self.run_workers(context);
            if self.client.transport.lock().is_closed() {
                return Poll::Ready(());
            }
            self.client.transport.lock().end_drains();
            let has_written = self.write(context);
            let is_unblocked = !wanted_input && self.client.transport.lock().wants_input();
            if !(self.check_time(context) || has_read || has_parsed || has_written || is_unblocked)
            {
                return Poll::Pending;
            }
        }
    }

    fn read(&mut self, context: &mut Context<'_>) -> bool {
        // Complete frames may be left from a time when the transport wanted none.
        if self.parse() {
            return true;
        }
        if !self.client.transport.lock().wants_input() {
            return false;
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
                Poll::Pending => return false,
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    self.input.extend(buffer.filled());
                }
                Poll::Ready(_) => self.client.transport.lock().handle_hang_up(),
            }
            true
        })
    }

    fn parse(&mut self) -> bool {
        if self.input.is_empty() {
            return false;
        }
        let used = self.client.transport.lock().handle_input(&self.input, Instant::now());
        if used == self.input.len() {
            self.input = Vec::new();
        } else {
            self.input.drain(..used);
        }
        used > 0
    }

    /// Runs the workers until they cause no more events.
    fn run_workers(&mut self, context: &mut Context<'_>) {
        self.dispatch();
        loop {
            _ = self.workers.poll(context);
            if !self.dispatch() {
                return;
            }
        }
    }

    fn dispatch(&mut self) -> bool {
        let mut has_dispatched = false;
        loop {
            let Some(event) = self.client.transport.lock().poll_event() else {
                return has_dispatched;
            };
            has_dispatched = true;
            match event {
                Event::Login { user, password } => self.workers.log_in(user, password),
                Event::Attach(id, attach) => self.workers.attach(id, attach),
                Event::Changed(id) => {
                    self.client.wakers.lock().get(&id).inspect(|waker| waker.notify_waiters());
                }
                Event::Told(error) => {
                    counter!(AMQP_ERRORS, "condition" => error.condition.symbol()).increment(1);
                    debug!(address = %self.client.peer.address, %error, "sent an error");
                }
            }
        }
    }

    fn write(&mut self, context: &mut Context<'_>) -> bool {
        let mut transport = self.client.transport.lock();
        let waiting = transport.output().len();
        let mut written = 0;
        if waiting > 0 {
            let stream = Pin::new(&mut self.stream);
            written = match (!self.is_mute).then(|| stream.poll_write(context, transport.output()))
            {
                Some(Poll::Pending) => 0,
                Some(Poll::Ready(Ok(count @ 1..))) => count,
                Some(Poll::Ready(_)) | None => {
                    self.is_mute = true;
                    waiting
                }
            };
            self.needs_flush |= written > 0;
            transport.handle_written(written, Instant::now());
        }
        if self.needs_flush && written == waiting && !self.is_mute {
            self.needs_flush = Pin::new(&mut self.stream).poll_flush(context).is_pending();
        }
        written > 0
    }

    fn check_time(&mut self, context: &mut Context<'_>) -> bool {
        let deadline = self.client.transport.lock().deadline().min(self.next_check);
        let (timer, permit) = (self.timer.as_mut(), &self.client.peer.permit);
        if permit.poll_in_turn(context, |it| poll_deadline(timer, deadline, it)).is_pending() {
            return false;
        }
        let now = Instant::now();
        if now >= self.next_check {
            self.next_check = now + self.client.hub.config.idle_timeout;
            if self.client.may(Need::Anything).is_none() {
                self.client.close(
                    Condition::Unauthorized
                        .because("the connection has no valid credential: send a token to $cbs"),
                );
            }
        }
        let mut transport = self.client.transport.lock();
        transport.excuse_stall(now);
        transport.handle_time(now);
        true
    }

    /// Sends the last frames and closes the socket, while the workers finish what has arrived.
    async fn finish(mut self) {
        let (failure, last) = {
            let transport = self.client.transport.lock();
            (transport.failure().cloned(), transport.output().to_vec())
        };
        if let Some(error) = failure.filter(|it| it.condition != Condition::ConnectionForced) {
            client_log::refused(self.client.peer.address, Who::Unknown, None, &error);
        }
        self.dispatch();
        let Self { mut stream, mut workers, client, .. } = self;
        if client.is_interrupted() {
            // A device that reconnects earlier would take its own session over.
            _ = timeout(INTERRUPT_MAX, poll_fn(|context| workers.poll(context))).await;
        }
        let farewell = async move {
            stream.write_all(&last).await?;
            stream.shutdown().await?;
            // Closing a socket with unread bytes resets it, and the client would lose the error.
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        let farewell = async {
            tokio::select! {
                biased;
                _ = timeout(SHUTDOWN_MAX, farewell) => {}
                () = client.peer.permit.replaced() => {}
                () = client.hub.stop.cancelled() => {}
            }
        };
        drop(tokio::join!(farewell, timeout(DRAIN_MAX, poll_fn(|context| workers.poll(context)))));
    }
}
