//! The filters of a session: their checks and limits, the shards that they read, and which of them match a topic.

use std::sync::Arc;

use drover_cluster::wire::selection::Selection;
pub use drover_cluster::wire::subscription::plain_filter;
use drover_cluster::wire::subscription::{Options, SHARE, StreamPosition};
use drover_core::broker::topic::{
    InvalidTopic, TOPIC_BYTES_MAX, check_filter, has_wildcard, matches,
};
use drover_core::ids::{DeviceId, ShardCount, ShardId};
use drover_core::message::{Source, Sources};
use drover_types::Catalog;

use super::allowance::SEATS_MAX;
use super::item::{HUB, hub_device};
use super::matching;

const DEVICE_FILTERS_MAX: usize = 256;
/// Home Assistant has a few filters for each entity.
const BACK_END_FILTERS_MAX: usize = 20_000;
/// These cost something in every shard.
const WIDE_FILTERS_MAX: usize = 256;
const SHARED_FILTERS_MAX: usize = 64;
/// Up to this many filters, trying each is faster than a search.
const FEW: usize = 8;

/// The sources of the messages that were published under a topic.
const PUBLISHED: Sources = Sources::TELEMETRY.and(Sources::PUBLICATIONS);

/// Why a filter is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error(transparent)]
    Invalid(#[from] InvalidTopic),
    #[error("a shared subscription has the form $share/NAME/FILTER, without wildcards in the name")]
    InvalidShare,
    #[error("no grant covers this filter")]
    Denied,
    #[error("a session may have at most {limit} {kind}: unsubscribe from one")]
    TooMany { limit: usize, kind: &'static str },
    #[error(
        "a user may have at most {SEATS_MAX} shared subscriptions at a node, counted in each shard that they read"
    )]
    NoSeats,
}

impl Reason {
    /// The reason code of MQTT 5.
    pub fn code(self) -> u8 {
        match self {
            Self::Invalid(_) | Self::InvalidShare => 0x8F,
            Self::Denied => 0x87,
            Self::TooMany { .. } | Self::NoSeats => 0x97,
        }
    }
}

pub(super) fn check(text: &str) -> Result<(), Reason> {
    let name = text.strip_prefix(SHARE).map(|rest| rest.split_once('/').unwrap_or_default().0);
    if name.is_some_and(|name| name.is_empty() || has_wildcard(name)) {
        return Err(Reason::InvalidShare);
    }
    if text.len() > TOPIC_BYTES_MAX {
        return Err(InvalidTopic::TooLong.into());
    }
    Ok(check_filter(plain_filter(text))?)
}

/// Where the messages of a filter come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    /// From no stream: its topics are between a connection and the hub.
    Private,
    Feeds,
    /// From the dispatchers of a shared subscription.
    Dispatchers,
}

#[derive(Debug)]
pub(super) struct Filter {
    /// As the client wrote it.
    pub(super) text: Arc<str>,
    pub(super) options: Options,
    pub(super) route: Route,
    /// The key of all its topics. `None`: the filter is wide, or private.
    pub(super) key: Option<DeviceId>,
    /// Where it began in each of its shards, in their order.
    pub(super) starts: Box<[(ShardId, StreamPosition)]>,
}

impl Filter {
    /// `identity`: that of the session. For a device, a shared subscription is an ordinary one.
    pub(super) fn new(
        text: &str,
        mut options: Options,
        catalog: &Catalog,
        identity: &DeviceId,
    ) -> Self {
        let plain = plain_filter(text);
        let (is_private, key) = if let Some(rest) = plain.strip_prefix(HUB) {
            (false, rest.split('/').nth(1).and_then(hub_device))
        } else if catalog.is_private(plain) {
            (true, None)
        } else {
            (false, catalog.key_of_filter(plain))
        };
        let route = if is_private {
            Route::Private
        } else if text.starts_with(SHARE) && identity.is_client() {
            options.qos = options.qos.min(1);
            Route::Dispatchers
        } else {
            Route::Feeds
        };
        // Most keys of a device are its id, whose memory they can share.
        let key = key.map(|key| if key == *identity { identity.clone() } else { key });
        Self { text: text.into(), options, route, key, starts: Box::default() }
    }

    pub(super) fn plain(&self) -> &str {
        plain_filter(&self.text)
    }

    pub(super) fn is_hub(&self) -> bool {
        self.plain().starts_with(HUB)
    }

    /// Whether it asks for the node's statistics. A shared subscription gets none.
    pub(super) fn is_sys(&self) -> bool {
        self.text.starts_with("$SYS/")
    }

    fn is_wide(&self) -> bool {
        self.key.is_none() && self.route != Route::Private
    }

    /// The shards that its topics are at home in.
    pub(super) fn shards(&self, count: ShardCount) -> Vec<ShardId> {
        if self.is_wide() {
            return count.shards().collect();
        }
        self.key.iter().map(|key| ShardId::of(key, count)).collect()
    }

    /// `None`: it does not read this shard.
    pub(super) fn start(&self, shard: ShardId) -> Option<StreamPosition> {
        let found = self.starts.binary_search_by_key(&shard, |(shard, _)| *shard);
        found.ok().map(|index| self.starts[index].1)
    }

    /// Moves its start in a shard to this place, unless it began earlier.
    pub(super) fn begin(&mut self, shard: ShardId, place: StreamPosition) {
        if let Ok(index) = self.starts.binary_search_by_key(&shard, |(shard, _)| *shard) {
            self.starts[index].1 = self.starts[index].1.min(place);
        }
    }

