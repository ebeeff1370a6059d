//! The schedule of reports: outages, a failing mail server, a lost leader, a wrong clock and a deleted user.

use std::sync::atomic::{AtomicBool, Ordering};

use drover_core::definitions::{Kind, ReportState};
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_core::json::parse_object;
use futures::FutureExt as _;
use parking_lot::Mutex;

use super::history::paused_clock;
use super::*;
use crate::features::reports::{Mailing, SendReport, Undelivered};

const DAY_MS: u64 = 86_400_000;
const USER: &str = r#"{"role":"viewer"}"#;
const CONTACT: &str =
    r#"{"source":"alarms","url":"smtp://m","contact":{"type":"mail","from":"a@b","to":["c@d"]}}"#;

#[derive(Default)]
struct Server {
    /// Each with the node that has sent it.
    mails: Mutex<Vec<(usize, Mailing)>>,
    is_down: AtomicBool,
    /// It takes the next mail, and never answers.
    hangs: AtomicBool,
    /// It refuses all addresses but `c@d`.
    is_choosy: AtomicBool,
}

async fn hub(count: u32) -> (Vec<Node>, Arc<Server>) {
    let clock = paused_clock();
    let nodes = start_in_memory_with(count, |config| config.clock = Arc::clone(&clock)).await;
    let server = Arc::new(Server::default());
    for (index, node) in nodes.iter().enumerate() {
        let server = Arc::clone(&server);
        let send: SendReport = Arc::new(move |mailing: Mailing| {
            if server.is_down.load(Ordering::Relaxed) {
                return std::future::ready(Err(Undelivered::from("refused".to_owned()))).boxed();
            }
            let is_first = mailing.served.is_empty();
            server.mails.lock().push((index, mailing));
            if server.is_choosy.load(Ordering::Relaxed) {
                let served = is_first.then(|| "c@d".to_owned()).into_iter().collect();
                let undelivered = Undelivered { problem: "e@f:\n550".to_owned(), served };
                return std::future::ready(Err(undelivered)).boxed();
            }
            if server.hangs.swap(false, Ordering::Relaxed) {
                return std::future::pending().boxed();
            }
            std::future::ready(Ok(())).boxed()
        });
        node.cluster.send_reports("UTC", send);
    }
    put(&nodes[0].cluster, Kind::User, USER).await;
    put(&nodes[0].cluster, Kind::Route, CONTACT).await;
    put(&nodes[0].cluster, Kind::Statement, r#"{"sql":"SELECT 1"}"#).await;
    (nodes, server)
}

/// All definitions of these tests are named `a`.
async fn put(cluster: &Cluster, kind: Kind, json: &str) {
    let document = parse_object(json.as_bytes()).expect("JSON");
    Box::pin(cluster.define(kind, "a", Condition::Any, document)).await.expect("accepted");
}

/// Stores a daily report whose last due time was about two hours ago, and returns that time.
async fn put_report(cluster: &Cluster, done: LogTime) -> LogTime {
    let due = LogTime::new((cluster.now().get() / 60_000 - 120) * 60_000);
    let at = iso_time(due)[11..16].to_owned();
    let json = format!(r#"{{"statement":"a","user":"a","contact":"a","at":"{at}"}}"#);
    let user_origin = cluster.definition(Kind::User, "a").expect("a user").origin;
    let state = ReportState { user_origin, done, ..ReportState::default() };
    let document = state.added_to(parse_object(json.as_bytes()).expect("JSON"));
    Box::pin(cluster.define(Kind::Report, "a", Condition::Any, document)).await.expect("accepted");
    due
}

fn state(cluster: &Cluster) -> ReportState {
    let found = cluster.definition(Kind::Report, "a").ok();
    found.and_then(|it| Some(it.report()?.state.clone())).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_the_last_seven_reports_wait_for_the_server_and_go_in_order() {
    let (nodes, server) = Box::pin(hub(1)).await;
    let cluster = &nodes[0].cluster;
    server.is_down.store(true, Ordering::Relaxed);
    let due = put_report(cluster, cluster.now().minus_ms(10 * DAY_MS)).await;
    until("the failure", async || state(cluster).problem == "refused").await;
    let version = cluster.definitions_version();
    let is_quiet = || cluster.definitions_version() == version;
    throughout(Duration::from_secs(6), "a retry writes nothing", is_quiet).await;
    server.is_down.store(false, Ordering::Relaxed);
    until("the last mail", async || state(cluster).done == due).await;
    let sent: Vec<_> = server
        .mails
        .lock()
        .iter()
        .map(|(_, it)| (due.since_ms(it.at) / DAY_MS, it.skipped))
        .collect();
    assert_eq!(sent, [(6, 3), (5, 0), (4, 0), (3, 0), (2, 0), (1, 0), (0, 0)]);
    assert_eq!(state(cluster).problem, "");
}

#[tokio::test(start_paused = true)]
async fn a_report_is_among_the_work_that_a_restore_holds() {
    let (nodes, _server) = Box::pin(hub(1)).await;
    let cluster = &nodes[0].cluster;
    put_report(cluster, cluster.now()).await;
    assert!(cluster.unfinished_work().iter().map(|it| it.kind).eq([Kind::Report]));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_repeats_an_unconfirmed_report_once_with_the_same_id() {
    let (nodes, server) = Box::pin(hub(3)).await;
    server.hangs.store(true, Ordering::Relaxed);
    let due = put_report(&nodes[0].cluster, nodes[0].cluster.now().minus_ms(DAY_MS)).await;
    until("the first mail", async || server.mails.lock().len() == 1).await;
    let leader = server.mails.lock()[0].0;
    nodes[leader].cluster.stop(5_000).await;
    until("the record", async || state(&nodes[(leader + 1) % 3].cluster).done == due).await;
    let mails = server.mails.lock().clone();
    assert_eq!(mails.len(), 2);
    assert_eq!((&mails[1].1.id, mails[1].1.at), (&mails[0].1.id, due));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_does_not_silence_a_report_and_a_deleted_user_stops_it() {
    let (nodes, server) = Box::pin(hub(1)).await;
    let cluster = &nodes[0].cluster;
    put_report(cluster, cluster.now().plus_ms(3_650 * DAY_MS)).await;
    until("the correction", async || state(cluster).done <= cluster.now()).await;
    Box::pin(cluster.delete_definition(Kind::User, "a", Condition::Any)).await.expect("deleted");
    until("the problem", async || state(cluster).problem.contains("was deleted:")).await;
    put(cluster, Kind::User, USER).await;
    until("the next problem", async || state(cluster).problem.contains("a new one")).await;
    Box::pin(cluster.send_report("a", None)).await.expect("a report").expect_err("another user");
    assert!(server.mails.lock().is_empty());

    let stored = cluster.definition(Kind::Report, "a").expect("a report");
    let document = cluster.prepare_report(stored.content.document().clone(), Some(&*stored));
    let confirmed = cluster.define(Kind::Report, "a", Condition::Any, document.expect("legal"));
    Box::pin(confirmed).await.expect("accepted");
    until("the all-clear", async || state(cluster).problem.is_empty()).await;
    for kind in [Kind::Statement, Kind::Route] {
        let deleted = Box::pin(cluster.delete_definition(kind, "a", Condition::Any)).await;
        assert!(deleted.expect_err("in use").to_string().contains("a report needs it"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_address_repeats_no_mail_to_the_others() {
    let (nodes, server) = Box::pin(hub(1)).await;
    let cluster = &nodes[0].cluster;
    server.is_choosy.store(true, Ordering::Relaxed);
    let due = put_report(cluster, cluster.now().minus_ms(DAY_MS)).await;
    until("a retry", async || server.mails.lock().len() >= 2).await;
    assert!(state(cluster).done < due && state(cluster).problem == "e@f: 550");
    server.is_choosy.store(false, Ordering::Relaxed);
    until("the last address", async || state(cluster).done == due).await;
    assert!(server.mails.lock()[1..].iter().all(|(_, it)| it.served == ["c@d"]));
}

#[tokio::test(start_paused = true)]
async fn a_report_that_hangs_delays_no_report_of_another_user() {
    let (nodes, server) = Box::pin(hub(1)).await;
    let cluster = &nodes[0].cluster;
    server.hangs.store(true, Ordering::Relaxed);
    put_report(cluster, cluster.now().minus_ms(DAY_MS)).await;
    until("the first mail", async || server.mails.lock().len() == 1).await;
    let user = parse_object(USER.as_bytes()).expect("JSON");
    let user = Box::pin(cluster.define(Kind::User, "b", Condition::Any, user)).await;
    let other = ReportState { user_origin: user.expect("accepted").origin, ..state(cluster) };
    let json = br#"{"statement":"a","user":"b","contact":"a"}"#;
    let document = other.added_to(parse_object(json).expect("JSON"));
    Box::pin(cluster.define(Kind::Report, "b", Condition::Any, document)).await.expect("accepted");
    until("the other mail", async || server.mails.lock().len() >= 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_report_records_that_its_contact_takes_no_mail_any_more() {
    const HOOK: &str =
        r#"{"source":"alarms","url":"https://h/x","contact":{"type":"alertmanager"}}"#;
    let (nodes, server) = Box::pin(hub(1)).await;
    let cluster = &nodes[0].cluster;
    server.is_down.store(true, Ordering::Relaxed);
    put_report(cluster, cluster.now().minus_ms(DAY_MS)).await;
    put(cluster, Kind::Route, HOOK).await;
    until("the problem", async || state(cluster).problem.contains("not of the type mail")).await;
}
