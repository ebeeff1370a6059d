//! Requests and responses over a pair of links, as `$cbs`, `$management` and provisioning have them (AMQP Management 1.0, §3).

use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;

use crate::codec::Writer;
use crate::codec::message::{self, Message, Properties, section};
use crate::error::{Condition, Error};
use crate::link::Link;
use crate::transport::{Attach, Incoming, Terms};

/// Requests of one link that are answered at the same time. A gateway sends a token for each of its devices.
const WINDOW: u32 = 32;
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The links on which the client of one connection takes responses.
#[derive(Default)]
pub(crate) struct Replies(Mutex<Vec<Reply>>);

struct Reply {
    /// The address of the hub's end, and that of the client's.
    source: Box<str>,
    target: Box<str>,
    channel: u16,
    link: Arc<Link>,
}

impl Replies {
    /// Serves either link of a pair. `answer` returns the encoded response, or the error to reject the request with.
    pub(crate) async fn serve<F>(
        &self,
        link: Link,
        attach: Box<Attach>,
        answer: impl Fn(Vec<u8>) -> F,
    ) where
        F: Future<Output = Result<Vec<u8>, Error>>,
    {
        let (channel, is_receiver) = (attach.channel, attach.is_receiver());
        let (node, own): (Box<str>, Box<str>) =
            (attach.addresses().0.into(), attach.addresses().1.into());
        drop(attach);
        if is_receiver {
            let link = Arc::new(link);
            link.accept(Terms::Send);
            self.0.lock().push(Reply {
                source: node,
                target: own,
                channel,
                link: Arc::clone(&link),
            });
            link.detached().await;
            return self.0.lock().retain(|reply| reply.link.id != link.id);
        }
        link.accept(Terms::Receive { window: WINDOW, bytes_max: REQUEST_BYTES_MAX });
        let (link, node, answer) = (&link, &*node, &answer);
        while let Some(requests) = link.receive().await {
            let answers =
                requests.into_iter().map(|Incoming { payload, receipt, .. }| async move {
                    let answered = match self.link_for(&payload, node, channel) {
                        Ok(reply) => answer(payload).await.map(|response| (reply, response)),
                        Err(error) => Err(error),
                    };
                    // The AMQP library of Azure's C SDK wants the outcome before the response.
                    link.settle(receipt, answered.as_ref().err());
                    if let Ok((reply, response)) = answered {
                        reply.respond(&response).await;
                    }
                });
            Box::pin(join_all(answers)).await;
        }
    }

    /// Prefers the link that the request names, then one of the same session.
    fn link_for(&self, request: &[u8], node: &str, channel: u16) -> Result<Arc<Link>, Error> {
        let reply_to = Message::read(request)?.reply_to.text();
        let replies = self.0.lock();
        let of_node =
            replies.iter().filter(|reply| *reply.source == *node && !reply.link.is_detached());
        let best = of_node.max_by_key(|it| (Some(&*it.target) == reply_to, it.channel == channel));
        let missing =
            || Condition::PreconditionFailed.because(format!("attach a receiver to {node} first"));
        best.map(|reply| Arc::clone(&reply.link)).ok_or_else(missing)
    }
}

/// The response of `$cbs` or `$management`, with a status as in HTTP. `body` is the value of a success.
pub(crate) fn status(
    request: &Message<'_>,
    result: Result<impl FnOnce(&mut Writer<'_>), Error>,
) -> Vec<u8> {
    message::encode(|response| {
        Properties::correlated(request.request_id()).write(response);
        response.described(section::APPLICATION).map(|map| match &result {
            Ok(_) => {
                _ = map.string("status-code").int(200).string("status-description").string("OK");
            }
            Err(error) => {
                map.string("status-code").int(status_code(error.condition));
                map.string("status-description").string(&error.to_string());
                map.string("error-condition").symbol(error.condition.symbol());
            }
        });
        response.described(section::VALUE);
        match result {
            Ok(body) => body(response),
            Err(_) => _ = response.nulls(1),
        }
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "all others are mistakes of the client")]
fn status_code(condition: Condition) -> i32 {
    match condition {
        Condition::Unauthorized => 401,
        Condition::ResourceLimit => 403,
        Condition::NotFound => 404,
        Condition::ServerBusy | Condition::Timeout => 503,
        _ => 400,
    }
}
