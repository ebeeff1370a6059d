//! The metrics of routes and rules: a name and a sentence each.

use std::time::Duration;

use drover_core::definitions::Health;
use drover_core::gaps::ReaderKind;
use metrics::{counter, gauge, histogram};

use crate::wire::consumer::Loss;

crate::declare_metrics! {
    /// Messages that routes of this node's shards have sent and that were taken.
    const FOLLOWED: Counter = "drover_consumers_sent_messages_total";
    /// Attempts of routes that were not taken, and are repeated.
    const CONSUMERS_REFUSED: Counter = "drover_consumers_refused_total";
    /// Events that receivers of routes have rejected, and that were set aside.
    const DEAD_LETTERS: Counter = "drover_consumers_dead_letters_total";
    /// Consumers of routes, one for each shard that this node leads, by the health of their receivers.
    const CONSUMERS_RUNNING: Measured = "drover_consumers_running";
    /// The age of the oldest message of a batch when a receiver took it.
    const CONSUMERS_DELAY: Histogram = "drover_consumers_delay_seconds";
    /// Messages and events that a route has not read yet, in the shards that this node leads.
    const BACKLOG: Gauge = "drover_consumers_backlog_messages";
    /// Messages that were deleted before readers of a kind got to them, in the shards that this node leads.
    const MISSED: Measured = "drover_consumers_missed_messages";
    /// 1 if the backlog of a reader of this kind has reached half of a limit of retention.
    const AT_RISK: Measured = "drover_consumers_at_risk";
    /// Decisions of the rules of this node's shards.
    const RULES_DECIDED: Counter = "drover_rules_decisions_total";
    /// Messages that at least one rule has looked at.
    const RULES_READ: Counter = "drover_rules_read_messages_total";
    /// The age of the oldest message of a batch when the rules were done with it.
    const RULES_DELAY: Histogram = "drover_rules_delay_seconds";
    /// Messages that tests of rules have read whole.
    const RULES_TESTED: Counter = "drover_rules_tested_messages_total";
    /// Messages of which tests of rules have read only some columns.
    const RULES_TESTED_ROWS: Counter = "drover_rules_tested_rows_total";
}

pub(super) fn followed(messages: usize, delay_ms: u64) {
    counter!(FOLLOWED).increment(messages as u64);
    histogram!(CONSUMERS_DELAY).record(Duration::from_millis(delay_ms));
}

pub(super) fn dead_letter() {
    counter!(DEAD_LETTERS).increment(1);
}

pub(super) fn consumer_refused() {
    counter!(CONSUMERS_REFUSED).increment(1);
}

/// `consumers`: the health of each one that runs.
pub(crate) fn consumer_health(consumers: &[Health]) {
    for health in Health::ALL {
        let count = consumers.iter().filter(|one| **one == health).count();
        gauge!(CONSUMERS_RUNNING, "health" => health.name()).set(count as u32);
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
pub(crate) fn backlog(route: &str, messages: u64) {
    gauge!(BACKLOG, "route" => route.to_owned()).set(messages as f64);
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
pub(crate) fn loss(kind: ReaderKind, loss: Loss) {
    gauge!(MISSED, "kind" => kind.name()).set(loss.missed as f64);
    gauge!(AT_RISK, "kind" => kind.name()).set(u32::from(loss.is_at_risk));
}

pub(crate) fn rules_decided(decisions: usize) {
    counter!(RULES_DECIDED).increment(decisions as u64);
}

pub(crate) fn rules_read(messages: u64, delay_ms: u64) {
    counter!(RULES_READ).increment(messages);
    histogram!(RULES_DELAY).record(Duration::from_millis(delay_ms));
}

pub(crate) fn tested_messages(messages: usize) {
    counter!(RULES_TESTED).increment(messages as u64);
}

pub(crate) fn tested_rows(rows: usize) {
    counter!(RULES_TESTED_ROWS).increment(rows as u64);
}
