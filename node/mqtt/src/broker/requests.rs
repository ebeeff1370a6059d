//! Carries out the requests of a session in the cluster.

use std::sync::Arc;

use drover_cluster::Error;
use drover_cluster::admission::{Holder, METERED_BYTES};
use drover_cluster::features::broker::OpenRequests;
use drover_cluster::hub::session::Session as ClusterSession;
use drover_cluster::overload::back_off::patiently;
use drover_cluster::wire::publication::{Meaning, Publication};
use drover_core::broker::{NamedPart, TopicRecord};
use drover_core::change::Refusal;
use drover_edge::auth::broker::{Readings, Rights};
use drover_types::agent::{Agent, Marks, Verdict};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tracing::debug;

use super::fanout::{Options, Subscriber, hub_topics};
use super::session::Outcome;
use crate::context::ServerContext;
use crate::packets::{Reason, Subscription};

/// Decoded telemetry can be much larger than its packets. A batch is committed in parts with about this much of it.
const PART_BYTES: u64 = 512 * 1024;

/// A request that has ended.
pub(super) enum Done {
    Published(Result<Outcome, Error>),
    /// A change of subscriptions has the subscriber while it runs, so that no message overtakes its acknowledgement.
    Changed(Box<Subscriber>, Vec<String>, Change, Result<Outcome, Error>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Subscribe,
    Unsubscribe,
}

pub(super) async fn subscribe(mut subscriber: Box<Subscriber>, wanted: Vec<Subscription>) -> Done {
    let filters = wanted.iter().map(|it| it.filter.clone()).collect();
    let wanted = wanted.into_iter().map(|subscription| {
        let Subscription { filter, qos, no_local, retain_as_published, retain_handling, id } =
            subscription;
        (filter, Options { qos, no_local, retain_as_published, retain_handling, id })
    });
    let outcome = subscriber.subscribe(wanted.collect()).await.map(|results| {
        let reasons = results.into_iter().map(|result| match result {
            Ok(qos) => Reason::new(qos, ""),
            Err(refusal) => Reason::with_text(refusal.code(), &refusal),
        });
        reasons.collect()
    });
    Done::Changed(subscriber, filters, Change::Subscribe, outcome)
}

pub(super) async fn unsubscribe(mut subscriber: Box<Subscriber>, filters: Vec<String>) -> Done {
    let reason = |existed| if existed { Reason::SUCCESS } else { Reason::NO_SUBSCRIPTION };
    let existed = subscriber.unsubscribe(&filters).await;
    let outcome = existed.map(|existed| existed.into_iter().map(reason).collect());
    Done::Changed(subscriber, filters, Change::Unsubscribe, outcome)
}

pub(super) fn publish_of_device(
    agent: &Agent,
    rights: Rights,
    publications: Vec<Publication>,
    marks: Marks,
) -> BoxFuture<'static, Done> {
    let topics: Vec<String> = publications.iter().map(|it| it.topic.clone()).collect();
    let verdicts = agent.publish(publications, marks);
    let reason = move |(verdict, topic): (Verdict, String)| match verdict {
        Verdict::Accepted => Reason::SUCCESS,
        Verdict::Denied => {
            rights.note_denied(&topic);
            Reason::PUBLISH_DENIED
        }
        Verdict::OverQuota => Reason::OVER_QUOTA,
        Verdict::TooLarge => Reason::IN_PARTS,
    };
    Box::pin(async move {
        Done::Published(verdicts.await.map(|all| all.into_iter().zip(topics).map(reason).collect()))
    })
}

/// What one message of a back end stores. It is committed with the message's mark, so QoS 2 repeats none of it.
struct Prepared {
    posts: Vec<TopicRecord>,
    named: Option<NamedPart>,
}

/// Publishes for a back end.
pub(super) struct BackEnd {
    pub(super) shared: Arc<ServerContext>,
    pub(super) session: Arc<ClusterSession>,
    pub(super) rights: Rights,
    pub(super) open: Arc<OpenRequests>,
}

impl BackEnd {
    pub(super) async fn publish(self, publications: Vec<Publication>, marks: Marks) -> Done {
        let (cluster, id) = (&self.shared.cluster, self.session.device());
        let (holder, limits) = (Holder::device(id), cluster.back_ends());
        let bytes: usize = publications.iter().map(|it| it.topic.len() + it.payload.len()).sum();
        limits.pace(&holder, publications.len() + bytes / METERED_BYTES).await;
        // Otherwise the sessions of one user could fill the queues that devices need.
        let _room = cluster.excusing(id, limits.bodies.take(&holder, bytes).map(Ok).boxed()).await;
        Done::Published(match &publications[..] {
            [only] if hub_topics::is_hub_topic(&only.topic) => self.ask_hub(only, &marks).await,
            all => cluster.excusing(id, self.post(all, &marks).boxed()).await,
        })
    }

