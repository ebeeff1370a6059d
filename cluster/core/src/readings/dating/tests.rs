//! Tests of old data and of wrong clocks, from the bytes of a message to the times of its samples.

use super::*;
use crate::ids::stable_hash;
use crate::readings::clock_watch::ClockWatch;
use crate::readings::samples::{self, Envelope};

/// 2026-10-25T03:00:00Z, in seconds.
const NOW: u64 = 1_792_897_200;
const DAY: u64 = 86_400;
const OLD: u64 = NOW - 100 * DAY;

/// The ages in seconds that samples with these claims get, if they arrive at `now`.
fn ages(watch: &mut ClockWatch, claims: &[u64], now: u64) -> Vec<u64> {
    let rows: Vec<_> = claims.iter().map(|ts| format!(r#"{{"ts": {ts}, "t": 1}}"#)).collect();
    let (body, received) = (format!("[{}]", rows.join(",")), LogTime::new(now * 1_000));
    let read = |dating: Option<&str>| {
        samples::of(body.as_bytes(), &Envelope { received, dating, ..Envelope::default() })
    };
    let claims = Doubt::of(body.as_bytes(), None, &Layout::default(), received)
        .and_then(|_| Claims::of(&read(None), received));
    let dating = claims.and_then(|it| watch.date(&it, stable_hash(body.bytes()), received));
    let all = read(dating.as_ref().map(Dating::encode).as_deref());
    if let Some(bounds) = dating.map(|it| it.times(received)) {
        assert!(all.iter().any(|it| it.time == *bounds.start()), "{body}");
    }
    all.iter().map(|sample| received.since_ms(sample.time) / 1_000).collect()
}

#[test]
fn a_batch_keeps_its_dates_or_else_its_spacing() {
    for (claims, expected) in [
        (vec![OLD, OLD + 60], vec![100 * DAY, 100 * DAY - 60]),
        (vec![OLD, NOW - 60], vec![100 * DAY, 60]),
        (vec![NOW + 7_080, NOW + 7_140, NOW + 7_200], vec![120, 60, 0]),
        (vec![NOW - 3_600, NOW, NOW + 3_600, NOW + 7_200], vec![10_800, 7_200, 3_600, 0]),
        (vec![NOW - 120, NOW - 60, NOW + 3_600], vec![120, 60, 0]),
        (vec![220, 160, 100], vec![0, 60, 120]),
        (vec![100, 160, NOW - 600, NOW], vec![660, 600, 600, 0]),
        (vec![946_684_800], vec![0]),
    ] {
        assert_eq!(ages(&mut ClockWatch::default(), &claims, NOW), expected, "{claims:?}");
    }
}

#[test]
fn old_dates_count_at_their_arrival_after_a_minute_unless_they_outrun_it() {
    for (step, is_wrong) in [(0, true), (3, true), (10, true), (10_000, true), (600, false)] {
        let mut watch = ClockWatch::default();
        for count in 0..200 {
            let age = ages(&mut watch, &[OLD - 100 * DAY + count * step], NOW + count * 10)[0];
            assert_eq!(age == 0, is_wrong && count >= 6, "message {count}, {step} s apart");
        }
    }
}

#[test]
fn the_second_message_of_a_sleeper_shows_its_wrong_clock_and_a_resumed_upload_does_not() {
    for (advance, age) in [(3_610, 0), (60, 100 * DAY + 3_540)] {
        let mut watch = ClockWatch::default();
        assert_eq!(ages(&mut watch, &[OLD], NOW), [100 * DAY]);
        assert_eq!(ages(&mut watch, &[OLD + advance], NOW + 3_600), [age]);
    }
}

#[test]
fn a_batch_that_is_sent_again_stays_at_its_dates() {
    let mut watch = ClockWatch::default();
    for later in [0, 60, 120, 180] {
        assert_eq!(ages(&mut watch, &[OLD - 1, OLD], NOW + later)[1], 100 * DAY + later);
    }
}

#[test]
fn the_backlog_of_a_clock_with_a_known_error_is_late_and_a_restart_is_not() {
    let mut watch = ClockWatch::default();
    for (uptime, later, age) in [
        (0, 0, 0),
        (60, 60, 0),
        (120, 120, 0),
        (180, 3_600, 3_420),
        (1_800, 3_601, 1_801),
        (3_600, 3_602, 0),
        (5, 7_200, 0),
    ] {
        assert_eq!(ages(&mut watch, &[uptime], NOW + later), [age], "{uptime}");
    }
}

#[test]
fn a_loose_form_is_a_time_only_in_a_message_with_the_property() {
    let received = LogTime::new(NOW * 1_000);
    for text in ["2026-10-25T03:59:00+0100", "2026-10-25 03:59+01", "2026-10-25T02:59Z"] {
        let body = format!(r#"{{"Time" : "{text}", "t": 1}}"#);
        let doubt = Doubt::of(body.as_bytes(), None, &Layout::default(), received);
        assert_eq!(doubt, Some(Doubt::Loose(received.minus_ms(3 * 3_600_000))));
        let age = |dating| {
            let envelope = Envelope { received, dating, ..Envelope::default() };
            received.since_ms(samples::of(body.as_bytes(), &envelope)[0].time)
        };
        assert_eq!([None, Some("")].map(age), [0, 60_000], "{text}");
    }
}
