//! Stores one message of a typed device without a session, as over HTTPS.
//!
//! Nothing can be sent back, so replies and requests are only stored. Children are created, but do not count as connected.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use drover_cluster::admission::{Holder, Pool, PoolPermit};
use drover_cluster::features::broker::Writes;
use drover_cluster::wire::publication::{Publication, isolate};
use drover_cluster::{Cluster, Error};
use drover_core::access::AuthenticatedDevice;
use drover_core::change::{Refusal, Sender};
use drover_core::device::Status;
use drover_core::ids::DeviceId;

use super::claims;
use super::hub::{in_time, together};
use super::roster::{self, Refused, Roster};
use super::uplink::{Reader, Tags, Uplink, Verdict, footprint};
use crate::catalog::Catalog;
use crate::catalogs::Catalogs;
use crate::device_type::Type;
use crate::dialects;
use crate::formats::Decoders;

/// How much more memory than its estimate a message may keep.
const EXCESS_BYTES_MAX: usize = 256 * 1024;

/// Success: the message and the shares of its children are durable. They are one change.
pub async fn ingest(
    cluster: &Cluster,
    catalogs: &Catalogs,
    decoders: &Decoders,
    authenticated: AuthenticatedDevice,
    device_type: &Arc<Type>,
    is_isolated: bool,
    publication: Publication,
) -> Result<Verdict, Error> {
    let (catalog, device) = (catalogs.current(cluster), &authenticated.device);
    let reader = Reader::new(&catalog, decoders, cluster.now());
    let (sender, one) = ((device, &**device_type), std::slice::from_ref(&publication));
    let claimed = claims::look_up(cluster, &catalog, sender, one).await?;
    let (uplink, _memory) = decode(cluster, reader, device, device_type, &publication).await?;
    if uplink.excess.is_some() {
        return Ok(Verdict::TooLarge);
    }
    let mut uplinks = [uplink];
    uplinks[0].claim(&claimed);
    let gateway = (device, Sender::Request(authenticated.credentials), &**device_type);
    let mut children = children(cluster, reader, gateway, &mut uplinks).await?;
    // Each round has fewer children.
    loop {
        let mut writes = Writes::default();
        uplinks[0].write(&catalog, &mut writes);
        if is_isolated {
            isolate(&mut writes.posts);
        }
        let refusing = cluster.publish(&authenticated, writes, &children).await?;
        if refusing.is_empty() {
            return Ok(uplinks[0].verdict());
        }
        children.retain(|(child, _)| !refusing.contains(&child.device));
        roster::mark_refusing(&mut uplinks, &refusing);
    }
}

/// What a device stores of a back end's message whose topic names it. The sender of `publication` is that device.
///
/// This copy is neither delivered nor retained. It creates no children, because the limit of the back end's user counts none.
/// A message that is [too large](Verdict::TooLarge) is invalid.
pub async fn read_named(
    cluster: &Cluster,
    catalog: &Catalog,
    decoders: &Decoders,
    device_type: &Arc<Type>,
    publication: &Publication,
) -> Result<Writes, Error> {
    let reader = Reader { is_named: true, ..Reader::new(catalog, decoders, cluster.now()) };
    let (mut uplink, _memory) =
        decode(cluster, reader, &publication.sender, device_type, publication).await?;
    if let Some(problem) = uplink.excess.take() {
        return Err(Error::Invalid { field: "payload".to_owned(), problem });
    }
    if uplink.children().next().is_some() {
        uplink.refuse("a device that a topic names has no children: give it its own login");
    }
    let mut writes = Writes::default();
    uplink.write(catalog, &mut writes);
    isolate(&mut writes.posts);
    Ok(writes)
}

/// Keep the lease as long as the uplink.
async fn decode(
    cluster: &Cluster,
    reader: Reader<'_>,
    device: &DeviceId,
    device_type: &Arc<Type>,
    publication: &Publication,
) -> Result<(Uplink, Option<PoolPermit>), Error> {
    let mut tags = Tags::default();
    if device_type.needs_variables() {
        tags = Tags::of(&cluster.twin(device).await?);
    }
    let mut bytes = footprint(device_type, std::slice::from_ref(publication));
    // A compressed or encoded payload shows its size only when it is decoded. Then it waits again, without its values.
    loop {
        let memory = cluster.lease_json(|| Holder::device(device), bytes).await?;
        let mut dialect = dialects::start(device_type, device);
        let uplink = in_time(
            cluster,
            reader.decoders,
            device,
            pin!(reader.read(device_type, &tags, &mut dialect, publication.clone())),
        )
        .await?;
        let actual = uplink.footprint();
        if actual <= bytes + EXCESS_BYTES_MAX {
            return Ok((uplink, memory));
        }
        bytes = actual.max(2 * bytes);
    }
}

/// Creates the children of the uplink and decodes their shares. Marks it if one is refused.
async fn children(
    cluster: &Cluster,
    reader: Reader<'_>,
    gateway: (&DeviceId, Sender, &Type),
    uplinks: &mut [Uplink; 1],
) -> Result<Vec<(AuthenticatedDevice, Writes)>, Error> {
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
            static TURNS: LazyLock<Pool> =
                LazyLock::new(|| Pool::new("admissions of children", usize::MAX).with_share(1));
            let turn = TURNS.take(&Holder::device(gateway.0), 1).await;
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
                in_time(
                    cluster,
                    reader.decoders,
                    &child,
                    pin!(reader.write(
                        (&child, &tags),
                        share,
                        &uplinks[0].publication,
                        &mut writes
                    )),
                )
                .await?;
            }
        }
        stored.extend(name);
        all.push((AuthenticatedDevice { device: child, credentials: found.etag }, writes));
    }
    roster::mark(uplinks, &refused, |name| stored.contains(name));
    // The writes have the patches now, which can be large.
    let of_children = uplinks[0].shares.iter_mut().filter(|share| share.child.is_some());
    for reported in of_children.filter_map(|share| share.reported.as_mut()) {
        reported.clear();
    }
    Ok(all)
}
