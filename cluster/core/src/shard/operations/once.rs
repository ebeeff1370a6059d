//! Requests of back ends that take effect once, however often their MQTT session repeats them.

use minicbor::{Decode, Encode};

use super::{DeviceChange, Facts, Operation, UpdateTwin};
use crate::broker::{BrokerWrite, Ticket, Wakeup};
use crate::command::NewCommand;
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::subject::Subject;

/// Commits a request together with its receipt.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Once {
    #[n(0)]
    pub ticket: Ticket,
    #[n(1)]
    pub request: HubRequest,
}

/// A change that a back end can ask for on the hub's own topics.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum HubRequest {
    #[n(0)]
    Command(#[n(0)] Box<NewCommand>),
    #[n(1)]
    Twin(#[n(0)] UpdateTwin),
}

impl Once {
    /// The same change without a receipt.
    pub(crate) fn plain(&self) -> DeviceChange {
        match self.request.clone() {
            HubRequest::Command(command) => command.into(),
            HubRequest::Twin(update) => update.into(),
        }
    }
}

impl Operation for Box<Once> {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        match &self.request {
            HubRequest::Command(command) => command.facts(),
            HubRequest::Twin(update) => update.facts(),
        }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let receipts = subject.take_broker().receipts.with(&self.ticket, subject.at)?;
        match &self.request {
            HubRequest::Command(command) => command.apply(subject).map(drop)?,
            HubRequest::Twin(update) => update.apply(subject).map(drop)?,
        }
        subject.write_broker(BrokerWrite::Receipts(self.ticket.session.clone(), receipts));
        subject.tell([Effect::Wakeup(Wakeup::Timers)]);
        Ok(())
    }
}
