//! The queues of feedback and of file notifications (Azure IoT Hub: cloud-to-device messages, file upload).
//!
//! Each is a log in every shard, with a durable cursor. Receivers compete: while one has unsettled messages of a shard, it holds
//! the shard's lease. The cursor passes a message when it and all before it are settled, so each arrives at least once.

use std::time::Duration;

use drover_cluster::features::event_hubs::Access;
use drover_cluster::hub::streams::ReadLimits;
use drover_cluster::wire::notifications::Notification;
use drover_core::change::Refusal;
use drover_core::documents::{iso_time, text};
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::json::render_object;
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::shard_operations::{CommitCursor, Log};
use drover_edge::service::feedback;
use futures::future::{FutureExt as _, join_all};
use futures::stream::{FuturesOrdered, StreamExt as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, sleep, timeout};

use super::retrying;
use crate::client::Hub;
use crate::codec::message::{self, Properties, section};
use crate::credentials::Need;
use crate::error::Error;
use crate::link::{FIRST_PAUSE, Link};
use crate::login::caller;
use crate::transport::{Outcome, Terms};

/// How long a receiver may take to settle a message, and how often it gets one: the defaults of Azure IoT Hub.
const LOCK: Duration = Duration::from_mins(1);
const DELIVERIES_MAX: u32 = 10;
/// The first receiver of file notifications gets those of this time: their life at Azure.
const FIRST_MS: u64 = 3_600_000;
/// No more messages of a shard are read while this many are unsettled.
const UNSETTLED_MAX: usize = 64;
const WAIT_MS: u32 = 10_000;
/// The pause after a read that has only passed other items, and after a lease that another receiver holds.
const PAUSE: Duration = Duration::from_millis(250);
/// How often the cursor follows a stream without notifications, so that the next receiver need not search it.
const NOTE_EVERY: Duration = Duration::from_mins(1);

const UPLOADS_GROUP: &str = "file-notifications";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queue {
    Feedback,
    Uploads,
}

/// An encoded message, and where the cursor stands once it is settled.
type Notice = (Vec<u8>, Offset);

/// One shard of a queue, for one link.
struct Reader<'a> {
    queue: Queue,
    shard: ShardId,
    link: &'a Link,
    hub: &'a Hub,
}

impl Queue {
    pub(crate) async fn serve(self, link: Link) {
        let hub = &*link.client.hub;
        let work = async {
            let _permit = hub.readers.guard(&caller(&link.client, Need::Service)?)?;
            let shards =
                hub.cluster.meta().ok_or(drover_cluster::Error::NotInitialized)?.shard_count;
            link.accept(Terms::SendTracked);
            sleep(FIRST_PAUSE).await;
            let link = &link;
            let readers = shards.shards().map(|shard| async move {
                if let Err(error) = (Reader { queue: self, shard, link, hub }).run().await {
                    link.fail(&error);
                }
            });
            join_all(readers).await;
            Ok(())
        };
        link.while_authorized(Need::Service, work).await;
    }

    fn group(self) -> &'static str {
        match self {
            Self::Feedback => feedback::GROUP,
            Self::Uploads => UPLOADS_GROUP,
        }
    }
}

