//! Gives a node a disk that returns flipped bits: in blocks of tables while it runs, or in the log when it starts.
//!
//! The node must notice. It must either exit with the code for a store that cannot be trusted, or stop the replica and report it.
//! A reader that can do without the record goes on, as at the start of a replica (decision 97). The status must then show the damage.
//! It must not serve any flipped bit. So this fault reads all streams from the node meanwhile, and compares them with another
//! node's at the end. The stored data is intact. After the fault, an ended node is restarted and stopped replicas are rebuilt, as
//! an operator would do.
//!
//! Some files of history get a flipped bit that stays. The node must replace them by the end of the run ([`files`]).

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use anyhow::ensure;
use drover_proto::admin::{ClusterStatus, Message};
use prost::Message as _;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::files;
use super::seen::Seen;
use super::site::{self, POLL, Site};
use crate::disk::{Behaviour, Flips};
use crate::nodes::Nodes;
use crate::nodes::admin::Admin;
use crate::peers::until_ok;

/// The exit code of a node whose store cannot be trusted (`docs/reference/exit-codes.md`).
const STORAGE_FAILED: i32 = 11;
/// Time for a node to restart with empty caches.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a node to notice a flipped bit.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a node to answer at all. It has just been restarted.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(1);

/// How a node reacts to flipped bits.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Notice {
    Nothing,
    /// It has stopped no group, but its status shows a damaged record.
    Reported,
    /// It gives no status, for this reason.
    Silent(String),
    /// Its process ended, with this exit code; `None` after a signal.
    Ended(Option<i32>),
    /// It stopped these groups, with the reason for each.
    Stopped(Vec<String>),
}

/// Restarts the node, so that it reads from disk, and makes the disk return flipped bits.
pub(super) async fn install(
    site: &Site,
    nodes: &mut Nodes,
    node: usize,
    random: &mut StdRng,
) -> anyhow::Result<Seen> {
    let (is_log, seed) = (random.random_bool(0.3), random.random());
    let flips = if is_log {
        Flips::Log { seed }
    } else {
        Flips::Blocks { blocks: random.random_range(1..=3), seed }
    };
    let disk = site.disk(node)?;
    // Another fault of the period may have stopped the node. Then it reads flipped bits when it is restarted.
    let is_up = nodes.process(node).is_ok();
    if is_up {
        nodes.kill(node).await?;
    }
    let damaged = files::damage(disk, nodes, node, random)?;
    tracing::info!(damaged, "flipped bits in files of history");
    disk.reset_counters();
    let begin = || disk.behave(Behaviour { flips: Some(flips), ..Behaviour::default() });
    if is_log {
        begin();
    }
    if is_up {
        nodes.restart(node)?;
    }
    if !is_log {
        // If the node takes longer than this, it already reads flipped bits while it starts.
        nodes.until_answers(node, START_TIMEOUT).await.ok();
        begin();
    }
    let reader = Reader::new(nodes.admin().clone(), node, site.patience);
    Ok(Seen::later(|over| reader.run(over)))
}

/// Makes the disk return correct data again, and waits until the node has noticed the flipped bits.
pub(super) async fn heal(site: &Site, nodes: &mut Nodes, node: usize) -> anyhow::Result<Seen> {
    let disk = site.disk(node)?;
    // In this order, so that the node has its full time to notice the last flipped bit, too.
    disk.behave(Behaviour::default());
    let flipped = disk.counters().flipped;
    let begin = Instant::now();
    let notice = loop {
        let waited = begin.elapsed();
        let notice = look(nodes, node).await?;
        if flipped == 0 || notice.is_final(waited) {
            break notice;
        }
        sleep(POLL).await;
    };
    site::restart_ended(nodes, &[node])?;
    if notice.concerns_meta() {
        // The meta group cannot be rebuilt on request. Restarting the node is enough, because the stored data is intact.
        nodes.kill(node).await?;
        nodes.restart(node)?;
    }
    let evidence = if matches!(notice, Notice::Nothing | Notice::Silent(_)) { 0 } else { flipped };
    let detail = format!("{flipped} answers with a wrong bit: {}", notice.text());
    Ok(Seen::of(evidence, detail).complaining(notice.complaint(node, flipped)))
}

