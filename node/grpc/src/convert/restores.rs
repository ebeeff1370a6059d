//! Converts what a restored hub holds to protobuf, and the choice that resumes it from protobuf.

use drover_cluster::features::restores::{PausedCommand, PausedCommands, PausedPublications};
use drover_core::definitions::Definition;
use drover_proto::admin;

use super::timestamp;
use crate::status::Invalid;

pub(crate) fn command(
    PausedCommand { device, command, preview }: PausedCommand,
) -> admin::PausedCommand {
    admin::PausedCommand {
        device_id: device.to_string(),
        message_id: command.id.to_string(),
        queued: Some(timestamp(command.queued)),
        expires: Some(timestamp(command.expires)),
        preview,
    }
}

pub(crate) fn publications(paused: PausedPublications) -> admin::PausedPublications {
    let listed = paused.listed.into_iter().map(|it| admin::PausedPublication {
        topic: it.topic,
        preview: it.preview,
        retained: it.is_retained,
    });
    admin::PausedPublications {
        listed: listed.collect(),
        count: paused.count,
        partial: paused.is_partial,
    }
}

pub(crate) fn work(definition: &Definition) -> admin::PausedWork {
    admin::PausedWork {
        kind: definition.kind.name().to_owned(),
        name: definition.name.clone(),
        created: Some(timestamp(definition.created)),
    }
}

pub(crate) fn choice(given: admin::PausedCommands) -> Result<PausedCommands, Invalid> {
    match given {
        admin::PausedCommands::Send => Ok(PausedCommands::Send),
        admin::PausedCommands::Discard => Ok(PausedCommands::Discard),
        admin::PausedCommands::Unspecified => {
            Err(Invalid::new("commands", "choose whether to send or to discard them"))
        }
    }
}
