//! Tests which connections a busy node reads, and in which order.

use std::future::poll_fn;
use std::pin::pin;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

/// A busy node whose groups have no room. Its connections report each byte that they read. Its clock is paused.
struct Busy {
    reads: Arc<Reads>,
    has_room: Arc<AtomicBool>,
    reports: (mpsc::Sender<u8>, mpsc::Receiver<u8>),
}

impl Busy {
    fn start() -> Self {
        let (reads, has_room) = (Arc::<Reads>::default(), Arc::<AtomicBool>::default());
        reads.note_delay(BUSY_DELAY);
        let (all, room) = (Arc::clone(&reads), Arc::clone(&has_room));
        tokio::spawn(async move { all.hand_out(|| room.load(Ordering::Relaxed)).await });
        Self { reads, has_room, reports: mpsc::channel(16) }
    }

    /// The client's end of a connection that is a second old. The connection ends after `keep_alive` without a byte.
    async fn connect(&self, is_device: bool, keep_alive: Duration) -> DuplexStream {
        let ((client, socket), reader) = (duplex(64), Reader::new(Arc::clone(&self.reads)));
        reader.set_device(is_device);
        let (mut socket, report) = (InTurn::new(socket, Some(reader)), self.reports.0.clone());
        tokio::spawn(async move {
            while let Ok(Ok(byte)) = timeout(keep_alive, socket.read_u8()).await {
                report.send(byte).await.ok();
            }
        });
        sleep(SECOND).await;
        client
    }

    async fn read_within(&mut self, time: Duration) -> String {
        sleep(time).await;
        std::iter::from_fn(|| self.reports.1.try_recv().ok()).map(char::from).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_node_reads_operators_at_once_and_the_youngest_device_first() -> io::Result<()> {
    let (mut node, mut clients) = (Busy::start(), Vec::new());
    for name in *b"Aomy" {
        clients.push((name, node.connect(name != b'A', HOUR).await));
    }
    for (name, client) in &mut clients {
        client.write_u8(*name).await?;
    }
    assert_eq!(node.read_within(3 * SECOND).await, "A");
    assert_eq!(node.reads.look(), (3 * SECOND, 3 * SECOND));
    node.has_room.store(true, Ordering::Relaxed);
    assert_eq!(node.read_within(SECOND).await, "ymo");
    assert_eq!(node.reads.look(), (Duration::ZERO, Duration::ZERO));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_connection_whose_task_wakes_for_another_reason_is_read_at_once() -> io::Result<()> {
    let mut node = Busy::start();
    let mut client = node.connect(true, 10 * SECOND).await;
    client.write_u8(b'a').await?;
    assert_eq!(node.read_within(8 * SECOND).await, "");
    assert_eq!(node.read_within(2 * SECOND).await, "a");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_calm_node_reads_at_once() -> io::Result<()> {
    let mut node = Busy::start();
    node.reads.note_delay(BUSY_DELAY / 2);
    node.connect(true, HOUR).await.write_u8(b'a').await?;
    assert_eq!(node.read_within(SECOND).await, "a");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_timer_waits_for_the_turn_of_its_connection() {
    let node = Busy::start();
    let reader = Reader::new(Arc::clone(&node.reads));
    reader.set_device(true);
    let connection = tokio::spawn(async move {
        let mut timer = pin!(sleep(SECOND));
        poll_fn(|context| poll_in_turn(Some(&reader), context, |it| timer.as_mut().poll(it))).await;
        reader.waited()
    });
    sleep(7 * SECOND).await;
    assert!(!connection.is_finished());
    node.has_room.store(true, Ordering::Relaxed);
    assert_eq!(connection.await.map(|waited| waited.as_secs()).ok(), Some(6));
}

#[tokio::test(start_paused = true)]
async fn an_overdue_connection_is_no_queueing_delay_and_waits_until_the_node_is_calm()
-> io::Result<()> {
    let mut node = Busy::start();
    let (mut old, mut young) = (node.connect(true, HOUR).await, node.connect(true, HOUR).await);
    young.write_u8(b'y').await?;
    sleep(PATIENCE).await;
    assert_eq!(node.reads.look(), (Duration::ZERO, PATIENCE));
    old.write_u8(b'o').await?;
    node.has_room.store(true, Ordering::Relaxed);
    assert_eq!(node.read_within(SECOND).await, "o");
    assert_eq!(node.reads.look(), (Duration::ZERO, PATIENCE + SECOND));
    node.reads.note_delay(Duration::ZERO);
    assert_eq!(node.read_within(SECOND).await, "y");
    Ok(())
}
