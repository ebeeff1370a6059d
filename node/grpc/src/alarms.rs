//! The gRPC service `drover.admin.v1.Alarms`: alarms, and tests of rules.

use std::sync::LazyLock;

use drover_cluster::admission::{Pool, PoolPermit};
use drover_cluster::features::rules::Explain;
use drover_cluster::hub::alarms::AlarmPage;
use drover_cluster::hub::audit::current_holder;
use drover_cluster::sessions::LiveReader;
use drover_core::definitions::Kind;
use drover_core::document::Object;
use drover_core::event::{Event, Happened};
use drover_core::ids::LogTime;
use drover_core::message::{Live, Source, Sources};
use drover_edge::service::stream_guard::Guard;
use drover_proto::admin::alarms_server::Alarms;
use drover_proto::admin::{
    CheckRuleRequest, CheckRuleResponse, CompareRuleRequest, CompareRuleResponse,
    ExplainRuleRequest, ExplainRuleResponse, HandleAlarmRequest, HandleAlarmResponse,
    ListAlarmsRequest, ListAlarmsResponse, TestContactRequest, TestContactResponse,
    TestRuleRequest, TestRuleResponse, WatchAlarmsRequest, WatchAlarmsResponse,
};
use futures::StreamExt as _;
use futures::stream;
use tonic::{Request, Response, Status};

use super::auth::caller;
use super::convert::{self, alarms, devices, documents, explanations};
use super::service::{Reply, Responses, Service, shard_count};
use super::status;

/// Tests of rules that run at once. Each takes a core and the memory of a segment; others wait until their deadlines.
static TESTS: LazyLock<Pool> = LazyLock::new(|| Pool::new("back-tests", 2));

async fn test_turn() -> PoolPermit {
    TESTS.take(&current_holder(), 1).await
}

#[tonic::async_trait]
impl Alarms for Service {
    type WatchAlarmsStream = Responses<WatchAlarmsResponse>;

    async fn list_alarms(&self, request: Request<ListAlarmsRequest>) -> Reply<ListAlarmsResponse> {
        let ListAlarmsRequest {
            device_id,
            module_id,
            include_cleared,
            include_suppressed,
            page_size,
            page_token,
            time,
        } = request.into_inner();
        let at = convert::optional_time("time", time).map_err(status::of)?;
        let AlarmPage { alarms, next } = if device_id.is_empty() {
            let limit = convert::page_size(page_size).map_err(status::of)?;
            let shards = shard_count(&self.cluster)?;
            let from = devices::page_start(&page_token, shards).map_err(status::of)?;
            match at {
                Some(at) => self.fleet_cache.at(at).await.map_err(status::of)?.alarms(from, limit),
                None => self.cluster.alarms(from, limit).await.map_err(status::of)?,
            }
        } else {
            let device = convert::identity(&device_id, &module_id).map_err(status::of)?;
            if let Some(at) = at {
                let _turn = super::past::READS.take(&current_holder(), 1).await;
                let then = self.cluster.past(&device, at).await.map_err(status::of)?;
                let open = then.alarms.iter().map(|open| (device.clone(), (*open.alarm).clone()));
                AlarmPage { alarms: open.collect(), next: None }
            } else {
                self.cluster.alarms_of(&device).await.map_err(status::of)?
            }
        };
        let wanted = alarms.into_iter().filter(|(_, alarm)| include_cleared || alarm.is_listed());
        let wanted =
            wanted.filter(|(_, alarm)| include_suppressed || alarm.suppressed_by().is_none());
        Ok(Response::new(ListAlarmsResponse {
            alarms: wanted.map(|(device, alarm)| alarms::alarm(&device, alarm)).collect(),
            next_page_token: next.map(devices::page_token).unwrap_or_default(),
        }))
    }

