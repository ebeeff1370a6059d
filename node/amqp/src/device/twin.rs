//! The twin: requests come in on one link. Their responses go out on another, with the patches of the desired properties.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::admission::Holder;
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_core::delivery::EndReason;
use drover_core::document::Object;
use drover_core::ids::Version;
use drover_core::json;
use drover_edge::azure_error;
use drover_edge::device::twin::{INVALID_TWIN, TwinStatus, render_patch, render_twin, twin_status};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::session::{Device, Outlet, ended, ending};
use crate::codec::message::{self, Message, Properties, section};
use crate::error::{Condition, Error};
use crate::link::{Link, MESSAGE_BYTES_MAX};
use crate::transport::{Incoming, Terms};

/// Requests that may wait. They are answered one at a time.
const WINDOW: u32 = 16;
/// How long a request waits for the link of its response.
const ATTACH_WAIT: Duration = Duration::from_secs(1);

const NOTIFICATIONS: &str = "/notifications/twin/properties/desired";

/// The patches of the desired properties that wait for the device's credit.
#[derive(Debug, Default)]
pub(super) struct Patches {
    state: Mutex<State>,
    arrived: Notify,
    attached: Notify,
}

#[derive(Debug, Default)]
struct State {
    is_wanted: bool,
    /// The cluster may repeat patches, or send them out of order.
    newest: u64,
    waiting: VecDeque<Vec<u8>>,
}

impl Patches {
    pub(super) fn are_wanted(&self) -> bool {
        self.state.lock().is_wanted
    }

    fn want(&self, is_wanted: bool) {
        let mut state = self.state.lock();
        state.is_wanted = is_wanted;
        state.waiting.retain(|_| is_wanted);
    }

    pub(super) fn push(&self, version: Version, patch: Object) -> Result<(), Error> {
        let mut state = self.state.lock();
        if !state.is_wanted || version.get() <= state.newest {
            return Ok(());
        }
        if state.waiting.len() >= DELIVERIES_MAX {
            return Err(ended(EndReason::Gap));
        }
        state.newest = version.get();
        state.waiting.push_back(message::encode(|message| {
            message.described(section::ANNOTATIONS).map(|map| {
                map.symbol("resource").string("/properties/desired");
                map.symbol("version").long(version.get().cast_signed());
            });
            // The SDK for C expects this section, though it has no correlation id.
            Properties::default().write(message);
            message.described(section::DATA).binary(&render_patch(patch, version));
        }));
        self.arrived.notify_waiters();
        Ok(())
    }

    async fn next(&self) -> Vec<u8> {
        loop {
            let arrived = self.arrived.notified();
            if let Some(patch) = self.state.lock().waiting.pop_front() {
                return patch;
            }
            arrived.await;
        }
    }
}

pub(super) async fn serve_patches(device: &Device, link: Arc<Link>) -> Result<(), Error> {
    device.accept(Outlet::Twin, &link).await?;
    device.patches.attached.notify_waiters();
    while let Some(patch) = link.while_attached(device.patches.next()).await {
        if link.send(&patch).await.is_none() {
            // Another link may have taken the place of this one.
            device.patches.state.lock().waiting.push_front(patch);
            device.patches.arrived.notify_waiters();
        }
    }
    if device.outlet(Outlet::Twin).is_none() {
        device.patches.want(false);
    }
    Box::pin(device.subscribe()).await
}

pub(super) async fn serve_requests(device: &Device, link: Arc<Link>) -> Result<(), Error> {
    link.accept(Terms::Receive { window: WINDOW, bytes_max: MESSAGE_BYTES_MAX });
    while let Some(requests) = link.receive().await {
        for Incoming { payload, receipt, .. } in requests {
            let reply = Box::pin(reply_link(device)).await;
            let read = Message::read(&payload).map_err(Error::from);
            match read.and_then(|request| Ok((request, reply?))) {
                Ok((request, reply)) => {
                    let response = Box::pin(answer(device, &request)).await?;
                    link.settle(receipt, None);
                    Box::pin(reply.respond(&response)).await;
                }
                Err(error) => link.settle(receipt, Some(&error)),
            }
        }
    }
    Ok(())
}

/// The SDK for C sends its first request right behind the attach of this link, so the request can get here first.
async fn reply_link(device: &Device) -> Result<Arc<Link>, Error> {
    let attached = device.patches.attached.notified();
    if device.outlet(Outlet::Twin).is_none() {
        timeout(ATTACH_WAIT, attached).await.ok();
    }
    let missing = || Condition::PreconditionFailed.because("attach a receiver to the twin first");
    device.outlet(Outlet::Twin).ok_or_else(missing)
}

/// What a request has returned: the new version of the reported properties, or a body.
type Done = (Option<Version>, Vec<u8>);

enum Failure {
    Invalid(String),
    Cluster(drover_cluster::Error),
    Fatal(Error),
}

/// Returns the encoded response.
async fn answer(device: &Device, request: &Message<'_>) -> Result<Vec<u8>, Error> {
    let failed = |TwinStatus { status, error_code }, text: &str| {
        let now = device.client.hub.cluster.now().get();
        let tracking_id = format!("{}-{}-{now:x}", device.id(), device.session.epoch());
        (status, (None, azure_error::body(error_code, text, &tracking_id, now)))
    };
    let (status, (version, body)) = match carry_out(device, request).await {
        Ok(done) => (200, done),
        Err(Failure::Invalid(problem)) => failed(INVALID_TWIN, &problem),
        Err(Failure::Cluster(error)) => {
            ending(&error).map_or(Ok(()), Err)?;
            failed(twin_status(&error), &error.to_string())
        }
        Err(Failure::Fatal(error)) => return Err(error),
    };
    Ok(message::encode(|response| {
        response.described(section::ANNOTATIONS).map(|map| {
            map.symbol("status").int(status.into());
            if let Some(version) = version {
                map.symbol("version").long(version.get().cast_signed());
            }
        });
        Properties::correlated(request.correlation_id).write(response);
        response.described(section::DATA).binary(&body);
    }))
}

async fn carry_out(device: &Device, request: &Message<'_>) -> Result<Done, Failure> {
    let field = |name| request.annotations.get(name).text().unwrap_or_default();
    match (field("operation"), field("resource").trim_end_matches('/')) {
        ("GET", _) => {
            Ok((None, render_twin(device.session.twin().await.map_err(Failure::Cluster)?)))
        }
        ("PATCH", "/properties/reported") => {
            let body = request.body().map_err(|problem| Failure::Invalid(problem.to_string()))?;
            let (cluster, bytes) = (&device.client.hub.cluster, json::footprint(&body));
            let lease = cluster.lease_json(|| Holder::device(device.id()), bytes).await;
            let _memory = lease.map_err(Failure::Cluster)?;
            let patch =
                json::parse_document(&body).map_err(|invalid| Failure::Invalid(invalid.problem))?;
            let expected = request.annotations.get("version").uint().map(Version::new);
            let version = device.session.patch_reported(expected, patch).await;
            Ok((Some(version.map_err(Failure::Cluster)?), Vec::new()))
        }
        (operation @ ("PUT" | "DELETE"), NOTIFICATIONS) => {
            device.patches.want(operation == "PUT");
            device.subscribe().await.map_err(Failure::Fatal)?;
            Ok((None, Vec::new()))
        }
        _ => Err(Failure::Invalid(format!(
            "annotate the operation GET, PATCH with the resource /properties/reported, or PUT or DELETE with {NOTIFICATIONS}"
        ))),
    }
}
