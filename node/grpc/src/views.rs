//! The gRPC service `drover.admin.v1.Views`: what a user interface needs beyond single calls.
//!
//! [`Follow`] joins the live feeds that other services have, each in a stream of its own, to one stream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::hub::queries::LiveQuery;
use drover_core::message::{Live, Source, Sources};
use drover_core::query::AssetUse;
use drover_edge::service::stream_guard::Guard;
use drover_edge::service::volume::Buckets;
use drover_proto::admin::views_server::Views;
use drover_proto::admin::{
    ClusterStatus, CountMessagesRequest, CountMessagesResponse, Definition, FollowRequest,
    FollowResponse, TailRequest, WatchAlarmsResponse, WatchQueryResponse,
};
use futures::stream::{BoxStream, SelectAll};
use futures::{StreamExt as _, stream};
use prost::Message as _;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Response, Status};

use super::auth::caller;
use super::convert::{self, devices, required_time};
use super::definitions::definition;
use super::devices::WATCHED;
use super::sent_readings::Collector;
use super::service::{Reply, Responses, Service};
use super::status::{self, Invalid};
use crate::bus::{Filter, Senders, Subscription};

/// The pause between two responses: people see no difference below it.
const PAUSE: Duration = Duration::from_millis(100);
const FILTERS_MAX: usize = 64;
const MESSAGES_MAX: usize = 200;
/// With it, a response stays below the 4 MB that clients accept by default.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Alarms, matches and campaigns of one response. Further ones wait for the next.
const CHANGE_BYTES_MAX: usize = 256 << 10;
const SENDERS_MAX: usize = 5_000;
const EVENTS_MAX: usize = 5_000;
const BUCKETS_MAX: usize = 400;

#[tonic::async_trait]
impl Views for Service {
    type FollowStream = Responses<FollowResponse>;

