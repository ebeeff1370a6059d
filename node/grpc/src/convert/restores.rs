//! Converts what a restored hub holds to protobuf, and the choice that resumes it from protobuf.

use drover_cluster::features::restores::{HeldCommand, HeldCommands, HeldPublications};
use drover_core::definitions::Definition;
use drover_proto::admin;

use super::timestamp;
use crate::status::Invalid;

pub(crate) fn command(HeldCommand { device, command, preview }: HeldCommand) -> admin::HeldCommand {
    admin::HeldCommand {
        device_id: device.to_string(),
        message_id: command.id.to_string(),
        queued: Some(timestamp(command.queued)),
        expires: Some(timestamp(command.expires)),
        preview,
    }
}

pub(crate) fn publications(held: HeldPublications) -> admin::HeldPublications {
    let listed = held.listed.into_iter().map(|it| admin::HeldPublication {
        topic: it.topic,
        preview: it.preview,
        retained: it.is_retained,
    });
    admin::HeldPublications {
        listed: listed.collect(),
        count: held.count,
        partial: held.is_partial,
    }
}

pub(crate) fn work(definition: &Definition) -> admin::HeldWork {
    admin::HeldWork {
        kind: definition.kind.name().to_owned(),
        name: definition.name.clone(),
        created: Some(timestamp(definition.created)),
    }
}

pub(crate) fn choice(given: admin::HeldCommands) -> Result<HeldCommands, Invalid> {
    match given {
        admin::HeldCommands::Send => Ok(HeldCommands::Send),
        admin::HeldCommands::Discard => Ok(HeldCommands::Discard),
        admin::HeldCommands::Unspecified => {
            Err(Invalid::new("commands", "choose whether to send or to discard them"))
        }
    }
}
