//! Stores one message of a typed device without a session, as over HTTPS.
//!
//! Nothing can be sent back, so replies and requests are only stored. Children are created, but do not count as connected.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_cluster::wire::publication::Publication;
use drover_cluster::{Cluster, Error};
use drover_core::access::ProvenDevice;
use drover_core::change::{Refusal, Sender};
use drover_core::device::Status;
use drover_core::ids::DeviceId;

use super::hub::together;
use super::roster::{self, Refused, Roster};
use super::uplink::{Reader, Tags, Uplink, Verdict, Writes};
use crate::catalogs::Catalogs;
use crate::device_type::Type;
use crate::dialects;
use crate::formats::Decoders;

/// Success: the message and the shares of its children are durable. After an error some of them may be stored.
pub async fn ingest(
    cluster: &Cluster,
    catalogs: &Catalogs,
    decoders: &Decoders,
    proven: ProvenDevice,
    device_type: &Arc<Type>,
    publication: Publication,
) -> Result<Verdict, Error> {
    let (catalog, device) = (catalogs.current(cluster), &proven.device);
    let reader = Reader { catalog: &catalog, decoders, now: cluster.now() };
    let mut tags = Tags::default();
    if device_type.needs_variables() {
        tags = Tags::of(&cluster.twin(device).await?);
    }
    let mut dialect = dialects::start(device_type, device);
    let mut uplinks = [reader.read(device_type, &tags, &mut dialect, publication).await];
    let gateway = (device, Sender::Request(proven.credentials), &**device_type);
    let children = children(cluster, reader, gateway, &mut uplinks).await?;
    // The gateway comes first, because its entry checks its credential.
    let mut writes = Writes::default();
    uplinks[0].write(&catalog, &mut writes);
    commit(cluster, proven, writes).await?;
    let mut commits = Vec::new();
    for (child, writes) in children {
        commits.push(commit(cluster, child, writes));
    }
    together(commits).await.into_iter().collect::<Result<(), _>>().map(|()| uplinks[0].verdict())
}

/// Creates the children of the uplink and decodes their shares. Marks it if one is refused.
async fn children(
    cluster: &Cluster,
    reader: Reader<'_>,
    gateway: (&DeviceId, Sender, &Type),
    uplinks: &mut [Uplink; 1],
) -> Result<Vec<(ProvenDevice, Writes)>, Error> {
    let (wanted, mut refused) = (roster::wanted(uplinks, |_| false), Refused::new());
    let only = wanted.keys().next().filter(|_| wanted.len() == 1);
    // The usual webhook is about one known child, and needs no list of all.
    let only = only.and_then(|name| gateway.0.child(name).ok());
    let known = if let Some(child) = &only { cluster.credentials(child).await? } else { None };
    let admitted = match only.zip(known) {
        Some((child, found)) => vec![(child, Ok(Some(found)))],
        None if wanted.is_empty() => return Ok(Vec::new()),
        None => {
            // Requests at the same time would each see the whole room.
            static TURNS: [tokio::sync::Mutex<()>; 64] =
                [const { tokio::sync::Mutex::const_new(()) }; 64];
            let sum: usize = gateway.0.as_str().bytes().map(usize::from).sum();
            let turn = TURNS[sum % TURNS.len()].lock().await;
            let admitted = Roster::default().admit(cluster, gateway, &wanted, &mut refused).await?;
            drop(turn);
            let reads: Vec<_> = admitted.iter().map(|child| cluster.credentials(child)).collect();
            let found = together(reads).await;
            admitted.into_iter().zip(found).collect()
        }
    };
    let (mut all, mut stored) = (Vec::new(), BTreeSet::new());
    for (child, found) in admitted {
        let (name, found) = (child.child_name(), found?);
        let Some(found) = found.filter(|found| found.status == Status::Enabled) else {
            let reason = Refusal::DeviceDisabled { device: child }.to_string();
            refused.extend(name.map(|name| (name, reason)));
            continue;
        };
        let (mut tags, mut writes) = (Tags::default(), Writes::default());
        if uplinks[0].shares.iter().any(|share| share.child == name && share.needs_codec()) {
            tags = Tags::of(&cluster.twin(&child).await?);
        }
        for share in &uplinks[0].shares {
            if share.child == name {
                reader.write((&child, &tags), share, &uplinks[0].publication, &mut writes).await;
            }
        }
        stored.extend(name);
        all.push((ProvenDevice { device: child, credentials: found.etag }, writes));
    }
    roster::mark(uplinks, &refused, |name| stored.contains(name));
    Ok(all)
}

async fn commit(cluster: &Cluster, proven: ProvenDevice, writes: Writes) -> Result<(), Error> {
    if writes.posts.is_empty() && writes.reported.is_empty() {
        return Ok(());
    }
    cluster.publish(&proven, writes.posts, writes.reported).await.map(drop)
}