    async fn follow(&self, request: Request<FollowRequest>) -> Reply<Self::FollowStream> {
        let guard = self.readers.guard(caller(&request))?;
        if request.get_ref().cluster || request.get_ref().campaigns {
            self.cluster.check_unscoped().map_err(status::of)?;
        }
        let follow = self.open_view(request.into_inner()).await.map_err(status::of)?;
        let responses = stream::try_unfold((follow, guard), |(mut follow, guard)| async move {
            let response = guard.unless_stopped(follow.next(&guard)).await?;
            Ok(response.map(|response| (response, (follow, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn count_messages(
        &self,
        request: Request<CountMessagesRequest>,
    ) -> Reply<CountMessagesResponse> {
        let buckets = buckets(request.get_ref()).map_err(status::of)?;
        let counts = self.volume.counts(buckets).await.map_err(status::of)?;
        let start = convert::timestamp(drover_core::ids::LogTime::new(buckets.start_ms));
        Ok(Response::new(CountMessagesResponse { start: Some(start), counts }))
    }
}

fn buckets(request: &CountMessagesRequest) -> Result<Buckets, Invalid> {
    let times = required_time("from", request.from)?..required_time("until", request.until)?;
    let every = request.every.and_then(convert::duration).unwrap_or_default();
    if !(Duration::from_secs(1)..=Duration::from_hours(366 * 24)).contains(&every) {
        return Err(Invalid::new("every", "give the length of a bucket: 1 s to a year"));
    }
    let buckets = Buckets::covering(times, every.as_millis() as u64);
    if buckets.count > BUCKETS_MAX {
        let problem =
            format!("this makes {} buckets: at most {BUCKETS_MAX} are allowed", buckets.count);
        return Err(Invalid::new("every", problem));
    }
    Ok(buckets)
}

/// Something new from one of the feeds.
enum News {
    Messages(drover_proto::admin::TailResponse),
    Readings(drover_proto::admin::TailResponse),
    Senders(drover_proto::admin::TailResponse),
    Live(Live),
    Cluster(Arc<ClusterStatus>),
    Alarms(WatchAlarmsResponse),
    Match(WatchQueryResponse),
    QueryProblem(String),
    Campaign(Definition),
}

/// What one view follows.
struct Follow {
    news: SelectAll<BoxStream<'static, News>>,
    /// The devices whose events are wanted.
    wanted: Option<Senders>,
    shown: Option<Arc<ClusterStatus>>,
    /// When the last response was made; `None` before the first one.
    answered: Option<Instant>,
    /// The size of the alarms, matches and campaigns in the next response.
    change_bytes: usize,
    /// The readings of the next response.
    readings: Collector,
}

impl Service {
    async fn open_view(&self, request: FollowRequest) -> Result<Follow, Invalid> {
        let FollowRequest {
            messages,
            senders,
            devices,
            cluster,
            alarms,
            query,
            campaigns,
            readings,
        } = request;
        for (field, filters) in [("messages", &messages), ("readings", &readings)] {
            if filters.len() > FILTERS_MAX {
                return Err(Invalid::new(field, format!("give at most {FILTERS_MAX} filters")));
            }
        }
        let mut news = SelectAll::new();
        for filter in messages {
            let subscription = self.bus.subscribe(Filter::try_from(filter)?).await;
            news.push(feed(subscription).map(News::Messages).boxed());
        }
        for filter in readings {
            let subscription = self.bus.subscribe(Filter::try_from(filter)?).await;
            news.push(feed(subscription).map(News::Readings).boxed());
        }
        if senders {
            let subscription = self.bus.subscribe(Filter::try_from(TailRequest::default())?).await;
            news.push(feed(subscription).map(News::Senders).boxed());
        }
        let wanted = devices.map(|devices| Senders::parse(&devices.device_id, &devices.module_id));
        let wanted = wanted.transpose()?;
        if wanted.is_some() {
            let more = Sources::of(Source::Commands).and(Sources::of(Source::Firmware));
            let live = self.cluster.live(WATCHED.and(more)).await;
            news.push(live.map(News::Live).boxed());
        }
        if cluster {
            news.push(self.latest.clone().follow().map(News::Cluster).boxed());
        }
        if alarms {
            let live = self.cluster.live(Sources::of(Source::Alarms)).await;
            let changes = live.flat_map(|live| stream::iter(super::alarms::response(live)));
            news.push(changes.map(News::Alarms).boxed());
        }
        if !query.is_empty() {
            let with_assets = self.cluster.with_assets(AssetUse::IfFiltered);
            news.push(matches(with_assets.watch_query(&query).await));
        }
        if campaigns {
            let changes = self.cluster.campaign_changes().map(|changed| definition(&changed));
            news.push(changes.map(News::Campaign).boxed());
        }
        // A view that follows nothing still learns that the node is there.
        news.push(stream::pending().boxed());
        let readings = Collector::default();
        Ok(Follow { news, wanted, shown: None, answered: None, change_bytes: 0, readings })
    }
}

/// The changes of a live query, up to its first error.
fn matches(query: Result<LiveQuery, Error>) -> BoxStream<'static, News> {
    let changes = stream::try_unfold(query, |query| async move {
        let mut query = query?;
        Ok::<_, Error>(query.next().await?.map(|change| (change, Ok(query))))
    });
    let news = changes.map(|change| match change {
        Ok(change) => News::Match(super::queries::response(change)),
        Err(error) => News::QueryProblem(error.to_string()),
    });
    news.boxed()
}

fn feed(
    subscription: Subscription,
) -> impl futures::Stream<Item = drover_proto::admin::TailResponse> + Send {
    stream::unfold(subscription, |mut live| async move { Some((live.next().await?, live)) })
}

impl Follow {
    /// Waits for news, then collects more for the rest of the pause. Without news, the response is empty after a while.
    async fn next(&mut self, guard: &Guard) -> Result<Option<FollowResponse>, Status> {
        let mut response = FollowResponse::default();
        if let Some(answered) = self.answered {
            match guard.next(self.news.next()).await? {
                Some(Some(news)) => self.add(&mut response, news),
                Some(None) => return Ok(None),
                None => {}
            }
            while self.change_bytes < CHANGE_BYTES_MAX
                && let Ok(Some(news)) = timeout_at(answered + PAUSE, self.news.next()).await
            {
                self.add(&mut response, news);
            }
            sleep_until(answered + PAUSE).await;
        }
        self.answered = Some(Instant::now());
        self.change_bytes = 0;
        response.readings = std::mem::take(&mut self.readings).into_vec();
        limit(&mut response);
        Ok(Some(response))
    }

    fn add(&mut self, response: &mut FollowResponse, news: News) {
        match news {
            News::Messages(mut tail) => {
                response.missed += tail.missed;
                response.messages.append(&mut tail.messages);
            }
            News::Readings(tail) => {
                response.missed += tail.missed;
                for message in tail.messages {
                    response.missed += u64::from(!self.readings.add(message));
                }
            }
            News::Senders(tail) => {
                let new = tail.messages.into_iter().map(|message| message.device_id);
                response.senders.extend(new);
            }
            News::Live(Live::Event(event)) => {
                let event = devices::event(event);
                let is_wanted =
                    |wanted: &Senders| wanted.include(&event.device_id, &event.module_id);
                if self.wanted.as_ref().is_some_and(is_wanted) {
                    response.events.push(event);
                }
            }
            News::Live(Live::Missed(missed)) => response.missed += missed,
            News::Live(Live::Messages(_)) => {}
            News::Alarms(mut new) => {
                self.change_bytes += new.encoded_len();
                let alarms = response.alarms.get_or_insert_default();
                alarms.missed += new.missed;
                alarms.changes.append(&mut new.changes);
            }
            News::Match(change) => {
                self.change_bytes += change.encoded_len();
                response.matches.push(change);
            }
            News::Campaign(campaign) => {
                self.change_bytes += campaign.encoded_len();
                response.campaigns.retain(|older| older.name != campaign.name);
                response.campaigns.push(campaign);
            }
            News::QueryProblem(problem) => response.query_problem = problem,
            News::Cluster(status) => {
                if self.shown.as_ref() != Some(&status) {
                    response.cluster = Some((*status).clone());
                    self.shown = Some(status);
                }
            }
        }
    }
}

/// Leaves out the oldest messages and events that do not fit.
fn limit(response: &mut FollowResponse) {
    let senders: BTreeSet<String> = response.senders.drain(..).collect();
    response.senders = senders.into_iter().take(SENDERS_MAX).collect();
    let mut bytes = 0;
    let fitting = response.messages.iter().rev().take(MESSAGES_MAX).take_while(|message| {
        bytes += message.encoded_len();
        bytes <= MESSAGE_BYTES_MAX
    });
    let left_out = response.messages.len() - fitting.count();
    response.messages.drain(..left_out);
    let early = response.events.len().saturating_sub(EVENTS_MAX);
    response.events.drain(..early);
    response.missed += (left_out + early) as u64;
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::Message;

    use super::*;

    fn message(offset: u64, bytes: usize) -> Message {
        Message { offset, body: vec![0; bytes], ..Message::default() }
    }

    #[test]
    fn the_newest_messages_are_kept_and_the_others_counted() {
        let messages = (0..500).map(|offset| message(offset, 10)).collect();
        let mut response = FollowResponse { messages, ..FollowResponse::default() };
        limit(&mut response);
        assert_eq!((response.messages.len(), response.messages[0].offset), (MESSAGES_MAX, 300));
        assert_eq!(response.missed, 300);
    }

    #[test]
    fn large_messages_do_not_exceed_what_a_client_accepts() {
        let messages = (0..20).map(|offset| message(offset, 256 * 1024)).collect();
        let mut response = FollowResponse { messages, ..FollowResponse::default() };
        limit(&mut response);
        assert!(response.encoded_len() < 3 << 20, "{} bytes", response.encoded_len());
        assert_eq!(response.messages.len() as u64 + response.missed, 20);
    }

    #[test]
    fn a_device_that_sends_much_is_named_once() {
        let senders = ["pump", "fan", "pump"].map(str::to_owned).into();
        let mut response = FollowResponse { senders, ..FollowResponse::default() };
        limit(&mut response);
        assert_eq!(response.senders, ["fan", "pump"]);
    }
}