impl Reader<'_> {
    async fn run(&self) -> Result<(), Error> {
        // No consumer group has a slash in its name.
        let name = format!("/{}", self.queue.group());
        while let Some(found) = self.link.while_attached(self.wait()).await {
            found?;
            self.link.ready().await;
            let Ok(lease) =
                retrying(|| self.hub.cluster.lease(self.shard, &name, Access::First)).await?
            else {
                sleep(PAUSE).await;
                continue;
            };
            let delivered = tokio::select! {
                biased;
                delivered = self.deliver() => delivered,
                _ = lease.keep() => Ok(()),
            };
            lease.release().await;
            delivered?;
        }
        Ok(())
    }

    /// Waits until there is a message after the cursor.
    async fn wait(&self) -> Result<(), Error> {
        let (mut from, mut noted) = (self.cursor().await?, Instant::now());
        loop {
            let (notices, next) = self.fetch(from, WAIT_MS).await?;
            if !notices.is_empty() {
                return Ok(());
            }
            if next > from && noted.elapsed() >= NOTE_EVERY {
                self.commit(next).await?;
                noted = Instant::now();
            }
            from = next;
        }
    }

    /// Sends messages until all are settled, or the link takes no more.
    async fn deliver(&self) -> Result<(), Error> {
        let mut unsettled = FuturesOrdered::new();
        // Another receiver may have moved the cursor since the wait.
        let mut from = self.cursor().await?;
        loop {
            let wait_ms = if unsettled.is_empty() { 0 } else { WAIT_MS };
            tokio::select! {
                biased;
                Some(first) = unsettled.next() => {
                    let others = std::iter::from_fn(|| unsettled.next().now_or_never().flatten());
                    let ends: Vec<Option<Offset>> = std::iter::once(first).chain(others).collect();
                    if let Some(next) = ends.iter().map_while(|end| *end).last() {
                        self.commit(next).await?;
                    }
                    if ends.contains(&None) {
                        return Ok(());
                    }
                }
                fetched = self.fetch(from, wait_ms), if unsettled.len() < UNSETTLED_MAX => {
                    let (notices, next) = fetched?;
                    if notices.is_empty() && unsettled.is_empty() && (next == from || self.link.is_detached()) {
                        return Ok(());
                    }
                    unsettled.extend(notices.into_iter().map(|notice| self.hand_over(notice)));
                    from = next;
                }
            }
        }
    }

    /// Sends a message until the receiver accepts or rejects it. `None`: the link is gone, or gives no credit.
    async fn hand_over(&self, (payload, next): Notice) -> Option<Offset> {
        for _ in 0..DELIVERIES_MAX {
            let delivery = timeout(LOCK, self.link.send(&payload)).await.ok()??;
            let Ok(outcome) = timeout(LOCK, self.link.outcome(Some(delivery))).await else {
                self.link.confirm(delivery, Some(Outcome::Released));
                continue;
            };
            let (_, settled) = outcome?;
            if settled.wants_confirmation {
                self.link.confirm(delivery, Some(settled.outcome));
            }
            if settled.outcome != Outcome::Released {
                break;
            }
        }
        Some(next)
    }

    async fn cursor(&self) -> Result<Offset, Error> {
        let (cluster, shard) = (&self.hub.cluster, self.shard);
        if self.queue == Queue::Feedback {
            return Ok(retrying(|| feedback::unread(cluster, shard)).await?.0);
        }
        if let Some(next) = retrying(|| cluster.stream_state(shard)).await?.cursor(UPLOADS_GROUP) {
            return Ok(next);
        }
        let since = LogTime::new(cluster.now().get().saturating_sub(FIRST_MS));
        retrying(|| cluster.offset_at(shard, since)).await
    }

    async fn commit(&self, next: Offset) -> Result<(), Error> {
        let log = if self.queue == Queue::Feedback { Log::Feedback } else { Log::Messages };
        retrying(|| async {
            let commit = CommitCursor { log, group: self.queue.group().to_owned(), next };
            match self.hub.cluster.ask_shard(self.shard, commit).await {
                Ok(_) | Err(drover_cluster::Error::Refused(Refusal::CursorBehind { .. })) => Ok(()),
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// The messages from an offset on, and where to read on.
    async fn fetch(&self, from: Offset, wait_ms: u32) -> Result<(Vec<Notice>, Offset), Error> {
        let (cluster, shard) = (&self.hub.cluster, self.shard);
        if self.queue == Queue::Feedback {
            let page =
                retrying(|| cluster.read_feedback(shard, from, feedback::BATCH, wait_ms)).await?;
            let records: serde_json::Value = page.records.iter().map(feedback::shown).collect();
            let notice = page.records.last().map(|last| {
                (self.encode("feedback", last.feedback.at, &records.to_string()), page.next)
            });
            return Ok((notice.into_iter().collect(), page.next));
        }
        let (messages_max, sources) = (UNSETTLED_MAX as u32, Sources::of(Source::Uploads));
        let limits = ReadLimits { messages_max, bytes_max: 1 << 20, wait_ms, sources };
        let began = Instant::now();
        let page = retrying(|| cluster.read_stream(shard, from, limits)).await?;
        if page.messages.is_empty() && wait_ms > 0 && page.next.get() < from.get() + 1_000 {
            // Telemetry would cause a read for each of its log entries.
            sleep(PAUSE.saturating_sub(began.elapsed())).await;
        }
        Ok((page.messages.iter().filter_map(|stored| self.upload(stored)).collect(), page.next))
    }

    fn upload(&self, stored: &StoredMessage) -> Option<Notice> {
        const ESCAPED: &AsciiSet =
            &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');
        let mut body = Notification::read(stored).ok()?.body;
        // A query in the setting may be a secret.
        let place = self.hub.config.uploads_url.split('?').next()?.trim_end_matches('/');
        let name = utf8_percent_encode(body.get("blobName")?.as_text()?, ESCAPED);
        let uri = format!("{place}/{name}");
        body.insert("blobUri".to_owned(), text(uri));
        body.insert("enqueuedTimeUtc".to_owned(), text(iso_time(stored.at)));
        Some((
            self.encode("filenotification", stored.at, &render_object(&body)),
            stored.offset.next(),
        ))
    }

    fn encode(&self, kind: &str, at: LogTime, json: &str) -> Vec<u8> {
        let content_type = format!("application/vnd.microsoft.iothub.{kind}.json");
        let (user_id, content_type) = (Some(self.hub.config.hub_name()), Some(&*content_type));
        message::encode(|message| {
            message
                .described(section::ANNOTATIONS)
                .map(|it| _ = it.symbol("iothub-enqueuedtime").timestamp(at.get()));
            Properties { user_id, content_type, ..Properties::default() }.write(message);
            message.described(section::DATA).binary(json.as_bytes());
        })
    }
}