    /// What a dispatcher selects for it.
    pub(super) fn selection(&self) -> Selection {
        let keys = self.key.iter().cloned().collect();
        if !self.is_hub() {
            return Selection { keys, sources: PUBLISHED, filter: Some(self.plain().to_owned()) };
        }
        let named = self.plain().rsplit('/').next().and_then(Source::from_name);
        Selection { keys, sources: named.map_or(Sources::ALL, Sources::of), filter: None }
    }
}

/// Sorted by their plain filters, then by their texts.
#[derive(Debug, Default)]
pub(super) struct Filters(Vec<Filter>);

impl Filters {
    pub(super) fn all(&self) -> &[Filter] {
        &self.0
    }

    /// Those that get their messages from the feeds.
    pub(super) fn fed(&self) -> impl Iterator<Item = &Filter> {
        self.0.iter().filter(|filter| filter.route == Route::Feeds)
    }

    /// Whether some messages wait for the session when it is slow or offline.
    pub(super) fn has_qos(&self) -> bool {
        self.fed().any(|filter| filter.options.qos > 0)
    }

    fn search(&self, text: &str) -> Result<usize, usize> {
        let wanted = (plain_filter(text), text);
        self.0.binary_search_by(|filter| (filter.plain(), &*filter.text).cmp(&wanted))
    }

    pub(super) fn get(&self, text: &str) -> Option<&Filter> {
        self.search(text).ok().map(|index| &self.0[index])
    }

    pub(super) fn get_mut(&mut self, text: &str) -> Option<&mut Filter> {
        self.search(text).ok().map(|index| &mut self.0[index])
    }

    /// Refuses a new filter beyond the limits.
    pub(super) fn check_room(&self, new: &Filter, is_device: bool) -> Result<(), Reason> {
        let count = |is_such: fn(&Filter) -> bool| {
            if is_such(new) { self.0.iter().filter(|filter| is_such(filter)).count() } else { 0 }
        };
        let all_max = if is_device { DEVICE_FILTERS_MAX } else { BACK_END_FILTERS_MAX };
        let limits = [
            (self.0.len(), all_max, "filters"),
            (count(Filter::is_wide), WIDE_FILTERS_MAX, "filters that read all shards"),
            (
                count(|it| it.route == Route::Dispatchers),
                SHARED_FILTERS_MAX,
                "shared subscriptions",
            ),
        ];
        let reached = limits.into_iter().find(|(count, limit, _)| count >= limit);
        reached.map_or(Ok(()), |(_, limit, kind)| Err(Reason::TooMany { limit, kind }))
    }

    /// Adds a filter that the session does not have.
    pub(super) fn insert(&mut self, filter: Filter) {
        if self.0.len() < FEW {
            self.0.reserve_exact(1);
        }
        let (Ok(index) | Err(index)) = self.search(&filter.text);
        self.0.insert(index, filter);
    }

    pub(super) fn remove(&mut self, text: &str) -> Option<Filter> {
        self.search(text).ok().map(|index| self.0.remove(index))
    }

    pub(super) fn each_match(&self, topic: &str, mut visit: impl FnMut(&Filter)) {
        if self.0.len() <= FEW {
            return self.0.iter().filter(|filter| matches(filter.plain(), topic)).for_each(visit);
        }
        let from = |text: &str| &self.0[self.0.partition_point(|filter| filter.plain() < text)..];
        matching::each(topic, &|text| from(text).first().map(Filter::plain), &mut |plain| {
            from(plain).iter().take_while(|filter| filter.plain() == plain).for_each(&mut visit);
        });
    }

    /// What the session reads of a shard when it catches up.
    pub(super) fn selection(&self, shard: ShardId) -> Selection {
        let here = || self.fed().filter(|filter| filter.start(shard).is_some());
        let keys: Option<Vec<_>> = here().map(|filter| filter.key.clone()).collect();
        let mut keys = keys.unwrap_or_default();
        keys.sort();
        keys.dedup();
        let sources = if here().any(Filter::is_hub) { Sources::ALL } else { PUBLISHED };
        Selection { keys, sources, filter: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(text: &str, identity: &DeviceId) -> Filter {
        Filter::new(text, Options { qos: 2, ..Options::default() }, &Catalog::built_in(), identity)
    }

    #[test]
    fn only_a_back_end_shares_a_subscription_and_gets_at_most_qos_1() {
        let (user, device) = (DeviceId::client("app", "1"), DeviceId::smallest());
        let shared =
            [&user, &device].map(|identity| filter("$share/g/$drover/devices/pump/#", identity));
        assert_eq!(shared[0].key.as_ref().map(DeviceId::as_str), Some("pump"));
        assert_eq!(
            shared.map(|it| (it.route, it.options.qos)),
            [(Route::Dispatchers, 1), (Route::Feeds, 2)]
        );
        for text in ["$share/g", "$share//a", "$share/+/a", "$share/g/", "$share/g/#/a"] {
            assert_eq!(check(text).map_err(Reason::code), Err(0x8F), "{text}");
        }
    }

    #[test]
    fn wide_filters_have_a_limit_of_their_own_and_all_that_match_are_found() {
        let (user, mut filters) = (DeviceId::client("app", "1"), Filters::default());
        for number in 0..WIDE_FILTERS_MAX {
            let new = filter(&format!("+/{number}"), &user);
            assert_eq!(filters.check_room(&new, false), Ok(()));
            filters.insert(new);
        }
        assert_eq!(filters.check_room(&filter("#", &user), false).map_err(Reason::code), Err(0x97));
        assert_eq!(filters.check_room(&filter("a/#", &user), false), Ok(()));
        for text in ["a/#", "$share/g/a/#", "a/8"] {
            filters.insert(filter(text, &user));
        }
        let mut found = Vec::new();
        filters.each_match("a/7", |filter| found.push(filter.text.to_string()));
        found.sort();
        assert_eq!(found, ["$share/g/a/#", "+/7", "a/#"]);
    }
}