async fn look(nodes: &mut Nodes, node: usize) -> anyhow::Result<Notice> {
    if let Ok(process) = nodes.process(node)
        && let Some(status) = process.ended()?
    {
        return Ok(Notice::Ended(status.code()));
    }
    Ok(match nodes.admin().status_at(node).await {
        Ok(status) => Notice::in_status(&status, node),
        Err(error) => Notice::Silent(format!("{error:#}")),
    })
}

impl Notice {
    fn in_status(status: &ClusterStatus, node: usize) -> Self {
        let stopped = problems(status, node);
        if !stopped.is_empty() {
            Self::Stopped(stopped)
        } else if all_problems(status, node)
            .any(|it| it.starts_with("it has read a damaged record"))
        {
            Self::Reported
        } else {
            Self::Nothing
        }
    }

    /// Whether the wait ends with this answer. `waited` is the time before the question.
    fn is_final(&self, waited: Duration) -> bool {
        match self {
            Self::Nothing | Self::Reported => waited > NOTICE_TIMEOUT,
            // The node may still be starting, or be about to end.
            Self::Silent(_) => waited > ANSWER_TIMEOUT,
            Self::Ended(_) | Self::Stopped(_) => true,
        }
    }

    /// A violation by the node, if any, after this many reads with a flipped bit.
    fn complaint(&self, node: usize, flipped: u64) -> Option<String> {
        let node = node + 1;
        match self {
            Self::Ended(Some(STORAGE_FAILED)) => None,
            Self::Ended(code) => {
                let code = code.map_or("a signal".to_owned(), |code| format!("code {code}"));
                Some(format!("node {node} ended with {code} on a disk with wrong bits"))
            }
            Self::Stopped(problems) if flipped == 0 => Some(format!(
                "node {node} read no wrong bit, and has stopped {}",
                problems.join(", ")
            )),
            Self::Reported if flipped == 0 => {
                Some(format!("node {node} read no wrong bit, and reports a damaged record"))
            }
            Self::Stopped(_) | Self::Reported => None,
            Self::Nothing | Self::Silent(_) if flipped == 0 => None,
            Self::Silent(why) => {
                Some(format!("node {node} gives no status after a wrong bit: {why}"))
            }
            Self::Nothing => Some(format!(
                "node {node} goes on after {flipped} answers of its disk with a wrong bit"
            )),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Nothing => "nothing was noticed".to_owned(),
            Self::Reported => "the node reports a damaged record".to_owned(),
            Self::Silent(why) => format!("no status: {why}"),
            Self::Ended(code) => format!("the node ended with {code:?}"),
            Self::Stopped(problems) => format!("stopped {}", problems.join(", ")),
        }
    }

    fn concerns_meta(&self) -> bool {
        let is_meta = |problem: &String| problem.starts_with("meta:");
        matches!(self, Self::Stopped(problems) if problems.iter().any(is_meta))
    }
}

fn all_problems(status: &ClusterStatus, node: usize) -> impl Iterator<Item = String> {
    let is_it = move |number: u32| usize::try_from(number) == Ok(node + 1);
    let of_node = status
        .nodes
        .iter()
        .filter(move |of| of.member.as_ref().is_some_and(|member| is_it(member.number)));
    of_node.flat_map(|of| of.problems.clone())
}

/// The groups that a node reports as stopped.
fn problems(status: &ClusterStatus, node: usize) -> Vec<String> {
    let names_group =
        |problem: &String| problem.starts_with("meta:") || problem.starts_with("shard ");
    all_problems(status, node).filter(names_group).collect()
}

/// The numbers of the shards among these groups.
fn shards(problems: &[String]) -> Vec<u32> {
    let shard = |problem: &String| problem.strip_prefix("shard ")?.split(':').next()?.parse().ok();
    problems.iter().filter_map(shard).collect()
}

/// Reads all streams from one node, again and again.
struct Reader {
    admin: Admin,
    node: usize,
    /// Time for rebuilding replicas, and for reading the streams from another node.
    patience: Duration,
    served: Served,
    /// An offset at which the node served two different messages.
    conflict: Option<String>,
}

impl Reader {
    fn new(admin: Admin, node: usize, patience: Duration) -> Self {
        Self { admin, node, patience, served: Served::default(), conflict: None }
    }

