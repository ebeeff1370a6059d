//! Counts the leader changes of a run, and the reasons for which its nodes closed connections.

use std::collections::BTreeMap;
use std::fmt;

use futures::future::join_all;

use crate::http;
use crate::nodes::Nodes;
use crate::nodes::status::groups;

/// Totals since the first look.
#[derive(Debug, Default)]
pub(super) struct Incidents {
    /// New terms in groups of shards, from elections and hand-overs.
    pub(super) leader_changes: u64,
    /// The last known term of each group, by its first shard.
    terms: BTreeMap<Option<u32>, u64>,
    /// For each node, the connections that it has closed, by reason. Failed logins count, too.
    closes: BTreeMap<usize, BTreeMap<String, u64>>,
}

impl Incidents {
    /// Asks the nodes. A call that fails is made up for by the next look.
    pub(super) async fn look(&mut self, nodes: &Nodes) {
        if let Ok(status) = nodes.admin().status().await {
            for group in groups(&status).filter(|group| group.term > 0) {
                let known = self.terms.entry(group.shard).or_insert(group.term);
                self.leader_changes += group.term.saturating_sub(*known);
                *known = group.term.max(*known);
            }
        }
        let pages = nodes.http().into_iter().map(|address| http::get(address, "/metrics"));
        for (node, page) in join_all(pages).await.into_iter().enumerate() {
            if let Ok(page) = page {
                self.closes.insert(node + 1, closes(&page));
            }
        }
    }
}

impl fmt::Display for Incidents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { leader_changes, terms, .. } = self;
        write!(f, "{leader_changes} leader changes in {} groups", terms.len())?;
        for (node, reasons) in self.closes.iter().filter(|(_, reasons)| !reasons.is_empty()) {
            write!(f, "; node {node} closed {reasons:?}")?;
        }
        Ok(())
    }
}

/// The reasons for which a node has closed any MQTT connections, from its metrics.
fn closes(page: &str) -> BTreeMap<String, u64> {
    let counts = page.lines().filter_map(|line| {
        let series = line.strip_prefix("drover_mqtt_closes_total{reason=\"")?;
        let (reason, count) = series.split_once("\"} ")?;
        Some((reason.to_owned(), count.parse::<u64>().ok()?))
    });
    counts.filter(|(_, count)| *count > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reasons_that_have_occurred_are_listed() {
        let page = "# TYPE drover_mqtt_closes_total counter\n\
                    drover_mqtt_closes_total{reason=\"gap\"} 0\n\
                    drover_mqtt_closes_total{reason=\"unknown_outcome\"} 114\n";
        assert_eq!(closes(page), BTreeMap::from([("unknown_outcome".to_owned(), 114)]));
    }
}
