//! Direct methods at the leader of a shard: passes calls to the device's actor, and reports to waiting calls.

use std::time::Duration;

use drover_core::ids::ShardId;
use drover_core::method::MethodResponse;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::Error;
use crate::shard::inbox::{Invocation, ShardMsg};
use crate::shard::reply::{Caller, Waiting};
use crate::shard::serve::serving;
use crate::shard::shared::Shared;
use crate::wire::request::{Failure, Invoke, Reported, Request, Response};

/// Like [`Cluster::report_call`], for a node's own tasks.
pub(crate) async fn report(
    shared: &Shared,
    shard: ShardId,
    reported: Reported,
    deadline: Instant,
) -> Result<(), Error> {
    let here = async || report_here(shared, shard, reported.clone());
    let request = Request::ReportCall(Box::new(reported.clone()));
    shared.router.ask(shard, &request, deadline, here).await
}

/// Passes a call to the shard's actor. The answer comes through `caller`.
pub(crate) fn submit(
    shared: &Shared,
    shard: ShardId,
    invoke: Invoke,
    caller: Caller<MethodResponse>,
) {
    let entered = serving(shared, shard).and_then(|replica| {
        let what = || format!("the call queue of shard {shard}");
        let permit = replica.calls.admit(invoke.payload.len(), what)?;
        Ok((replica, permit))
    });
    let (replica, permit) = match entered {
        Ok(entered) => entered,
        Err(failure) => return caller.answer(Err(failure)),
    };
    let Invoke { device, name, payload, connect_ms, response_ms, generation } = invoke;
    let reply = Waiting::new(caller, Some(device.clone()), permit);
    let connect = Duration::from_millis(connect_ms.into());
    let response = Duration::from_millis(response_ms.into());
    let invocation = Invocation { name, payload, connect, response, generation, reply };
    // If the actor is gone, the message is dropped, and its reply tells the caller to try again.
    drop(replica.actor.send_message(ShardMsg::Invoke(device, invocation)));
}

pub(crate) async fn invoke_here(
    shared: &Shared,
    shard: ShardId,
    invoke: Invoke,
) -> Response<MethodResponse> {
    let (sender, answer) = oneshot::channel();
    submit(shared, shard, invoke, Caller::Here(sender));
    answer.await.unwrap_or(Err(Failure::Unknown))
}

/// Handles a report at the leader.
pub(crate) fn report_here(shared: &Shared, shard: ShardId, reported: Reported) -> Response<()> {
    let replica = serving(shared, shard)?;
    // If the actor is gone, so are its calls.
    drop(replica.actor.send_message(ShardMsg::CallReported(reported)));
    Ok(())
}
