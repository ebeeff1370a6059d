//! How often the sequential test stops a campaign, if it looks after every single event. `docs/reference/firmware.md` has the rates.

use std::collections::BTreeSet;
use std::ops::Range;

use proptest::test_runner::Config;

use super::fleet::Dice;
use crate::firmware::gate::{Share, evidence};

const FLEET: u32 = 10_000;
/// The updated devices in the phases that are compared.
const PHASES: [u32; 2] = [100, 1_000];
/// As by default.
const SIGNALS: usize = 4;

/// The phase in which the test stops. Each device is affected with the probability `background`, and an updated one also with
/// `harm`. Phase 2 keeps the events of phase 1, and adds those of the devices that it updates.
fn stops_in(dice: &Dice, background: f64, harm: f64) -> Option<usize> {
    let (mut affected, mut before) = (BTreeSet::<u32>::new(), 0);
    for (phase, size) in (1..).zip(PHASES) {
        let mut events = draw(dice, 0..FLEET, background / 2.0);
        events.extend(draw(dice, before..size, harm));
        events.sort_by_cached_key(|_| dice.below(u64::MAX));
        let [mut updated, mut others] = [0..size, size..FLEET].map(|group| Share {
            devices: group.len() as u32,
            affected: affected.range(group).count() as u32,
        });
        for device in events {
            let group = if device < size { &mut updated } else { &mut others };
            group.affected += u32::from(affected.insert(device));
            if evidence::percent(evidence::weigh(&[(updated, others)]), SIGNALS) == 100 {
                return Some(phase);
            }
        }
        before = size;
    }
    None
}

/// Each of the devices with this probability. The gaps between them have a geometric distribution.
#[expect(clippy::cast_sign_loss, reason = "a gap is not negative")]
fn draw(dice: &Dice, devices: Range<u32>, probability: f64) -> Vec<u32> {
    let gap = || (dice.share().ln() / (-probability).ln_1p()) as u32;
    let next = |device: &u32| device.checked_add(1)?.checked_add(gap());
    let drawn = std::iter::successors(devices.start.checked_add(gap()), next);
    drawn.take_while(|device| probability > 0.0 && *device < devices.end).collect()
}

/// `PROPTEST_CASES` is the number of seeds.
#[test]
#[expect(clippy::print_stdout, reason = "it prints the table of the guide")]
fn chance_rarely_stops_a_campaign_and_harm_rarely_passes() {
    let seeds = Config::default().cases;
    let dice = Dice::default();
    for (background, harm, stopped_per_mille) in [
        (0.001, 0.0, 0..=10),
        (0.01, 0.0, 0..=10),
        (0.1, 0.0, 0..=10),
        (0.001, 0.005, 0..=1000),
        (0.001, 0.01, 500..=1000),
        (0.001, 0.03, 990..=1000),
        (0.01, 0.03, 500..=1000),
    ] {
        let mut stops = [0; 3];
        (0..seeds).for_each(|_| stops[stops_in(&dice, background, harm).unwrap_or(0)] += 1);
        let [passed, first, second] = stops;
        println!(
            "background {background}, harm {harm}: phase 1 {first}, phase 2 {second}, passed {passed}"
        );
        assert!(stopped_per_mille.contains(&(1000 * (first + second) / seeds)));
    }
}
