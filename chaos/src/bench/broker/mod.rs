//! Measures the MQTT broker. [`publishing`] compares kinds of load, [`subscribing`] has many subscribers, and [`retained`] many
//! retained messages.

pub(super) mod clients;
pub(super) mod publishing;
pub(super) mod retained;
pub(super) mod subscribing;

use super::figures::System;
use super::{Row, Sitting};

pub(super) async fn all(sitting: &mut Sitting) {
    let is_alone = sitting.options.alone;
    if sitting.options.wants(Row::Owned) && !is_alone {
        let result = publishing::nats(sitting).await;
        sitting.note("a subscriber of NATS", result);
    }
    for row in [Row::Owned, Row::Sessions] {
        if sitting.options.wants(row) {
            let result = publishing::owned(sitting, row).await;
            sitting.note(&format!("{row:?}"), result);
        }
    }
    if sitting.options.wants(Row::Decoders) {
        let result = publishing::decoders(sitting).await;
        sitting.note("decoders", result);
    }
    for system in [System::Mosquitto, System::Drover1] {
        if sitting.options.wants(Row::Broadcast) && (system == System::Drover1 || !is_alone) {
            let result = subscribing::broadcast(sitting, system).await;
            sitting.note(&format!("5,000 subscribers of {}", system.name()), result);
        }
    }
    for metric in subscribing::IDLE {
        if sitting.options.wants(Row::Filters) {
            let result = subscribing::memory(sitting, metric).await;
            sitting.note(metric, result);
        }
    }
    if sitting.options.wants(Row::Retained) {
        let result = retained::million(sitting).await;
        sitting.note("a million retained messages", result);
    }
}