    /// Reads until the faults are over. Then rebuilds stopped replicas and compares the streams.
    async fn run(mut self, over: watch::Receiver<bool>) -> anyhow::Result<Seen> {
        let mut shard = 0;
        // A closed channel means that the run has failed, so stop then, too.
        while over.has_changed().is_ok() && !*over.borrow() {
            let count = self.shard_count().await.unwrap_or(1);
            shard = (shard + 1) % count;
            // Errors are fine: a node that is down or cannot read must serve nothing.
            self.read(shard).await.ok();
            sleep(POLL).await;
        }
        let rebuilt = self.rebuild_stopped().await?;
        let mut detail = format!("{} messages read there", self.served.0.len());
        if !rebuilt.is_empty() {
            detail = format!("{detail}; rebuilt shards {rebuilt:?}");
        }
        let conflict = match self.conflict.take() {
            Some(conflict) => Some(conflict),
            None => self.compared().await?,
        };
        let complaint = conflict
            .map(|what| format!("node {} served what no other does: {what}", self.node + 1));
        Ok(Seen::of(0, detail).complaining(complaint))
    }

    async fn shard_count(&self) -> anyhow::Result<u32> {
        let status = self.admin.status_at(self.node).await?;
        let count = status.shards.iter().filter(|group| group.shard.is_some()).count();
        ensure!(count > 0, "it knows no shards");
        Ok(u32::try_from(count)?)
    }

    /// Reads one shard's stream, and records an offset whose message has changed since the last read.
    async fn read(&mut self, shard: u32) -> anyhow::Result<()> {
        let Self { admin, node, served, conflict, .. } = self;
        let note = |message: Message| {
            let changed = served.note(shard, &message);
            if let (None, Some(changed)) = (&conflict, changed) {
                *conflict = Some(changed);
            }
        };
        admin.each_message(*node, shard, u64::MAX, note).await
    }

    /// The first message that another node does not serve in the same way.
    async fn compared(&self) -> anyhow::Result<Option<String>> {
        let other = (self.node + 1) % self.admin.node_count();
        let mut elsewhere = Served::default();
        for shard in self.served.shards() {
            until_ok("a stream is read at another node", self.patience, async || {
                let note = |message: Message| drop(elsewhere.note(shard, &message));
                self.admin.each_message(other, shard, u64::MAX, note).await
            })
            .await?;
        }
        Ok(self.served.missing_in(&elsewhere))
    }

    /// Requests the rebuild of all stopped replicas and waits for it. Returns their shards.
    async fn rebuild_stopped(&self) -> anyhow::Result<BTreeSet<u32>> {
        let number = u32::try_from(self.node + 1)?;
        let mut begun = BTreeSet::new();
        until_ok("stopped replicas are rebuilt", self.patience, async || {
            let status = self.admin.status_at(self.node).await?;
            let problems = problems(&status, self.node);
            for shard in shards(&problems) {
                // The request is refused once the new replica runs.
                if self.admin.rebuild(number, shard).await.is_ok() {
                    begun.insert(shard);
                }
            }
            ensure!(problems.is_empty(), "still stopped: {}", problems.join(", "));
            let moving = status.moves.iter().find(|under_way| begun.contains(&under_way.shard));
            ensure!(moving.is_none(), "on its way: {moving:?}");
            Ok(())
        })
        .await?;
        Ok(begun)
    }
}

/// A digest of each message read, by shard and offset.
#[derive(Debug, Default)]
struct Served(BTreeMap<(u32, u64), u64>);

impl Served {
    /// Records a message. Returns its position if a different one was there before.
    fn note(&mut self, shard: u32, message: &Message) -> Option<String> {
        let digest = digest(message);
        let before = *self.0.entry((shard, message.offset)).or_insert(digest);
        (before != digest).then(|| position(shard, message.offset))
    }

    fn shards(&self) -> BTreeSet<u32> {
        self.0.keys().map(|(shard, _)| *shard).collect()
    }

    /// The position of the first message that is missing or different in `other`.
    fn missing_in(&self, other: &Self) -> Option<String> {
        let missing = self.0.iter().find(|(at, digest)| other.0.get(*at) != Some(*digest));
        missing.map(|((shard, offset), _)| position(*shard, *offset))
    }
}

