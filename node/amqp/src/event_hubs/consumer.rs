//! A consumer of one partition. It keeps its own checkpoints, so the hub stores nothing for it.
//!
//! It holds one page at most. The next page is read when that one is sent, so a consumer that does not read costs no more.

use std::time::Duration;

use drover_cluster::features::event_hubs::{Access, Denial, EventPage, Lease, Mark};
use drover_core::gaps::{Gap, ReaderKind};
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_edge::service::stream_guard::Guard;
use tokio::task::consume_budget;
use tokio::time::Instant;

use super::{event, shard};
use crate::client::Hub;
use crate::codec::Writer;
use crate::credentials::Need;
use crate::error::{Condition, Error};
use crate::link::Link;
use crate::login::caller;
use crate::service::retrying;
use crate::transport::{Attach, Terms};

/// The longest name of a consumer group (Azure Event Hubs: quotas).
const GROUP_BYTES_MAX: usize = 50;
const WAIT_MS: u32 = 10_000;
/// How often the runtime metrics of a consumer that is behind are renewed.
const METRICS_EVERY: Duration = Duration::from_secs(1);
/// After a group was told that messages are gone, it may go on without them for this long.
const GAP_KNOWN: Duration = Duration::from_mins(10);

/// Where a consumer begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    Earliest,
    Latest,
    /// At this offset or the next message after it.
    Offset(Offset),
    Time(LogTime),
}

struct Consumer<'a> {
    link: &'a Link,
    hub: &'a Hub,
    group: &'a str,
    shard: ShardId,
    wants_metrics: bool,
}

pub(crate) async fn serve(link: Link, attach: Box<Attach>, group: String, partition: String) {
    let hub = &*link.client.hub;
    let shard =
        caller(&link.client, Need::Management).and_then(|_| shard(&hub.cluster, &partition));
    let shard = match shard {
        Ok(shard) => shard,
        Err(error) => return link.fail(&error),
    };
    let wants_metrics = attach.desires("com.microsoft:enable-receiver-runtime-metric");
    let consumer = Consumer { link: &link, hub, group: &group, shard, wants_metrics };
    link.while_authorized(Need::Partition(&group, shard), consumer.run(&attach)).await;
}

impl Consumer<'_> {
    async fn run(&self, attach: &Attach) -> Result<(), Error> {
        let Self { link, hub, group, shard, .. } = *self;
        let guard = hub.readers.guard(&caller(&link.client, Need::Partition(group, shard))?)?;
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"$-._".contains(&byte);
        if !(1..=GROUP_BYTES_MAX).contains(&group.len()) || !group.bytes().all(is_legal) {
            let problem = format!(
                "name the consumer group with 1 to {GROUP_BYTES_MAX} letters, digits and $-._"
            );
            return Err(Condition::NotFound.because(problem));
        }
        let position = position(attach)?;
        let from = self.begin(position).await?;
        let access =
            attach.property("com.microsoft:epoch").int().map_or(Access::Shared, Access::Epoch);
        let lease = retrying(|| hub.cluster.lease(shard, group, access)).await?.map_err(denied)?;
        link.accept(Terms::Send);
        let ended = tokio::select! {
            biased;
            () = link.detached() => Ok(()),
            denial = lease.keep() => Err(denied(denial)),
            ended = self.follow(&guard, &lease, from) => ended,
        };
        lease.release().await;
        ended
    }

    async fn begin(&self, position: Position) -> Result<Offset, Error> {
        let (cluster, shard) = (&self.hub.cluster, self.shard);
        let state = retrying(|| cluster.stream_state(shard)).await?;
        match position {
            Position::Earliest => Ok(state.first),
            Position::Latest => Ok(state.next),
            Position::Time(time) => retrying(|| cluster.offset_at(shard, time)).await,
            Position::Offset(offset) if offset > state.next => {
                let last = state.next.get().cast_signed() - 1;
                let problem = format!(
                    "the offset is beyond partition {shard}, which ends at {last}: if the checkpoint is of another hub, delete it"
                );
                Err(Condition::OutOfRange.because(problem))
            }
            Position::Offset(offset) if state.jumps.count(offset..state.first) == 0 => {
                Ok(offset.max(state.first))
            }
            Position::Offset(offset) => {
                let gap = Gap::before(state.first, offset, ReaderKind::EventHubs.named(self.group));
                retrying(|| cluster.record_gap(shard, gap.clone())).await?;
                self.check_gap(offset, state.first).map(|()| offset.max(state.first))
            }
        }
    }

    /// Tells the group once that retention has removed what it wants. A lasting error would stop its consumers for good: they
    /// cannot move a checkpoint without a message, and what was removed may have been nothing but connection events.
    fn check_gap(&self, wanted: Offset, first: Offset) -> Result<(), Error> {
        if wanted >= first {
            return Ok(());
        }
        let mut gaps = self.hub.gaps.lock();
        gaps.retain(|_, told| told.elapsed() < GAP_KNOWN);
        if gaps.insert((self.shard, self.group.to_owned()), Instant::now()).is_some() {
            return Ok(());
        }
        let problem = format!(
            "retention has removed offsets {wanted} to {} of partition {}: attach again to continue at {first}",
            first.get() - 1,
            self.shard
        );
        Err(Condition::OutOfRange.because(problem))
    }

    async fn follow(&self, guard: &Guard, lease: &Lease, mut from: Offset) -> Result<(), Error> {
        let (hub, shard, hub_name) = (self.hub, self.shard, self.hub.config.hub_name());
        let mut end: Option<(Instant, Option<Mark>)> = None;
        // Retention may run between the attach and the first read. That is no gap for a consumer that has just begun.
        let mut has_begun = false;
        loop {
            lease.advance(from);
            let EventPage { events, next, first, is_full } = retrying(|| {
                hub.endpoint.read(shard, self.group, from, guard.page_bytes(), WAIT_MS)
            })
            .await?;
            if std::mem::replace(&mut has_begun, true) {
                self.check_gap(from, first)?;
            }
            from = next.max(from);
            if self.wants_metrics
                && is_full
                && end.is_none_or(|(read, _)| read.elapsed() >= METRICS_EVERY)
            {
                end = Some((Instant::now(), retrying(|| hub.endpoint.bounds(shard)).await?.1));
            }
            let last = events.last().map(|it| (it.stored.offset, it.stored.at));
            let last = last.max(end.and_then(|(_, last)| last)).filter(|_| self.wants_metrics);
            let mut payload = Vec::new();
            for event in events {
                payload.clear();
                let mut message = Writer::new(&mut payload);
                if let Some(last) = last {
                    event::write_metrics(&mut message, last, hub.cluster.now());
                }
                event::write(&mut message, &event, hub_name);
                if self.link.send(&payload).await.is_none() {
                    return Ok(());
                }
                lease.advance(event.stored.offset.next());
                hub.events.increment(1);
            }
            // Pages that the routes leave empty need no socket, and would keep this thread.
            consume_budget().await;
        }
    }
}

