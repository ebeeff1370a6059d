//! Notifications: messages to people about alarms (decision 65). An alarm passes three parts:
//!
//! - [`calls`], at the leader of its shard, takes the steps of notifications when they are due. Each step is an event.
//!   For the alarm of a group, [`groups`] takes them at the shards of its devices.
//! - The consumer of the contact's route reads these events. Its sink is in [`hand_over`].
//! - [`digests`], at the leader of the first shard, joins the batches of all shards and sends the message.

mod calls;
mod details;
mod digests;
mod groups;
pub(super) mod hand_over;

use crate::hub::cluster::Cluster;
use crate::sessions::trays::MakeMessenger;

impl Cluster {
    /// Lets this node call contacts and send their messages. It also needs [`Cluster::follow_routes`].
    pub fn notify_contacts(&self, make: MakeMessenger) {
        self.shared.trays.make.get_or_init(|| make);
        self.supervise(calls::CallContacts);
        self.supervise(digests::SendDigests);
    }
}
