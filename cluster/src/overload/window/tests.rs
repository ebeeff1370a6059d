//! Tests the order of a window's queue, its size, and the waits that it reports.

use std::pin::pin;

use drover_core::ids::GroupId;
use futures::future::{FutureExt as _, join_all};
use tokio::time::timeout;

use super::*;
use crate::overload::queue::{LOGIN_TURNS, PERIOD};

const PATIENCE: Duration = Duration::from_secs(10);

fn request(name: &str, rank: Rank) -> Request {
    Request { device: name.parse().expect("a legal id"), shard: None, rank, weight: 1 }
}

fn aged(seconds: u64) -> Rank {
    Rank::Age(Duration::from_secs(seconds))
}

async fn enter(window: &Arc<Window>, name: &str, rank: Rank) -> Option<Turn> {
    window.enter(request(name, rank), || false).await
}

fn fill(window: &Arc<Window>) -> Vec<Turn> {
    std::iter::from_fn(|| window.try_enter(1)).collect()
}

/// The order in which these requests pass a window with room for one, if it is full for `wait`.
async fn order(requests: &[(&str, Rank)], wait: Duration) -> String {
    let (window, passed) = (Arc::default(), Mutex::new(String::new()));
    let mut turns = fill(&window);
    let request = async |(name, rank): &(&str, Rank)| {
        let _turn = enter(&window, name, *rank).await.expect("a turn");
        passed.lock().push_str(name);
    };
    let open = async {
        sleep(wait).await;
        window.look(Duration::from_hours(1));
        turns.pop();
    };
    tokio::join!(join_all(requests.iter().map(request)), open);
    passed.into_inner()
}

#[tokio::test(start_paused = true)]
async fn the_youngest_connection_goes_first_and_the_oldest_becomes_the_youngest() {
    let second = Duration::from_secs(1);
    let requests =
        [("o", aged(585)), ("m", aged(60)), ("y", aged(5)), ("L", Rank::Login), ("E", Rank::First)];
    assert_eq!(order(&requests, second).await, "ELymo");
    assert_eq!(order(&requests, PERIOD).await, "EoLym");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_and_a_crowd_of_logins_wait_for_a_quiet_device() {
    let second = Duration::from_secs(1);
    let mut requests = vec![("b", aged(1)); 6];
    requests.push(("q", aged(300)));
    assert_eq!(order(&requests, second).await, "bbbbqbb");
    requests.splice(..6, vec![("L", Rank::Login); 300]);
    assert_eq!(order(&requests, second).await.find('q'), Some(LOGIN_TURNS as usize));
}

/// Devices send every 12 s to a group that answers 100 requests a second, and leave after 20 s without an answer.
#[tokio::test(start_paused = true)]
async fn twice_the_capacity_costs_half_of_the_devices() {
    let (window, group) = (Arc::<Window>::default(), tokio::sync::Mutex::new(()));
    let stays = async |number: u64| {
        let begun = Instant::now() + Duration::from_millis(number * 7 % 2_400 * 5);
        for sample in 0..10 {
            tokio::time::sleep_until(begun + Duration::from_secs(12 * sample)).await;
            let request = async {
                let rank = Rank::Age(Duration::from_millis(number * 100) + begun.elapsed());
                let _turn = enter(&window, &number.to_string(), rank).await;
                let _busy = group.lock().await;
                sleep(Duration::from_millis(10)).await;
            };
            if timeout(Duration::from_secs(20), request).await.is_err() {
                return false;
            }
        }
        true
    };
    let devices = (0..2_400).map(stays).collect::<futures::stream::FuturesUnordered<_>>();
    let stayed: Vec<_> = futures::StreamExt::collect(devices).await;
    let stayed = stayed.iter().filter(|it| **it).count();
    assert!((1_100..1_400).contains(&stayed), "{stayed}");
}

#[tokio::test(start_paused = true)]
async fn a_window_settles_where_answers_take_a_fraction_of_a_second() {
    let window = Arc::<Window>::default();
    let size = || window.0.lock().size;
    // The time of a request is that of all requests in the window.
    for (each_us, requests, expected) in
        [(250, 4, 1_000..=2_000), (800, 4, MIN..=625), (1, 8, MAX..=MAX)]
    {
        let connection = async |_| {
            for _ in 0..requests {
                let turn = enter(&window, "d", Rank::First).await.expect("a turn");
                let took = Duration::from_micros(each_us) * size() as u32;
                sleep(took).await;
                turn.finish(None, took);
            }
        };
        join_all((0..2 * MAX).map(connection)).await;
        assert!(expected.contains(&size()), "{}", size());
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_as_long_as_others_are_answered_and_is_reported_meanwhile() {
    let window = Arc::<Window>::default();
    let _turns = fill(&window);
    let (mut waiting, mut reports) = (pin!(enter(&window, "d", aged(1))), 0);
    for second in 1..=40 {
        assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err(), "{second}");
        if second <= 30 {
            window.0.lock().answered = Instant::now();
        }
        let waits = window.look(PATIENCE);
        assert_eq!(waits.delay.as_secs(), second);
        reports += waits.late.len();
    }
    assert_eq!(reports, 39);
    assert!(matches!(waiting.now_or_never(), Some(None)), "nobody is answered any more");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_given_up_takes_no_turn_and_is_no_delay() {
    let window = Arc::<Window>::default();
    let mut turns = fill(&window);
    assert!(timeout(PATIENCE / 2, enter(&window, "d", aged(1))).await.is_err());
    assert_eq!(window.look(PATIENCE).delay, Duration::ZERO);
    assert!(timeout(PATIENCE / 2, enter(&window, "d", aged(1))).await.is_err());
    turns.pop();
    assert!(!window.is_full());
}

#[tokio::test(start_paused = true)]
async fn a_quick_failure_does_not_widen_the_window() {
    let (window, error) = (Arc::default(), Error::NoLeader { group: GroupId::Meta });
    for turn in fill(&window) {
        turn.finish(Some(&error), Duration::ZERO);
    }
    assert_eq!(fill(&window).len(), START);
}

#[tokio::test(start_paused = true)]
async fn only_the_queue_of_an_overload_waits_for_lost_contact() {
    let (zero, short) = (Duration::ZERO, Duration::from_secs(2));
    for (queued, lost, expected) in [
        (zero, short, zero),
        (OVERLOAD_WAIT, short, short),
        (OVERLOAD_WAIT, PATIENCE, CONTACT_GRACE),
    ] {
        let (window, lost_at) = (Arc::<Window>::default(), Instant::now() + queued);
        let mut turns = fill(&window);
        let mut waiting = pin!(window.enter(request("d", aged(1)), || lost_at.elapsed() < lost));
        assert!(timeout(queued, &mut waiting).await.is_err());
        turns.pop().unwrap().finish(None, QUICK);
        assert!(waiting.await.is_some());
        assert_eq!(lost_at.elapsed().as_secs(), expected.as_secs());
    }
}