fn denied(denial: Denial) -> Error {
    match denial {
        Denial::Displaced(_) => Condition::Stolen.because(denial),
        Denial::TooManyReaders | Denial::TooManyGroups => Condition::ResourceLimit.because(denial),
    }
}

fn position(attach: &Attach) -> Result<Position, Error> {
    let Some(filter) = attach.filters().pairs().find_map(|(_, filter)| filter.text()) else {
        return Ok(Position::Earliest);
    };
    parse_filter(filter).ok_or_else(|| {
        let known = "amqp.annotation.x-opt-offset, x-opt-sequence-number or x-opt-enqueued-time";
        Condition::Argument
            .because(format!("the filter must compare {known} with a number, by > or >="))
    })
}

/// Reads a filter such as `amqp.annotation.x-opt-offset > '17'`.
fn parse_filter(filter: &str) -> Option<Position> {
    let (name, rest) = filter.trim().strip_prefix("amqp.annotation.")?.split_once('>')?;
    let value = rest.trim_start_matches('=').trim().trim_matches('\'');
    let is_time = match name.trim() {
        "x-opt-offset" | "x-opt-sequence-number" => false,
        "x-opt-enqueued-time" | "x-opt-enqueuedtimeutc" => true,
        _ => return None,
    };
    if value == "@latest" {
        return Some(Position::Latest);
    }
    let Ok(number) = u64::try_from(value.parse::<i64>().ok()?) else {
        return Some(Position::Earliest);
    };
    let first = number + u64::from(!rest.starts_with('='));
    Some(if is_time {
        Position::Time(LogTime::new(first))
    } else {
        Position::Offset(Offset::new(first))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_names_the_first_offset_or_time() {
        let cases = [
            ("x-opt-offset > '-1'", Some(Position::Earliest)),
            ("x-opt-offset > '@latest'", Some(Position::Latest)),
            ("x-opt-offset > '17'", Some(Position::Offset(Offset::new(18)))),
            ("x-opt-sequence-number >= 17", Some(Position::Offset(Offset::new(17)))),
            ("x-opt-enqueued-time>'1000'", Some(Position::Time(LogTime::new(1001)))),
            ("x-opt-offset < '17'", None),
            ("x-opt-offset > '1:2'", None),
            ("color > 1", None),
        ];
        for (filter, position) in cases {
            assert_eq!(parse_filter(&format!("amqp.annotation.{filter}")), position, "{filter}");
        }
    }
}