    async fn watch_alarms(
        &self,
        request: Request<WatchAlarmsRequest>,
    ) -> Reply<Self::WatchAlarmsStream> {
        let guard = self.readers.guard(caller(&request))?;
        let live = self.cluster.live(Sources::of(Source::Alarms)).await;
        let responses = stream::try_unfold((live, guard), |(mut live, guard)| async move {
            let response = guard.unless_stopped(next(&mut live, &guard)).await?;
            Ok(response.map(|response| (response, (live, guard))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn handle_alarm(
        &self,
        request: Request<HandleAlarmRequest>,
    ) -> Reply<HandleAlarmResponse> {
        let by = caller(&request).author(&request.get_ref().by);
        let HandleAlarmRequest { device_id, module_id, rule, handling, .. } = request.into_inner();
        let device = convert::identity(&device_id, &module_id).map_err(status::of)?;
        let handling = alarms::handling(handling, self.cluster.now()).map_err(status::of)?;
        let handled = self.cluster.handle_alarm(&device, &rule, &by, handling).await;
        handled.map_err(status::of)?;
        Ok(Response::new(HandleAlarmResponse {}))
    }

    async fn test_contact(
        &self,
        request: Request<TestContactRequest>,
    ) -> Reply<TestContactResponse> {
        let sent = self.cluster.test_contact(&request.get_ref().name).await.map_err(status::of)?;
        sent.map_err(|error| {
            Status::failed_precondition(format!("the test was not delivered: {error}"))
        })?;
        Ok(Response::new(TestContactResponse {}))
    }

    async fn test_rule(&self, request: Request<TestRuleRequest>) -> Reply<TestRuleResponse> {
        let TestRuleRequest { name, document, since, until } = request.into_inner();
        let _memory = self.lease_json(&[&document]).await?;
        let (since, until) = explanations::period(since, until).map_err(status::of)?;
        let document = self.given_rule(&name, &document)?;
        let _turn = test_turn().await;
        let test =
            self.cluster.backtest_until(&document, since, until).await.map_err(status::of)?;
        Ok(Response::new(alarms::backtest(test)))
    }

    async fn compare_rule(
        &self,
        request: Request<CompareRuleRequest>,
    ) -> Reply<CompareRuleResponse> {
        let CompareRuleRequest { name, document, since, until } = request.into_inner();
        let _memory = self.lease_json(&[&document]).await?;
        let since = convert::optional_time("since", since).map_err(status::of)?;
        let until = convert::optional_time("until", until).map_err(status::of)?;
        let draft = documents::object("document", &document).map_err(status::of)?;
        let _turn = test_turn().await;
        let compared = self.cluster.compare_rule(&name, draft.as_ref(), since, until).await;
        Ok(Response::new(alarms::comparison(compared.map_err(status::of)?)))
    }

    async fn check_rule(&self, request: Request<CheckRuleRequest>) -> Reply<CheckRuleResponse> {
        let CheckRuleRequest { name, document } = request.into_inner();
        let _memory = self.lease_json(&[&document]).await?;
        let document = self.given_rule(&name, &document)?;
        let checked = self.cluster.check_rule(&document).await.map_err(status::of)?;
        let warnings = self.cluster.target_warnings(&name, &document).await.map_err(status::of)?;
        let readiness = self.cluster.rule_readiness(&document).await.map_err(status::of)?;
        let readiness = Some(explanations::readiness(&readiness));
        Ok(Response::new(CheckRuleResponse { warnings, readiness, ..alarms::name_check(checked) }))
    }

    async fn explain_rule(
        &self,
        request: Request<ExplainRuleRequest>,
    ) -> Reply<ExplainRuleResponse> {
        let request = request.into_inner();
        let _memory = self.lease_json(&[&request.document]).await?;
        let id = convert::identity(&request.device_id, &request.module_id).map_err(status::of)?;
        let part = explanations::part(&request).map_err(status::of)?;
        let document = self.given_rule(&request.name, &request.document)?;
        let _turn = test_turn().await;
        let found = Box::pin(self.cluster.explain_rule(&document, &id, part)).await;
        let (found, mut standing) = (found.map_err(status::of)?, None);
        if let (Some(found), Explain::Period { since, until }) = (&found, part) {
            let period = since..until.unwrap_or(LogTime::new(u64::MAX));
            let real = self.cluster.rule_standing((&request.name, &document), &id, found, period);
            standing = Some(Box::pin(real).await.map_err(status::of)?);
        }
        Ok(Response::new(explanations::explanation(found, standing)))
    }
}

impl Service {
    /// The rule in `document`, or else the one that is defined under `name`.
    fn given_rule(&self, name: &str, document: &str) -> Result<Object, Status> {
        if let Some(mut given) = documents::object("document", document).map_err(status::of)? {
            self.cluster.fill_zones(Kind::Rule, name, &mut given);
            return Ok(given);
        }
        let rule = self.cluster.definition(Kind::Rule, name).map_err(status::of)?;
        Ok(rule.content.document().clone())
    }
}

/// The next change. Checks every few seconds whether the caller is still authorized.
async fn next(live: &mut LiveReader, guard: &Guard) -> Result<Option<WatchAlarmsResponse>, Status> {
    while let Some(live) = guard.wait(live.next()).await? {
        if let Some(response) = response(live) {
            return Ok(Some(response));
        }
    }
    Ok(None)
}

/// `None`: it says nothing about alarms, or a group holds the alarm.
pub(super) fn response(live: Live) -> Option<WatchAlarmsResponse> {
    match live {
        Live::Event(Happened { device, at, event: Event::AlarmChanged { step, alarm } })
            if alarm.suppressed_by().is_none() =>
        {
            let change = alarms::change(&device, at, step, (*alarm).clone());
            Some(WatchAlarmsResponse { changes: vec![change], missed: 0 })
        }
        Live::Missed(missed) if missed > 0 => {
            Some(WatchAlarmsResponse { changes: Vec::new(), missed })
        }
        Live::Event(_) | Live::Missed(_) | Live::Messages(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use drover_cluster::hub::audit::acting;
    use drover_core::audit::{Actor, ActorKind, Protocol};
    use futures::FutureExt as _;

    use super::test_turn;

    #[test]
    fn a_flood_of_back_tests_does_not_delay_another_user() {
        let turn = |user: &str| {
            let actor = Actor::new(ActorKind::User, user, "10.0.0.7", Protocol::Grpc);
            Box::pin(acting(actor, test_turn()))
        };
        let running = turn("greedy").now_or_never().expect("the pool is free");
        let mut flood: Vec<_> = (0..100).map(|_| turn("greedy")).collect();
        assert!(flood.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        assert!(turn("ada").now_or_never().is_some());
        drop(running);
        assert!(flood.remove(0).now_or_never().is_some());
    }
}
