//! Direct methods: calls go out on one link, and answers come back on another.

use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::CallId;
use drover_core::method::{Call, CallReport};
use drover_edge::device::methods::method_report;
use tokio::time::timeout;
use tracing::debug;

use super::session::{Device, Outlet};
use crate::codec::Value;
use crate::codec::message::{self, Id, Message, Properties, section};
use crate::error::{Condition, Error};
use crate::link::Link;
use crate::transport::Incoming;

/// The longest time that a call waits for the device's credit.
const CREDIT_WAIT: Duration = Duration::from_secs(5);

/// The middle of a call's id. It makes the id a legal UUID of version 4, which the SDK for Node needs.
const UUID_MIDDLE: [u8; 8] = [0, 0, 0x40, 0, 0x80, 0, 0, 0];

/// Sends a call at most once. Otherwise the caller learns that the device was not called.
pub(super) async fn call(device: &Device, call: Call) -> Result<(), Error> {
    let Some(left_ms) = call.left_ms(device.client.hub.cluster.now()) else { return Ok(()) };
    let request = message::encode(|message| {
        Properties { correlation_id: Some(Id::Uuid(uuid(call.id))), ..Properties::default() }
            .write(message);
        message
            .described(section::APPLICATION)
            .map(|it| _ = it.string("IoThub-methodname").string(call.name.as_str()));
        message.described(section::DATA).binary(&call.payload);
    });
    let sending = async { device.outlet(Outlet::Calls)?.send(&request).await };
    let wait = CREDIT_WAIT.min(Duration::from_millis(left_ms));
    // A call that is given back may be sent again, so one that has timed out is only dropped.
    let sent = timeout(wait, sending).await;
    if matches!(sent, Ok(None)) || (sent.is_err() && wait == CREDIT_WAIT) {
        report(device, call.id, CallReport::NotSent).await;
    }
    Ok(())
}

pub(super) async fn serve_answers(device: &Device, link: Arc<Link>) -> Result<(), Error> {
    link.accept_messages();
    while let Some(answers) = link.receive().await {
        for Incoming { payload, receipt, .. } in answers {
            match read_answer(&payload) {
                Ok((call, answer)) => {
                    Box::pin(report(device, call, answer)).await;
                    link.settle(receipt, None);
                }
                Err(error) => link.settle(receipt, Some(&error)),
            }
        }
    }
    Ok(())
}

async fn report(device: &Device, call: CallId, report: CallReport) {
    if let Err(error) = device.session.report_call(call, report).await {
        debug!(device = %device.id(), %error, "the caller of a method gets a timeout");
    }
}

fn read_answer(payload: &[u8]) -> Result<(CallId, CallReport), Error> {
    let answer = Message::read(payload)?;
    let unknown = || Condition::Argument.because("an answer needs the correlation-id of its call");
    let call = call_id(answer.correlation_id).ok_or_else(unknown)?;
    let status = answer.application.get("IoThub-status").to_text().and_then(|it| it.parse().ok());
    let report = status.zip(answer.body().ok()).map(|(status, body)| method_report(status, &body));
    Ok((call, report.unwrap_or(CallReport::BadResponse)))
}

fn uuid(call: CallId) -> [u8; 16] {
    let (number, mut uuid) = (call.get().to_be_bytes(), [0; 16]);
    uuid[..4].copy_from_slice(&number[..4]);
    uuid[4..12].copy_from_slice(&UUID_MIDDLE);
    uuid[12..].copy_from_slice(&number[4..]);
    uuid
}

/// The id comes back as a UUID or as its text.
fn call_id(id: Value<'_>) -> Option<CallId> {
    let uuid =
        id.uuid().or_else(|| hex::decode(id.text()?.replace('-', "")).ok()?.try_into().ok())?;
    let number = [&uuid[..4], &uuid[12..]].concat().try_into().ok()?;
    (uuid[4..12] == UUID_MIDDLE).then(|| CallId::new(u64::from_be_bytes(number)))
}
