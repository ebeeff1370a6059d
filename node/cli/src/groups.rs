//! The Raft groups in the status of a cluster, and the tables of groups and shards that `drover cluster status` prints.

use drover_proto::admin::{ClusterStatus, ReplicaStatus, ShardStatus};

use super::output::Table;

/// A healthy follower of a busy group lacks fewer entries.
const NOTABLE_LAG: u64 = 100;

/// The shards of one Raft group. The first of them has the group's load.
#[derive(Debug, Clone, Copy)]
pub(super) struct Group<'a> {
    pub(super) first: &'a ShardStatus,
    shards: &'a [ShardStatus],
}

impl Group<'_> {
    /// Its shards, such as `0 to 31`.
    pub(super) fn name(self) -> String {
        match (self.first.shard, self.shards.len() as u32) {
            (None, _) => "meta".to_owned(),
            (Some(first), 1) => first.to_string(),
            (Some(first), count) => format!("{first} to {}", first + count - 1),
        }
    }
}

/// The meta group, then the groups of shards.
pub(super) fn of(status: &ClusterStatus) -> impl Iterator<Item = Group<'_>> {
    let runs = status.shards.chunk_by(|one, next| one.group.is_some() && one.group == next.group);
    runs.filter_map(|shards| Some(Group { first: shards.first()?, shards }))
}

pub(super) fn table(status: &ClusterStatus, zones: impl Fn(&ShardStatus) -> String) -> Table {
    let mut table = Table::new(&[
        "SHARDS",
        "LEADER",
        "TERM",
        "COMMITTED",
        "REPLICAS (LAG)",
        "ZONES",
        "DEVICES",
        "LOAD",
    ]);
    for group in of(status) {
        let first = group.first;
        let replicas = first.replicas.iter().map(|replica| replica_text(first, replica));
        table.row([
            group.name(),
            leader_text(first),
            first.term.to_string(),
            first.committed_index.to_string(),
            replicas.collect::<Vec<_>>().join(" "),
            zones(first),
            group.shards.iter().map(|shard| shard.device_count).sum::<u64>().to_string(),
            format!("{} KiB/s", first.load >> 10),
        ]);
    }
    table
}

/// Reports a node whose running replicas are far behind their leaders.
pub(super) fn lag_problem(status: &ClusterStatus, node: u32) -> Option<String> {
    let followed = of(status).filter(|group| group.first.leader != Some(node));
    let replicas = followed.flat_map(|group| &group.first.replicas);
    let own = replicas.filter(|it| it.node == node && it.problem.is_empty());
    let lag = own.filter_map(|it| it.lag).max()?;
    (lag >= NOTABLE_LAG).then(|| format!("it is {lag} entries behind"))
}

pub(super) fn shards_table(status: &ClusterStatus) -> Table {
    let mut table = Table::new(&["SHARD", "LEADER", "FIRST", "NEXT", "DEVICES"]);
    for shard in &status.shards {
        let Some(number) = shard.shard else { continue };
        table.row([
            number.to_string(),
            leader_text(shard),
            shard.first_offset.to_string(),
            shard.next_offset.to_string(),
            shard.device_count.to_string(),
        ]);
    }
    table
}

fn leader_text(shard: &ShardStatus) -> String {
    shard.leader.map_or_else(|| "NONE".to_owned(), |leader| leader.to_string())
}

/// The leader has no lag.
fn replica_text(shard: &ShardStatus, replica: &ReplicaStatus) -> String {
    if shard.leader == Some(replica.node) && replica.problem.is_empty() {
        return replica.node.to_string();
    }
    let lag = replica.lag.map_or_else(|| "?".to_owned(), |lag| lag.to_string());
    match replica.problem.as_str() {
        "" => format!("{}({lag})", replica.node),
        problem => format!("{}({lag}: {problem})", replica.node),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(groups: [Option<u32>; 4]) -> Vec<String> {
        let row =
            |(shard, group)| ShardStatus { shard: Some(shard), group, ..ShardStatus::default() };
        let shards = std::iter::once(ShardStatus::default()).chain((0..).zip(groups).map(row));
        let status = ClusterStatus { shards: shards.collect(), ..ClusterStatus::default() };
        of(&status).map(Group::name).collect()
    }

    #[test]
    fn only_a_follower_that_is_far_behind_has_a_problem() {
        let replica =
            |(node, lag)| ReplicaStatus { node, lag: Some(lag), ..ReplicaStatus::default() };
        let replicas = [(1, 900), (2, 3), (3, 900)].map(replica).to_vec();
        let shards = vec![ShardStatus { leader: Some(1), replicas, ..ShardStatus::default() }];
        let status = ClusterStatus { shards, ..ClusterStatus::default() };
        let problems = [1, 2, 3].map(|node| lag_problem(&status, node));
        assert_eq!(problems, [None, None, Some("it is 900 entries behind".to_owned())]);
    }

    #[test]
    fn shards_are_joined_into_their_groups_and_those_of_older_nodes_stay_apart() {
        assert_eq!(names([0, 0, 0, 3].map(Some)), ["meta", "0 to 2", "3"]);
        assert_eq!(names([None; 4]), ["meta", "0", "1", "2", "3"]);
    }
}