    async fn post(&self, publications: &[Publication], marks: &Marks) -> Result<Outcome, Error> {
        let (catalog, authenticator) = (self.rights.catalog(), &self.shared.authenticator);
        let mut reasons = Vec::with_capacity(publications.len());
        for publication in publications {
            let is_denied = !self.rights.may_publish(&publication.topic);
            reasons.push(if is_denied { Reason::PUBLISH_DENIED } else { Reason::SUCCESS });
        }
        let mut readings = Readings::among(&self.rights, &catalog, publications, |place| {
            !reasons[place].is_failure()
        });
        if let Some(readings) = &mut readings {
            Box::pin(authenticator.find_named(&self.rights, readings)).await?;
        }
        let (mut part, mut first, mut bytes) = (Vec::with_capacity(publications.len()), 0, 0);
        for (place, publication) in publications.iter().enumerate() {
            if bytes >= PART_BYTES {
                Box::pin(self.store(&part, marks, first, &mut reasons[first..place])).await?;
                part.clear();
                (first, bytes) = (place, 0);
            }
            let meaning = Meaning { is_denied: reasons[place].is_failure(), ..Meaning::default() };
            let mut posts = catalog.posts(self.rights.sender(), false, publication, &meaning);
            let mut named = None;
            if let Some(readings) = &readings {
                let read = authenticator.read_named(&catalog, readings, place, publication);
                match Box::pin(read).await {
                    Err(error @ Error::Invalid { .. }) => {
                        reasons[place] = self.too_large(&error);
                        posts.clear();
                    }
                    read => named = read?,
                }
            }
            bytes += named.as_ref().map_or(0, NamedPart::bytes);
            part.push(Prepared { posts, named });
        }
        self.store(&part, marks, first, &mut reasons[first..]).await?;
        Ok(reasons)
    }

    /// Commits a part of a batch like [`Self::commit`]. The messages that are too large or beyond the quota are left out, and get that reason.
    async fn store(
        &self,
        part: &[Prepared],
        marks: &Marks,
        first: usize,
        reasons: &mut [Reason],
    ) -> Result<(), Error> {
        match self.commit(part, marks, first, reasons).await {
            Err(Error::Refused(Refusal::RetainedQuota { .. })) => {}
            Err(Error::Invalid { .. }) if part.iter().any(|it| it.named.is_some()) => {}
            done => return done,
        }
        // Only some of the messages may be beyond the quota or have invalid telemetry. Marks are removed even if all are refused.
        self.commit(&[], marks, first, &[]).await?;
        for (index, one) in part.chunks(1).enumerate() {
            let committed = self.commit(one, marks, first + index, &reasons[index..=index]).await;
            match committed {
                Err(Error::Refused(Refusal::RetainedQuota { .. })) => {
                    reasons[index] = Reason::OVER_QUOTA;
                }
                Err(error @ Error::Invalid { .. }) => reasons[index] = self.too_large(&error),
                done => done?,
            }
        }
        Ok(())
    }

    fn too_large(&self, error: &Error) -> Reason {
        self.rights.note_problem(&format!("a message was refused: {error}"));
        Reason::IN_PARTS
    }

    async fn ask_hub(&self, publication: &Publication, marks: &Marks) -> Result<Outcome, Error> {
        let Self { shared, session, rights, open } = self;
        let attempt = match marks.added.get(&0) {
            Some(mark) => {
                Some(patiently(|| open.begin(session, mark, publication), || true).await?)
            }
            None => None,
        };
        let attempt = attempt.as_ref();
        let asking = || hub_topics::publish(&shared.feeds, session, rights, publication, attempt);
        let reason = match patiently(asking, || true).await {
            Ok(true) => Reason::SUCCESS,
            Ok(false) => Reason::PUBLISH_DENIED,
            // The refusal is about the device that the topic names, and not about this session.
            Err(error @ (Error::Refused(_) | Error::Invalid { .. })) => {
                Reason::with_text(0x83, &error)
            }
            Err(error) => return Err(error),
        };
        if let Some(attempt) = attempt {
            let mut entries = marks.entries(0..1, |_| !reason.is_failure());
            entries.push(open.finish(attempt));
            patiently(|| session.publish(Vec::new(), Vec::new(), entries.clone()), || true).await?;
        }
        Ok(vec![reason])
    }

    /// Commits the part of a batch that begins at the place `first`. It has a reason for each of its messages.
    async fn commit(
        &self,
        part: &[Prepared],
        marks: &Marks,
        first: usize,
        reasons: &[Reason],
    ) -> Result<(), Error> {
        let entries =
            marks.entries(first..first + reasons.len(), |index| !reasons[index].is_failure());
        if part.is_empty() && entries.is_empty() {
            return Ok(());
        }
        let publish = || {
            let posts = part.iter().flat_map(|it| &it.posts).cloned().collect();
            let named = part.iter().filter_map(|it| it.named.clone()).collect();
            self.session.publish_with_named(posts, entries.clone(), named)
        };
        patiently(publish, || true).await
    }
}

/// Commits the end of a connection.
pub(super) async fn end(session: &ClusterSession, publishes_will: bool, expiry_s: Option<u32>) {
    if let Err(error) = session.end(publishes_will, expiry_s).await {
        debug!(%error, "a session was not closed in order: the next connection replaces it");
    }
}
