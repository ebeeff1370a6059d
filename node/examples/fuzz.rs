//! Runs the fuzz target that `FUZZ_TARGET` names under libFuzzer. `make fuzz` builds and starts this.

#![no_main]

use std::cell::OnceCell;
use std::path::PathBuf;
use std::{env, fs, process};

use drover_node::fuzz::{Lab, Target, targets};

thread_local! {
    static CHOSEN: OnceCell<(&'static Target, &'static Lab)> = const { OnceCell::new() };
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    CHOSEN.with(|chosen| {
        let (target, lab) = chosen.get_or_init(choose);
        target.run_within_budget(lab, input);
    });
});

fn folder() -> PathBuf {
    env::var_os("FUZZ_FOLDER").expect("FUZZ_FOLDER is set").into()
}

/// Without a target, makes the corpus of each one and exits.
fn write_seeds() {
    if env::var_os("FUZZ_TARGET").is_some() {
        return;
    }
    for target in targets() {
        let corpus = folder().join("corpus").join(target.name);
        fs::create_dir_all(&corpus).expect("a folder");
        let seeds = [(target.seeds)(), target.fat_seeds(25_000, usize::MAX)].concat();
        for (number, seed) in seeds.iter().enumerate() {
            fs::write(corpus.join(format!("seed-{number}")), seed).expect("a file");
        }
    }
    process::exit(0);
}

fn choose() -> (&'static Target, &'static Lab) {
    let name = env::var("FUZZ_TARGET").expect("FUZZ_TARGET is set");
    let target = targets().find(|target| target.name == name).expect("there is such a target");
    let lab: &Lab = Box::leak(Box::new(Lab::new(folder().join("hub"))));
    target.warm_up(lab);
    (target, lab)
}
