//! Reads of a shard. Each is a type that implements [`Read`], in the file of its noun, and has one row in the list below.
//!
//! A read runs at the shard's leader. Another node forwards it by its number, and the leader never forwards it again.

pub(crate) mod alarms;
pub(crate) mod audit;
pub(crate) mod broker;
pub(crate) mod campaigns;
pub(crate) mod consumers;
pub(crate) mod devices;
pub(crate) mod history;
mod jobs;
pub(crate) mod leases;
pub(crate) mod mailboxes;
pub(crate) mod positions;
pub(crate) mod readings;
pub(crate) mod registrations;
pub(crate) mod scopes;
pub(crate) mod streams;
pub(crate) mod subscriptions;
pub(crate) mod summaries;
pub(crate) mod trays;
mod view;

pub(crate) use view::{Page, Read};

use bytes::Bytes;
use drover_core::ids::{DeviceId, ShardId};
use tokio::time::Instant;

use crate::error::Error;
use crate::shard::shared::Shared;
use crate::wire::record;
use crate::wire::request::{Failure, Request, Response, decode_request};
use view::ShardView;

/// A read that has a row in the list.
pub(crate) trait Listed: Read {
    const NUMBER: u32;

    /// The one identity that the read is about. Without it, a scoped handle refuses the read.
    fn subject(&self) -> Option<&DeviceId> {
        None
    }
}

macro_rules! reads {
    ($($number:literal => $read:ty $([$subject:tt])?,)+) => {
        $(impl Listed for $read {
            const NUMBER: u32 = $number;

            $(fn subject(&self) -> Option<&DeviceId> {
                Some(&self.$subject)
            })?
        })+

        /// Serves a read of a peer, and returns the encoded response.
        pub(crate) async fn serve_peer(shared: &Shared, shard: ShardId, number: u32, read: Bytes) -> Bytes {
            match number {
                $($number => Box::pin(serve_encoded::<$read>(shared, shard, read)).await,)+
                _ => record::encode(&Err::<(), _>(Failure::of_newer_build("the read is unknown"))),
            }
        }
    };
}

// Nodes of different builds exchange these numbers: never change or reuse one. The field in brackets is the subject.
reads! {
    0 => devices::GetDevice [0],
    1 => devices::GetCredentials [0],
    2 => devices::ListDevices,
    3 => devices::ListModules [0],
    4 => devices::GetTwin [0],
    5 => devices::QueryDevices,
    6 => registrations::GetRegistration,
    7 => registrations::ListRegistrations,
    8 => streams::ReadStream,
    9 => streams::GetStreamState,
    10 => streams::OffsetAt,
    11 => streams::ReadHistory [device],
    12 => readings::NewestReadings [0],
    13 => readings::ReadSeries [device],
    14 => mailboxes::ListCommands [device],
    15 => mailboxes::ReadFeedback,
    16 => consumers::GetConsumer,
    17 => consumers::ListDeadLetters,
    18 => alarms::GetAlarms [0],
    19 => alarms::ListAlarms,
    20 => drover_core::job::Read,
    21 => campaigns::ListCandidates,
    22 => leases::HoldLease,
    23 => leases::ReleaseLease,
    24 => readings::MeasuredOffsets,
    25 => readings::ReadMeasured [device],
    26 => positions::ListPositions,
    30 => summaries::ReadSummary,
    35 => history::FindStored,
    36 => history::ListRemembered,
    37 => history::PlanErasure,
    38 => history::GetDeviceType [0],
    39 => history::GetFormer,
    50 => subscriptions::ReadSelection,
    51 => crate::wire::selection::Deal,
    70 => broker::ReadRetained,
    71 => broker::CheckQuota,
    72 => broker::AwaitParcel,
    73 => broker::ReadEntries,
    74 => broker::ListClients,
    75 => broker::ListChildren,
    76 => broker::GetHint,
    95 => trays::HandOver,
    80 => audit::ReadAudit,
    81 => audit::ListVersions,
    90 => scopes::Covered,
}

/// Sends a read to the shard's leader, which may be this node, and retries until `deadline`.
pub(crate) async fn route<R: Listed>(
    shared: &Shared,
    shard: ShardId,
    read: &R,
    deadline: Instant,
) -> Result<R::Answer, Error> {
    let request = Request::Read { number: R::NUMBER, read: record::encode(read) };
    let here = || serve(shared, shard, read, deadline);
    shared.router.ask(shard, &request, deadline, here).await
}

async fn serve<R: Read>(
    shared: &Shared,
    shard: ShardId,
    read: &R,
    deadline: Instant,
) -> Response<R::Answer> {
    read.serve(&ShardView::at_leader(shared, shard, deadline)?).await
}

async fn serve_encoded<R: Read>(shared: &Shared, shard: ShardId, read: Bytes) -> Bytes {
    let deadline = Instant::now() + shared.config.limits.deadline;
    let response = match decode_request::<R>(read) {
        Ok(read) => serve(shared, shard, &read, deadline).await,
        Err(failure) => Err(failure),
    };
    record::encode(&response)
}
