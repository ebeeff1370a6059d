//! The feedback of commands as Azure's back ends get it. REST and AMQP read the same queue.

use drover_cluster::{Cluster, Error};
use drover_core::feedback::StoredFeedback;
use drover_core::ids::{Offset, ShardId};
use drover_core::mailbox::FinalStatus;
use serde_json::{Value, json};

use super::commands::message_id;
use crate::azure_error::timestamp;

/// The consumer group whose cursors say what is completed.
pub const GROUP: &str = "service-rest";
/// Records of one answer, as in Azure IoT Hub.
pub const BATCH: u32 = 64;

/// From where to where a shard's feedback is not completed.
pub async fn unread(cluster: &Cluster, shard: ShardId) -> Result<(Offset, Offset), Error> {
    let state = cluster.stream_state(shard).await?;
    let cursor = state.feedback_cursors.iter().find(|(group, _)| group == GROUP);
    Ok((cursor.map_or(state.first_feedback, |(_, next)| *next), state.next_feedback))
}

/// One record of a batch.
pub fn shown(StoredFeedback { feedback, .. }: &StoredFeedback) -> Value {
    let status = match feedback.ending {
        FinalStatus::Completed => "Success",
        FinalStatus::Rejected => "Rejected",
        FinalStatus::Expired => "Expired",
        FinalStatus::DeliveryCountExceeded => "DeliveryCountExceeded",
        FinalStatus::Purged | FinalStatus::Cancelled | FinalStatus::Superseded => "Purged",
    };
    json!({
        "originalMessageId": message_id(&feedback.command),
        "enqueuedTimeUtc": timestamp(feedback.at.get()),
        "statusCode": status,
        "description": feedback.ending.to_string(),
        "deviceId": feedback.device.as_str(),
        "deviceGenerationId": feedback.generation.to_string(),
    })
}
