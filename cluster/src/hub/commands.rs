//! Commands: methods of the [`Cluster`] handle for sending commands, reading mailboxes and reading feedback.

use drover_core::change::{Message, Refusal};
use drover_core::feedback::FeedbackPage;
use drover_core::ids::{CommandId, CommandSequence, DeviceId, LogTime, Offset, ShardId};
use drover_core::mailbox::{Ack, Command, Expiry, NewCommand};
use drover_core::operations::Queued;

use crate::error::{Error, check_limit};
use crate::hub::cluster::Cluster;
pub use crate::reads::mailboxes::CommandPage;
use crate::reads::mailboxes::{ListCommands, ReadFeedback};

/// A client that means "now" sends the time of its own clock. An older start is a mistake, such as 02:00 of the wrong day.
const PAST_MS_MAX: u64 = 60_000;

/// A command that a back end sends.
#[derive(Debug, Clone)]
pub struct SendCommand {
    /// `None`: the cluster draws one, and a repeated send adds another command.
    pub id: Option<CommandId>,
    /// Replaces the waiting commands of the same key.
    pub key: Option<String>,
    pub ack: Ack,
    /// `None`: after the configured time to live.
    pub expiry: Option<Expiry>,
    pub not_before: Option<LogTime>,
    /// Body and properties, encoded once.
    pub message: Message,
}

impl Cluster {
    /// Puts a command into a mailbox. Success: it is durable on a majority; the device may not have got it yet.
    pub async fn send_command(
        &self,
        device: &DeviceId,
        send: SendCommand,
    ) -> Result<Queued, Error> {
        if let Some(start) = send.not_before {
            self.check_start("scheduled_for", start)?;
        }
        self.ask(device, Box::new(self.new_command(send))).await
    }

    /// Refuses the start of a command or a job that lies in the past, because it would run at once.
    pub(crate) fn check_start(&self, field: &str, start: LogTime) -> Result<(), Error> {
        if start.plus_ms(PAST_MS_MAX) < self.now() {
            let problem = "it is in the past: use a later time, or none to start now".to_owned();
            return Err(Error::Invalid { field: field.to_owned(), problem });
        }
        Ok(())
    }

    /// The operation that sends a command, with this node's defaults and limits.
    pub fn new_command(&self, send: SendCommand) -> NewCommand {
        let commands = self.shared.config.commands;
        let id = send.id.unwrap_or_else(|| {
            let drawn = format!("{:016x}{:016x}", self.shared.draw(), self.shared.draw());
            drawn.parse().expect("hexadecimal digits are a legal id")
        });
        NewCommand {
            id,
            key: send.key,
            ack: send.ack,
            expiry: send.expiry.unwrap_or(Expiry::After { ms: commands.ttl_ms }),
            not_before: send.not_before,
            message: send.message,
            limits: commands.limits,
        }
    }

    /// Linearizable. Includes commands that have ended, as long as they are remembered. `limit`: 1 to 1000.
    /// A scope does not get those of another scope's rules or of a hidden past, so its page may be empty although others follow.
    pub async fn commands(
        &self,
        device: &DeviceId,
        after: CommandSequence,
        limit: u32,
        with_bodies: bool,
    ) -> Result<CommandPage, Error> {
        let read =
            ListCommands { device: device.clone(), after, limit: check_limit(limit)?, with_bodies };
        let mut page = self.read(self.shard_of(device)?, read).await?;
        if let Some(scope) = self.scope() {
            let start = self.start_of(device).await?;
            page.commands.retain(|(command, _)| {
                command.queued >= start.at && !scope.is_foreign_command(command.id.as_str())
            });
        }
        Ok(page)
    }

    /// One command with its history, linearizable.
    pub async fn command(&self, device: &DeviceId, id: &CommandId) -> Result<Command, Error> {
        let mut after = CommandSequence::default();
        loop {
            let page = self.commands(device, after, 1000, false).await?;
            let found = page.commands.into_iter().find(|(command, _)| command.id == *id);
            match (found, page.next) {
                (Some((command, _)), _) => return Ok(command),
                (None, Some(next)) => after = next,
                (None, None) => {
                    return Err(Refusal::CommandNotFound { command: id.to_string() }.into());
                }
            }
        }
    }

    /// Reads feedback of a shard from an offset on, and waits up to `wait_ms` for a first record. Records that retention has
    /// removed are skipped. `limit`: 1 to 1000.
    pub async fn read_feedback(
        &self,
        shard: ShardId,
        from: Offset,
        limit: u32,
        wait_ms: u32,
    ) -> Result<FeedbackPage, Error> {
        let limit = check_limit(limit)?;
        self.long_poll(shard, wait_ms, |wait_ms| ReadFeedback { from, limit, wait_ms }).await
    }
}
