//! Values of the audit log for the pins. Together they have every field and variant.

use drover_core::audit::{
    Actor, ActorKind, AuditPosition, Audited, Category, Former, Head, Pending, Protocol, Record,
    Version, VersionKey,
};
use drover_core::change::Change;
use drover_core::definitions::Kind;
use drover_core::documents::{members, text};
use drover_core::ids::{DeviceId, Etag, LogTime, ShardId};
use drover_core::meta::{MetaChange, MetaEntry};
use drover_core::operations::EndConnection;
use drover_core::shard_operations::{AppendAudit, TrimAudit};

const AT: LogTime = LogTime::new(9);

fn record(place: usize) -> Record {
    let kind = ActorKind::ALL[place % ActorKind::ALL.len()];
    let actor = Actor::new(kind, "ada", "10.0.0.7", Protocol::ALL[place % Protocol::ALL.len()]);
    Record::new(actor, Category::ALL[place], "rule.update", "hot")
}

fn former() -> Former {
    let (name, document) = ("hot".to_owned(), members([("when", text("a > 1"))]));
    Former { kind: Kind::Rule, name, written: LogTime::new(3), document, was_deleted: true }
}

fn pending(place: usize) -> Pending {
    let (index, former) = (Some(Etag::new(4)), Some(former().into()));
    Pending { time: AT, record: record(place), index, former }
}

pub(crate) fn changes() -> Vec<Change> {
    let version = VersionKey { kind: Kind::Rule, name: "hot".to_owned(), number: 2 };
    let ranges =
        vec![(Category::Alarm, AuditPosition::before(LogTime::new(1)), AuditPosition::before(AT))];
    let trim = TrimAudit { ranges, numbers: vec![1], versions: vec![version], of_users: None };
    vec![
        Change::AuditedDevice(DeviceId::smallest(), EndConnection.into(), record(0).into()),
        Change::AuditedStream(trim.into(), record(0).into()),
        Change::Stream(
            AppendAudit { records: (0..Category::ALL.len()).map(pending).collect() }.into(),
        ),
    ]
}

pub(crate) fn meta_entry() -> MetaEntry {
    let change = MetaChange::ForgetAudit { first: Etag::new(1), last: Etag::new(2) };
    let (replaces, former) = (Some(Etag::new(4)), Some(former().into()));
    MetaEntry {
        at: AT,
        change,
        audit: Some(Audited { record: record(0), replaces, former }.into()),
    }
}

pub(crate) fn stored() -> (Head, Version) {
    let mut head = Head::default();
    let ended = head.append(ShardId::FIRST, &pending(0)).expect("it is the first");
    (head, Version { ended, former: former() })
}
