//! Apply returns an outcome for any change in any state.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::changes::{change, small, status, subscriptions};
use super::replica::Replica;
use crate::change::Outcome;
use crate::device::{Device, DeviceSpec, Presence};
use crate::feedback::FeedbackLog;
use crate::ids::{
    DeviceId, Etag, GenerationId, LogTime, Offset, SessionEpoch, TruncationCount, Version,
};
use crate::shard::{Lazy, Records, Stream};
use crate::stream::RulesProgress;
use crate::testing::{patch, spec};
use crate::time_regressions::TimeRegressions;
use crate::twin::Twin;

/// Any number, and those at the ends of the range.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![small(), any::<u64>(), Just(u64::MAX)]
}

fn any_stream() -> impl Strategy<Value = Stream> {
    let cursors = prop::collection::btree_map("[gh]", number().prop_map(Offset::new), 0..3);
    (prop::array::uniform8(number()), cursors).prop_map(
        |(
            [first, next, bytes, truncations, at, device_count, disabled_count, retired],
            cursors,
        )| Stream {
            first: Offset::new(first),
            next: Offset::new(next),
            bytes,
            truncations: TruncationCount::new(truncations),
            cursors,
            at: LogTime::new(at),
            actions: None,
            erased: None,
            sealed: crate::stream::SealState::default(),
            broker: None,
            restored: None,
            outages: None,
            holes: None,
            trimmed_at: None,
            indexed: None,
            assets: None,
            set_back_from: None,
            device_count,
            disabled_count,
            retired,
            feedback: FeedbackLog::default(),
            regressions: TimeRegressions::default(),
            rules: RulesProgress::default(),
        },
    )
}

/// Any records of a device. They are complete: a device never comes without its twin.
fn any_records() -> impl Strategy<Value = Records> {
    let numbers = prop::array::uniform6(number());
    let since = prop::option::of(number().prop_map(LogTime::new));
    let there = (numbers, status(), since, subscriptions(), patch(), patch()).prop_map(
        |([etag, epoch, twin_etag, version, desired, reported], status, since, subs, tags, own)| {
            let spec = DeviceSpec { status, ..spec() };
            let id: DeviceId = "a".parse().expect("a legal id");
            let mut device = Device::new(id, GenerationId::new(1), &spec, 0, LogTime::new(1));
            device.etag = Etag::new(etag);
            device.presence = Presence {
                epoch: SessionEpoch::new(epoch),
                connected_since: since,
                changed: since,
                active: since,
                node: None,
                subscriptions: subs,
                has_will: false,
                interrupted: None,
                boot: None,
                session: None,
                gateway: None,
                topics: None,
            };
            let mut twin = Twin::new(Etag::new(twin_etag), &tags, &own, LogTime::new(1))
                .expect("legal content");
            twin.version = Version::new(version);
            twin.desired.version = Version::new(desired);
            twin.reported.version = Version::new(reported);
            let (device, twin) = (Lazy::stored(Some(device)), Lazy::stored(Some(twin)));
            Records { device, twin, ..Records::default() }
        },
    );
    prop_oneof![1 => Just(Records::default()), 4 => there]
}

proptest! {
    #[test]
    fn apply_answers_whatever_it_is_given(
        records in any_records(), stream in any_stream(), change in change(), at in number(),
    ) {
        let id: DeviceId = "a".parse().expect("a legal id");
        let records = BTreeMap::from([(id, records)]);
        let mut replica = Replica { records, stream, ..Replica::default() };
        let _answered: Outcome = replica.change(&change, LogTime::new(at)).0.outcome;
    }
}
