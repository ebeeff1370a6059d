//! The targets of rules, as people see them: checks of a new rule, and the causes in a target's log.

use std::time::Duration;

use drover_core::change::Refusal;
use drover_core::definitions::{Kind, Rule};
use drover_core::document::Object;
use drover_core::event::Event;
use drover_core::ids::DeviceId;
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::operations::ActionRecord;
use drover_core::rules::conflicts::contested;
use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::streams::ReadLimits;
use crate::wire::record;

const CAUSES_AT_ONCE: usize = 16;
/// A page of a log waits this long for the shards of its sources.
const CAUSES_WAIT: Duration = Duration::from_secs(2);

impl Cluster {
    /// Refuses to enable a rule for a new target that does not exist. A rule whose target was deleted can still be edited.
    pub async fn check_targets(&self, name: &str, document: &Object) -> Result<(), Error> {
        let Ok(rule) = Rule::parse(document) else { return Ok(()) };
        let former = self.definition(Kind::Rule, name).ok();
        let former = former.as_ref().and_then(|it| it.rule());
        let is_new = |target: &DeviceId| {
            former.is_none_or(|it| it.versions().all(|(it, _)| !it.to.contains(target)))
        };
        let mut new = Vec::new();
        for (version, _) in rule.versions() {
            new.extend(version.to.iter().filter(|target| is_new(target)).cloned());
        }
        for target in new {
            if let Some(problem) = self.target_problem(&target).await? {
                return Err(Error::Invalid { field: "to".to_owned(), problem });
            }
        }
        Ok(())
    }

    /// Names the targets that do not exist, and the enabled rules that can undo the actions of this one.
    pub async fn target_warnings(
        &self,
        name: &str,
        document: &Object,
    ) -> Result<Vec<String>, Error> {
        let Ok(rule) = Rule::parse(document) else { return Ok(Vec::new()) };
        let mut warnings = Vec::new();
        for target in &rule.to {
            warnings.extend(self.target_problem(target).await?);
        }
        for other in self.all_definitions(Kind::Rule).iter().filter(|it| it.name != name) {
            let mut versions = other.rule().into_iter().flat_map(Rule::versions);
            if let Some(target) = versions.find_map(|(version, _)| contested(&rule, version)) {
                warnings.push(format!(
                    "the rule {} also acts on {target}, and the later action wins: join the conditions in one rule",
                    other.name
                ));
            }
        }
        Ok(warnings)
    }

    async fn target_problem(&self, target: &DeviceId) -> Result<Option<String>, Error> {
        match self.device(target).await {
            Ok(_) => Ok(None),
            Err(Error::Refused(refusal)) if refusal == Refusal::not_found(target) => {
                Ok(Some(refusal.to_string()))
            }
            Err(error) => Err(error),
        }
    }

    /// Adds the source and its readings to the actions in a log. An action stays as it is if the source is outside the caller's
    /// scope, if its record is erased, or if its shard does not answer.
    pub async fn add_causes(&self, page: &mut [StoredMessage]) {
        let deadline = Instant::now() + CAUSES_WAIT;
        let mut actions = Vec::new();
        for item in page {
            if let Some(action) = action(item).filter(|it| it.cause.is_some()) {
                actions.push((item, action));
            }
        }
        for part in actions.chunks_mut(CAUSES_AT_ONCE) {
            let mut reads = Vec::new();
            for (item, action) in part {
                reads.push(self.add_cause(item, action));
            }
            if timeout_at(deadline, join_all(reads)).await.is_err() {
                return;
            }
        }
    }

    async fn add_cause(&self, item: &mut StoredMessage, shown: &ActionRecord) -> Option<()> {
        let (shard, offset) = shown.cause?;
        let sources = Sources::of(Source::Commands);
        let limits = ReadLimits { messages_max: 1, bytes_max: 64 * 1024, wait_ms: 0, sources };
        let page = self.read_stream(shard, offset, limits).await.ok()?;
        let found = page.messages.into_iter().find(|it| it.offset == offset)?;
        let trigger = action(&found)?.trigger;
        let shown = ActionRecord { source: Some(found.device), trigger, ..shown.clone() };
        item.message.0 = record::encode(&Event::RuleActed(Box::new(shown)));
        Some(())
    }
}

fn action(item: &StoredMessage) -> Option<ActionRecord> {
    if item.source != Source::Commands {
        return None;
    }
    let event = record::decode::<Event>(item.message.0.clone()).ok()?;
    if let Event::RuleActed(action) = event { Some(*action) } else { None }
}
