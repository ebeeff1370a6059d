//! Plants each violation in a short history, beside the histories that are legal.

use super::*;

const NONE: [&str; 0] = [];

fn publish(checker: &mut Checker, topic: &str, qos: u8, count: u64) {
    for _ in 0..count {
        let number = checker.send(topic, qos);
        checker.acknowledged(topic, number);
    }
}

fn subscriber(kind: Kind) -> Checker {
    let mut checker = Checker::default();
    checker.subscribing("reader", kind, "a/");
    checker.subscribed("reader");
    checker
}

/// The broken promises, except those about retained messages that only the end shows.
fn broken(checker: &Checker) -> Vec<&'static str> {
    let all = checker.found.violations.iter().cloned().chain(checker.missing());
    all.map(|violation| violation.invariant).collect()
}

/// A subscriber gets these of three acknowledged messages.
fn after(kind: Kind, qos: u8, numbers: &[u64]) -> Vec<&'static str> {
    let mut checker = subscriber(kind);
    publish(&mut checker, "a/b", qos, 3);
    for number in numbers {
        checker.received("reader", "a/b", *number, false);
    }
    broken(&checker)
}

#[test]
fn a_message_that_is_missed_overtaken_or_repeated_at_qos_2_is_found() {
    assert_eq!(after(Kind::Exact, 2, &[1, 2, 3]), NONE);
    assert_eq!(after(Kind::Exact, 2, &[1, 2]), [ARRIVES]);
    assert_eq!(after(Kind::Exact, 2, &[2, 3]), [ARRIVES, ARRIVES]);
    assert_eq!(after(Kind::Exact, 2, &[1, 2, 2, 3]), [ONCE]);
    assert_eq!(after(Kind::Exact, 1, &[1, 2, 1, 2, 3]), NONE);
    assert_eq!(after(Kind::Repeating, 2, &[1, 2, 1, 2, 3]), NONE);
    assert_eq!(after(Kind::Repeating, 1, &[1, 3, 2]), [IN_ORDER]);
    assert_eq!(after(Kind::Group, 2, &[3, 1, 3, 2]), NONE);
    assert_eq!(after(Kind::Group, 2, &[3, 1]), [ARRIVES]);
}

#[test]
fn a_message_without_an_acknowledgement_may_be_missing_and_a_session_may_not() {
    let mut checker = subscriber(Kind::Exact);
    checker.send("a/b", 2);
    checker.resumed("reader", true);
    assert_eq!(broken(&checker), NONE);
    checker.resumed("reader", false);
    assert_eq!(broken(&checker), [ARRIVES]);
}

#[test]
fn a_retained_message_that_is_old_late_or_missing_is_found() {
    // 1 and 2 are acknowledged before the SUBSCRIBE, 3 before the SUBACK, and 4 and 5 after it.
    let probed = |deliveries: &[(u64, bool)]| {
        let mut checker = Checker::default();
        publish(&mut checker, "a/b", 1, 2);
        checker.subscribing("probe", Kind::Probe, "");
        publish(&mut checker, "a/b", 1, 1);
        checker.subscribed("probe");
        publish(&mut checker, "a/b", 1, 2);
        for (number, is_retained) in deliveries {
            checker.received("probe", "a/b", *number, *is_retained);
        }
        assert_eq!(checker.verdict().violations.last().map(|it| it.invariant), Some(RETAINED));
        broken(&checker)
    };
    assert_eq!(probed(&[(2, true), (3, false)]), NONE);
    assert_eq!(probed(&[(3, true), (4, false)]), NONE);
    assert_eq!(probed(&[(1, true)]), [RETAINED]);
    assert_eq!(probed(&[(4, false), (3, true)]), [RETAINED]);
    assert_eq!(probed(&[(2, true), (4, false)]), [IN_ORDER]);
    assert_eq!(probed(&[(5, false)]), [ARRIVES]);
}

#[test]
fn at_qos_2_a_message_counts_as_retained_once_it_was_delivered() {
    let mut checker = Checker::default();
    publish(&mut checker, "a/b", 2, 2);
    for (number, expected) in [(1, &[][..]), (2, &[]), (1, &[RETAINED])] {
        checker.subscribing("probe", Kind::Probe, "");
        checker.subscribed("probe");
        checker.received("probe", "a/b", number, true);
        assert_eq!(broken(&checker), expected);
    }
    assert_eq!(checker.unretained().count(), 0);
}

#[test]
fn a_will_that_is_missing_or_comes_twice_is_found() {
    // The outcome of the first connection is unknown, and the second one has broken.
    let mourned = |numbers: &[u64]| {
        let mut checker = subscriber(Kind::Exact);
        checker.will("a/will");
        let second = checker.will("a/will");
        checker.broken("a/will", second);
        for number in numbers {
            checker.received("reader", "a/will", *number, false);
        }
        broken(&checker)
    };
    assert_eq!(mourned(&[2]), NONE);
    assert_eq!(mourned(&[2, 1]), NONE);
    assert_eq!(mourned(&[1]), [ONE_WILL]);
    assert_eq!(mourned(&[1, 2, 1]), [ONE_WILL]);
}

#[test]
fn a_delivery_that_no_grant_covers_is_found() {
    for (topic, number) in [("secret", 1), ("a/forged", 0), ("a/b", 2)] {
        let mut checker = subscriber(Kind::Repeating);
        publish(&mut checker, "secret", 1, 1);
        checker.send("a/b", 1);
        checker.received("reader", topic, number, false);
        assert_eq!(broken(&checker), [GRANTED], "{topic}");
    }
}

#[test]
fn a_message_that_has_lost_its_properties_is_found() {
    let mut checker = Checker::default();
    checker.forwarded("reader", "a/b", true);
    assert_eq!(broken(&checker), NONE);
    checker.forwarded("reader", "a/b", false);
    assert_eq!(broken(&checker), [FORWARDED]);
}
