//! Runs each target on its seeds, on a fixed series of mutations of them, and on variants that take much memory.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{panic, thread};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::*;

/// Values at the limits of numbers, times and encodings. They replace a word of the input.
const EXTREMES: &[&[u8]] = &[
    b"",
    b"0",
    b"-1",
    b"4294967295",
    b"9223372036854775807",
    b"18446744073709551615",
    b"1e999",
    b"9999-12-31T23:59:59-23:59",
    b"0000-01-01T00:00:00+23:59",
    b"null",
    b"[]",
    b"%",
    b"%ff",
    b"\\ud800",
    "\u{130}\u{1f600}".as_bytes(),
    b"\0",
    b"\xff\xff\xff\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
];

/// Memory is measured for the whole process, which `cargo test` shares between tests.
static MEASURING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

fn mutate(input: &mut Vec<u8>, random: &mut StdRng) {
    let start = random.random_range(0..=input.len());
    let end = input.len().min(start + random.random_range(1..=12));
    match random.random_range(0..8) {
        0 => input.truncate(start),
        1 => drop(input.drain(start..end)),
        2 => {
            drop(input.splice(start..start, input[start..end].repeat(random.random_range(1..300))));
        }
        3 | 4 => input.iter_mut().skip(start).take(1).for_each(|byte| *byte = random.random()),
        _ => {
            let is_outside = |byte: &u8| !byte.is_ascii_alphanumeric();
            let start = input[..start].iter().rposition(is_outside).map_or(0, |index| index + 1);
            let length = input[start..].iter().position(is_outside).unwrap_or(input.len() - start);
            input.splice(
                start..start + length,
                EXTREMES.choose(random).expect("some").iter().copied(),
            );
        }
    }
}

fn try_all(targets: &[Target], mutations: usize) {
    let _alone = MEASURING.lock();
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        // Other tests can run in this process. Their threads have their names.
        HAS_PANICKED
            .fetch_or(!thread::current().name().unwrap_or("").contains("::"), Ordering::Relaxed);
        print(panic);
    }));
    let folder = tempfile::tempdir().expect("a folder");
    let lab = Lab::new(folder.path().to_owned());
    let mut refused = Vec::new();
    for target in targets {
        let run = |input: &[u8]| {
            let accepted = panic::catch_unwind(panic::AssertUnwindSafe(|| {
                target.run_within_budget(&lab, input)
            }));
            let accepted = accepted.ok().filter(|_| !HAS_PANICKED.load(Ordering::Relaxed));
            let shown = input[..input.len().min(20_000)].escape_ascii();
            accepted.unwrap_or_else(|| panic!("{} panics at {shown}", target.name))
        };
        target.warm_up(&lab);
        let had_hub = lab.hub.get().is_some();
        let (seeds, patience) = ((target.seeds)(), lab.patience.replace(Duration::from_mins(1)));
        let refusing = seeds.iter().filter(|seed| !run(seed));
        refused.extend(refusing.map(|seed| format!("{}: {}", target.name, seed.escape_ascii())));
        lab.patience.set(patience);
        assert_eq!(lab.hub.get().is_some(), had_hub, "an input of {} starts the hub", target.name);
        let mut random = StdRng::seed_from_u64(25);
        for seed in seeds.iter().cycle().take(mutations) {
            let mut input = seed.clone();
            for _ in 0..random.random_range(1..=2) {
                mutate(&mut input, &mut random);
            }
            run(&input);
        }
        for (bytes, places) in [(25_000, usize::MAX), (1_500_000, 1)] {
            for input in target.fat_seeds(bytes, places) {
                run(&input);
            }
        }
    }
    assert!(refused.is_empty(), "seeds are refused: {refused:#?}");
}

#[cfg(target_os = "linux")]
#[test]
fn memory_that_is_freed_again_fails_a_target() {
    let _alone = MEASURING.lock();
    let run = |_: &Lab, _: &[u8]| std::hint::black_box(vec![1_u8; 200 << 20]).is_empty();
    let (greedy, lab) = (Target { name: "greedy", seeds: Vec::new, run }, Lab::new(PathBuf::new()));
    let run = panic::AssertUnwindSafe(|| greedy.run_within_budget(&lab, b""));
    assert!(panic::catch_unwind(run).is_err());
}

#[test]
fn no_mutation_makes_a_parser_panic() {
    try_all(parsers::TARGETS, 2_000);
}

#[test]
fn no_mutation_of_a_frame_or_a_record_causes_a_panic() {
    try_all(cluster::TARGETS, 2_000);
}

#[test]
fn no_mutation_of_a_type_or_a_payload_causes_a_panic() {
    try_all(types::TARGETS, 600);
}

#[test]
fn no_mutation_at_a_port_makes_the_hub_panic() {
    try_all(ports::TARGETS, 300);
}

#[test]
fn no_mutation_of_an_answer_makes_a_route_panic() {
    try_all(receivers::TARGETS, 40);
}

#[test]
fn no_mutation_of_a_response_makes_a_client_panic() {
    try_all(servers::TARGETS, 60);
}

#[test]
fn no_mutation_of_a_modbus_response_makes_a_poll_panic() {
    try_all(modbus::TARGETS, 600);
}

#[test]
fn no_mutation_of_an_opcua_response_makes_a_poll_panic() {
    try_all(opcua::TARGETS, 400);
}

#[test]
fn no_mutation_of_a_frame_makes_an_end_of_an_uplink_panic() {
    try_all(sites::TARGETS, 400);
}