fn position(shard: u32, offset: u64) -> String {
    format!("shard {shard}, offset {offset}")
}

fn digest(message: &Message) -> u64 {
    let mut hasher = DefaultHasher::new();
    message.encode_to_vec().hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::{Member, NodeStatus};

    use super::*;

    fn message(offset: u64, body: &[u8]) -> Message {
        Message { offset, body: body.to_vec(), ..Message::default() }
    }

    #[test]
    fn a_node_that_goes_on_after_a_wrong_bit_is_found() {
        let complaint = Notice::Nothing.complaint(1, 3).expect("it has noticed nothing");
        assert!(complaint.contains("node 2 goes on after 3"), "{complaint}");
        assert_eq!(Notice::Nothing.complaint(1, 0), None, "it has read nothing wrong");
    }

    #[test]
    fn a_node_without_a_status_is_asked_again_and_not_for_ever() {
        let silent = Notice::Silent("it starts".to_owned());
        assert!(Notice::Nothing.is_final(NOTICE_TIMEOUT * 2));
        assert!(!silent.is_final(NOTICE_TIMEOUT * 2));
        assert!(silent.is_final(ANSWER_TIMEOUT * 2));
        assert!(silent.complaint(0, 1).is_some());
    }

    #[test]
    fn a_node_that_ends_for_another_reason_is_found() {
        for code in [None, Some(0), Some(1), Some(101)] {
            assert!(Notice::Ended(code).complaint(0, 1).is_some(), "{code:?}");
        }
        assert_eq!(Notice::Ended(Some(STORAGE_FAILED)).complaint(0, 1), None);
    }

    #[test]
    fn a_replica_may_be_stopped_for_a_wrong_bit_and_not_without_one() {
        let stopped = Notice::Stopped(vec!["shard 5: corrupt".to_owned()]);
        assert_eq!(stopped.complaint(0, 1), None);
        assert!(stopped.complaint(0, 0).is_some());
        assert_eq!(Notice::Reported.complaint(0, 1), None);
        assert!(Notice::Reported.complaint(0, 0).is_some());
    }

    #[test]
    fn what_was_served_with_a_wrong_bit_is_found() {
        let mut sound = Served::default();
        let mut served = Served::default();
        for offset in 0..10 {
            assert_eq!(sound.note(4, &message(offset, b"body")), None);
            let body: &[u8] = if offset == 7 { b"bodx" } else { b"body" };
            assert_eq!(served.note(4, &message(offset, body)), None);
        }
        assert_eq!(served.missing_in(&sound).as_deref(), Some("shard 4, offset 7"));
        assert_eq!(served.note(4, &message(7, b"body")).as_deref(), Some("shard 4, offset 7"));
        served.0.remove(&(4, 7));
        assert_eq!(served.missing_in(&sound), None, "it need not have served everything");
        served.note(4, &message(10, b"body"));
        assert_eq!(served.missing_in(&sound).as_deref(), Some("shard 4, offset 10"));
    }

    #[test]
    fn what_a_node_has_stopped_is_told_apart_from_what_others_have() {
        let of = |number, problems: &[&str]| NodeStatus {
            member: Some(Member { number, ..Member::default() }),
            problems: problems.iter().map(|problem| (*problem).to_owned()).collect(),
            ..NodeStatus::default()
        };
        let nodes = vec![of(1, &["shard 3: a: b"]), of(2, &["meta: c", "shard 12: d"])];
        let status = ClusterStatus { nodes, ..ClusterStatus::default() };
        assert_eq!(shards(&problems(&status, 0)), [3]);
        assert_eq!(shards(&problems(&status, 1)), [12]);
        assert!(Notice::Stopped(problems(&status, 1)).concerns_meta());
        assert!(!Notice::Stopped(problems(&status, 0)).concerns_meta());
        let nodes = vec![of(1, &["it has read a damaged record: a"]), of(2, &["disk is full"])];
        let status = ClusterStatus { nodes, ..ClusterStatus::default() };
        let notices = [0, 1].map(|node| Notice::in_status(&status, node));
        assert_eq!(notices, [Notice::Reported, Notice::Nothing]);
    }
}
