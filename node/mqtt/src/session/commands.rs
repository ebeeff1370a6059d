//! The commands of a connection: those to be sent, and those that the device has not acknowledged.
//!
//! A command is published only once over a connection, as MQTT 3.1.1 demands. The cluster may lock it again because no
//! PUBACK came in time. Then it is not published again, and a late PUBACK still counts.

use drover_cluster::sessions::commands::{TooMany, Unsent};
use drover_core::delivery::SentCommand;
use drover_core::ids::CommandSequence;
use drover_core::mailbox::DELIVERY_WINDOW;

#[derive(Debug, Default)]
pub(super) struct CommandQueue {
    pub(super) unsent: Unsent,
    /// Published at QoS 1, with their packet ids.
    open: Vec<(u16, CommandSequence)>,
    /// The last commands that this connection has finished with. If a lock expires before the cluster is told, it sends
    /// the command again, and that repeat is dropped.
    done: Vec<CommandSequence>,
}

impl CommandQueue {
    pub(super) fn push(&mut self, sent: Box<SentCommand>) -> Result<(), TooMany> {
        let sequence = sent.command.sequence;
        let is_open = self.open.iter().any(|(_, open)| *open == sequence);
        if is_open || self.done.contains(&sequence) {
            return Ok(());
        }
        self.unsent.push(sent)
    }

    /// The next command is not sent, or is sent at QoS 0.
    pub(super) fn drop_next(&mut self) {
        if let Some(sent) = self.unsent.pop() {
            self.remember(sent.command.sequence);
        }
    }

    /// The next command is sent with this packet id.
    pub(super) fn open_next(&mut self, packet_id: u16) {
        if let Some(sent) = self.unsent.pop() {
            self.open.push((packet_id, sent.command.sequence));
        }
    }

    /// A PUBACK has arrived. Returns the command that it acknowledges.
    pub(super) fn acknowledge(&mut self, packet_id: u16) -> Option<CommandSequence> {
        let index = self.open.iter().position(|(open, _)| *open == packet_id)?;
        let (_, sequence) = self.open.remove(index);
        self.remember(sequence);
        Some(sequence)
    }

    /// Keeps as many as the cluster may have in delivery to one connection.
    fn remember(&mut self, sequence: CommandSequence) {
        if self.done.len() >= DELIVERY_WINDOW {
            self.done.remove(0);
        }
        self.done.push(sequence);
    }

    /// The device has unsubscribed. Commands that it already has may still be acknowledged.
    pub(super) fn stop(&mut self) {
        self.unsent = Unsent::default();
    }

    pub(super) fn release_memory(&mut self) {
        if self.open.is_empty() {
            self.open = Vec::new();
        }
    }
}
