//! Back-tests: methods of the [`Cluster`] handle that show what a rule would have done with the stored messages, and how two of its
//! versions differ. Devices are chosen by their present twins. Nothing is done.
//!
//! The rule of a scope is tested through a handle with that scope, so it reads only what the scope may read.

mod columns;
mod explain;
mod names;
mod readiness;
mod replay;

use std::sync::Arc;

use drover_core::definitions::{Definition, Geofences, Kind, Rule, Scope, Share, owner};
use drover_core::document::Object;
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::query::holds::HoldsByType;
use drover_core::rules::backtest::{Backtest, Backtester};

pub use self::explain::Explain;
pub use self::names::NameCheck;
pub use self::readiness::Readiness;
use self::replay::Replay;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::streams::GetOutages;
use crate::wire::zones;

/// What two versions of a rule decide about the same messages.
#[derive(Debug, Clone)]
pub struct Comparison {
    pub since: LogTime,
    /// The draft, or the canary.
    pub candidate: Backtest,
    /// `None`: the canary has no stable version.
    pub present: Option<Backtest>,
    /// What a canary would have done on the other devices.
    pub rest: Option<Backtest>,
}

/// The messages that are tested. It is fixed first, so that all versions get the same ones.
pub(crate) struct Period {
    since: LogTime,
    until: LogTime,
    /// Later samples do not count. Without it, those of a clock that is ahead do.
    end: Option<LogTime>,
    ends: Vec<(ShardId, Offset)>,
}

impl Period {
    fn ending_at(self, end: Option<LogTime>) -> Self {
        Self { until: end.map_or(self.until, |end| end.min(self.until)), end, ..self }
    }
}

impl Cluster {
    /// Tests a rule on all of its devices, from `since` on. It may be off.
    pub async fn backtest(&self, document: &Object, since: LogTime) -> Result<Backtest, Error> {
        self.backtest_until(document, since, None).await
    }

    /// The same up to a time. `None`: up to now.
    pub async fn backtest_until(
        &self,
        document: &Object,
        since: LogTime,
        end: Option<LogTime>,
    ) -> Result<Backtest, Error> {
        let (rule, period) = (self.bound_rule(document)?, self.period(since).await?);
        self.try_out(&rule, Share::ALL, &period.ending_at(end)).await
    }

    /// Compares a draft with the rule that is defined; without one, the canary of the rule with its stable version. By default since
    /// the rule was changed, and up to now.
    pub async fn compare_rule(
        &self,
        name: &str,
        draft: Option<&Object>,
        since: Option<LogTime>,
        end: Option<LogTime>,
    ) -> Result<Comparison, Error> {
        let Definition { content, changed, .. } = &*self.definition(Kind::Rule, name)?;
        let (defined, since) = (self.bound_rule(content.document())?, since.unwrap_or(*changed));
        if end.is_some_and(|end| end < since) {
            let problem = "it is before the start of the comparison".to_owned();
            return Err(Error::Invalid { field: "until".to_owned(), problem });
        }
        let period = self.period(since).await?.ending_at(end);
        if let Some(draft) = draft {
            let draft = self.within(defined.scope.as_ref()).bound_rule(draft)?;
            let candidate = self.try_out(&draft, Share::ALL, &period).await?;
            let present = Some(self.try_out(&defined, Share::ALL, &period).await?);
            return Ok(Comparison { since, candidate, present, rest: None });
        }
        if !defined.is_enabled || defined.canary == 100 {
            let problem = format!(
                "the rule {name} has no canary: switch it on for a part of its devices first"
            );
            return Err(Error::Invalid { field: "name".to_owned(), problem });
        }
        let share = Share::first(defined.canary);
        let candidate = self.try_out(&defined, share, &period).await?;
        let present = match &defined.stable {
            Some(stable) => Some(self.try_out(stable, share, &period).await?),
            None => None,
        };
        let rest = Some(self.try_out(&defined, Share::after(defined.canary), &period).await?);
        Ok(Comparison { since, candidate, present, rest })
    }

    /// Reads a rule, with the geofences as they are now.
    fn bound_rule(&self, document: &Object) -> Result<Rule, Error> {
        let mut rule = parse_rule(document, self.scope())?;
        Geofences::new(&self.all_definitions(Kind::Geofence))
            .bind_rule(&mut rule)
            .map_err(|wrong| Error::Invalid { field: wrong.path, problem: wrong.problem })?;
        Ok(rule)
    }

    fn tester(&self, rule: &Rule, share: Share, since: LogTime) -> Backtester {
        let types = HoldsByType::new(&self.shared.groups.definitions().all_of(Kind::DeviceType));
        Backtester::new(rule, share, since, zones::local_time).with_types(&Arc::new(types))
    }

    pub(crate) async fn period(&self, since: LogTime) -> Result<Period, Error> {
        let meta = self.meta().ok_or(Error::NotInitialized)?;
        let mut period = Period { since, until: self.now(), end: None, ends: Vec::new() };
        for shard in meta.shard_count.shards() {
            period.ends.push((shard, self.stream_state(shard).await?.next));
        }
        Ok(period)
    }

    pub(crate) async fn try_out(
        &self,
        rule: &Rule,
        share: Share,
        period: &Period,
    ) -> Result<Backtest, Error> {
        let end = period.end.unwrap_or(LogTime::new(u64::MAX));
        let mut tester = self.tester(rule, share, period.since).ending_at(end);
        let cluster = self.within(rule.scope.as_ref());
        for (shard, end) in &period.ends {
            tester.set_outages(self.unscoped().read(*shard, GetOutages).await?);
            Replay::new(&cluster, *shard, (*end, period.until), rule, &mut tester).run().await?;
        }
        Ok(tester.finish())
    }
}

/// Reads a rule, and checks what the core cannot. A `scope` becomes its owner.
fn parse_rule(document: &Object, scope: Option<&Scope>) -> Result<Rule, Error> {
    let mut document = document.clone();
    if let Some(scope) = scope {
        document.remove(owner::SHARED);
        document.extend([scope.member()]);
    }
    let rule = Rule::parse(&document)
        .map_err(|wrong| Error::Invalid { field: wrong.path, problem: wrong.problem })?;
    zones::check(&rule)
        .map_err(|wrong| Error::Invalid { field: wrong.field, problem: wrong.problem })?;
    Ok(rule)
}
