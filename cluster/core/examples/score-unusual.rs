//! Scores `unusual(x)` on public benchmarks. The figures and the commands are in `docs/internals/unusual.md`.
//!
//! The data are not part of Drover: `NAB` and `SKAB` name checkouts of the benchmarks. A detection is a reading at which a rule raises
//! its alarm. The score follows Lavin, Ahmad: Evaluating real-time anomaly detection algorithms, ICMLA 2015.

use std::collections::BTreeMap;
use std::fs;
use std::iter::Sum;
use std::ops::Range;
use std::path::{Path, PathBuf};

use drover_core::ids::LogTime;
use drover_core::query::baseline::extremes::Tuning;
use drover_core::query::baseline::{Baseline, FACTOR};
use drover_core::query::rule_condition::Condition;
use drover_core::query::signal::Signal;
use drover_core::query::{Datum, Scope};
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The cost of a false alarm in the standard profile. An early detection gains 1, and a missed anomaly costs 1.
const FALSE_ALARM_COST: f64 = 0.11;
/// The limit for choosing constants. It leaves room below the target of 0.4 for series that had no part in the choice.
const FALSE_ALARMS_A_WEEK_MAX: f64 = 0.38;
/// The first rows of a plant's file are not scored. This is the length of the training run of Tennessee Eastman.
const LEARNING_ROWS: usize = 500;

type Readings = [(LogTime, f64)];

/// Prints the figures, and fails if one misses its target. With CSV files as arguments, scores these instead.
fn main() {
    let files: Vec<_> = std::env::args_os().skip(1).map(|path| text(Path::new(&path))).collect();
    if !files.is_empty() {
        score_plant(&files, "unusual(x)", |readings| holds("unusual(x)", readings));
        score_plant(&files, "3 standard deviations", beyond_three_sigmas);
        return;
    }
    the_scorer_repeats_published_results();
    the_shipped_constants_reach_65_on_nab();
    faults_of_a_pump_are_found_after_minutes_on_skab();
    constants_that_are_chosen_on_other_folders_reach_65_on_nab();
}

/// A message whose only reading is `x`.
struct Message(f64);

impl Scope<Signal> for Message {
    fn get<'a>(&'a self, _: &'a Signal) -> Datum<'a> {
        Datum::Number(self.0)
    }
}

/// Whether the condition holds after each reading.
fn holds(condition: &str, readings: &Readings) -> Vec<bool> {
    let condition = Condition::parse(condition).expect("a condition");
    let mut memory: Vec<_> = condition.begin(readings[0].0).collect();
    let take = |&(at, value): &(LogTime, f64)| {
        condition.update(&mut memory, Some(&Message(value)), at).expect("within the budget");
        condition.holds(&memory, None, at) == Ok(Some(true))
    };
    readings.iter().map(take).collect()
}

/// The same for `unusual(x)` with other constants.
fn holds_tuned(tuning: &Tuning, readings: &Readings) -> Vec<bool> {
    let mut baseline = Baseline::default();
    let take = |&(at, value): &(LogTime, f64)| {
        baseline.take_tuned(tuning, FACTOR, at, value);
        baseline.is_unusual()
    };
    readings.iter().map(take).collect()
}

/// The rows at which a rule raises its alarm.
fn raised(holds: &[bool]) -> Vec<usize> {
    (1..holds.len()).filter(|row| holds[*row] && !holds[row - 1]).collect()
}

fn folder(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_else(|| panic!("set {variable} to a folder")).into()
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn time(text: &str) -> LogTime {
    let time = OffsetDateTime::parse(&format!("{}Z", text.replace(' ', "T")), &Rfc3339);
    LogTime::new(u64::try_from(time.expect(text).unix_timestamp()).expect(text) * 1_000)
}

/// A column of a CSV file whose first column is the time.
fn column(csv: &str, name: &str) -> Vec<(LogTime, f64)> {
    let mut rows = csv.lines().map(|line| line.split([',', ';']).collect::<Vec<_>>());
    let place = rows.next().and_then(|names| names.iter().position(|it| *it == name)).expect(name);
    rows.map(|row| (time(row[0]), row[place].parse().expect("a number"))).collect()
}

fn float(count: usize) -> f64 {
    f64::from(count as u32)
}

/// A file of NAB.
struct Series {
    folder: String,
    file: String,
    readings: Vec<(LogTime, f64)>,
    /// The rows around each anomaly.
    windows: Vec<Range<usize>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Score {
    gain: f64,
    windows: usize,
    found: usize,
    false_alarms: usize,
    weeks: f64,
}

impl Series {
    fn all(nab: &Path) -> Vec<Self> {
        let labels: BTreeMap<String, Vec<[String; 2]>> =
            serde_json::from_str(&text(&nab.join("labels/combined_windows.json"))).expect("labels");
        let read = |(name, windows): (&String, &Vec<[String; 2]>)| {
            let readings = column(&text(&nab.join("data").join(name)), "value");
            let row = |label: &String| {
                let label = time(label);
                readings.iter().position(|(at, _)| *at == label).expect("the time of a reading")
            };
            let windows = windows.iter().map(|[first, last]| row(first)..row(last) + 1).collect();
            let (folder, file) = name.split_once('/').expect("a folder and a file");
            Self { folder: folder.to_owned(), file: file.to_owned(), readings, windows }
        };
        labels.iter().map(read).collect()
    }

    /// The first detection in a window counts, the earlier the more. A false alarm costs less shortly after a window.
    fn score(&self, detections: &[usize]) -> Score {
        let weight = |position: f64| -(2.5 * position).tanh();
        let rows = self.readings.len();
        let learning = (rows * 15 / 100).min(750);
        let seconds = self.readings[rows - 1].0.since_ms(self.readings[learning].0) / 1_000;
        let weeks = float(seconds as usize) / (7.0 * 86_400.0);
        let mut score = Score { windows: self.windows.len(), weeks, ..Score::default() };
        let mut found = None;
        for &row in detections.iter().filter(|row| **row >= learning) {
            let window = self.windows.iter().rfind(|window| window.start <= row);
            if let Some(window) = window.filter(|window| window.contains(&row)) {
                if found.replace(window) != Some(window) {
                    let position = -float(window.end - row) / float(window.len());
                    score.gain += 1.0 + weight(position) / weight(-1.0);
                    score.found += 1;
                }
            } else {
                let past = window.map(|last| float(row + 1 - last.end) / float(last.len() - 1));
                score.gain += FALSE_ALARM_COST * past.map_or(-1.0, weight);
                score.false_alarms += 1;
            }
        }
        score
    }
}

impl Score {
    /// 0 without any detection, 100 for a perfect detector.
    fn points(self) -> f64 {
        50.0 * self.gain / float(self.windows)
    }

    fn false_alarms_a_week(self) -> f64 {
        float(self.false_alarms) / self.weeks
    }

    fn show(self, name: &str) {
        let Self { found, windows, false_alarms, .. } = self;
        let (points, rate) = (self.points(), self.false_alarms_a_week());
        eprintln!("| {name} | {points:.2} | {found} of {windows} | {false_alarms} | {rate:.3} |");
    }
}

impl Sum for Score {
    fn sum<I: Iterator<Item = Self>>(scores: I) -> Self {
        scores.fold(Self::default(), |sum, score| Self {
            gain: sum.gain + score.gain,
            windows: sum.windows + score.windows,
            found: sum.found + score.found,
            false_alarms: sum.false_alarms + score.false_alarms,
            weeks: sum.weeks + score.weeks,
        })
    }
}

fn the_scorer_repeats_published_results() {
    let nab = folder("NAB");
    let json = |name| serde_json::from_str::<Value>(&text(&nab.join(name))).expect(name);
    let (thresholds, results) =
        (json("config/thresholds.json"), json("results/final_results.json"));
    let all = Series::all(&nab);
    for detector in ["numenta", "randomCutForest", "windowedGaussian"] {
        let threshold = thresholds[detector]["standard"]["threshold"].as_f64().expect(detector);
        let score = |series: &Series| {
            let Series { folder, file, .. } = series;
            let path = nab.join(format!("results/{detector}/{folder}/{detector}_{file}"));
            let rows = column(&text(&path), "anomaly_score");
            let detections: Vec<_> =
                (0..rows.len()).filter(|row| rows[*row].1 >= threshold).collect();
            series.score(&detections)
        };
        let score: Score = all.iter().map(score).sum();
        score.show(detector);
        let published = results[detector]["standard"].as_f64().expect(detector);
        assert!((score.points() - published).abs() < 0.01, "{detector} has {published}");
    }
}

fn the_shipped_constants_reach_65_on_nab() {
    let all = Series::all(&folder("NAB"));
    let score = |condition: &str, part: &str| -> Score {
        let chosen = all.iter().filter(|one| one.folder == part || one.file.starts_with(part));
        chosen.map(|series| series.score(&raised(&holds(condition, &series.readings)))).sum()
    };
    for condition in ["unusual(x)", "unusual(x, 1.5)", "unusual(x, 3)"] {
        score(condition, "").show(condition);
    }
    score("unusual(x)", "machine_temperature").show("temperature of a machine");
    let shipped = score("unusual(x)", "");
    assert!(shipped.points() >= 65.0 && shipped.false_alarms_a_week() <= 0.4, "{shipped:?}");
}

fn candidates() -> Vec<Tuning> {
    let mut all = Vec::new();
    for of_value in [0.025, 0.05, 0.1, 0.2] {
        for of_mean in [0.05, 0.1, 0.2, 0.4] {
            for mean_readings in [12, 24, 48] {
                for settle_readings in [32, 64, 128] {
                    let margins = [of_value, of_mean];
                    all.push(Tuning { margins, mean_readings, settle_readings });
                }
            }
        }
    }
    all
}

fn constants_that_are_chosen_on_other_folders_reach_65_on_nab() {
    let all = Series::all(&folder("NAB"));
    let folders: Vec<_> = all.chunk_by(|one, other| one.folder == other.folder).collect();
    let by_folder = |tuning: Tuning| {
        let score = |one: &Series| one.score(&raised(&holds_tuned(&tuning, &one.readings)));
        let scores: Vec<Score> =
            folders.iter().map(|files| files.iter().map(score).sum()).collect();
        (tuning, scores)
    };
    let tried: Vec<_> = candidates().into_iter().map(by_folder).collect();
    let best_without = |left_out: usize| {
        let others = |scores: &[Score]| -> Score {
            (0..scores.len()).filter(|it| *it != left_out).map(|it| scores[it]).sum()
        };
        let quiet = tried
            .iter()
            .filter(|it| others(&it.1).false_alarms_a_week() <= FALSE_ALARMS_A_WEEK_MAX);
        let best = quiet.max_by(|one, other| others(&one.1).gain.total_cmp(&others(&other.1).gain));
        best.expect("constants with few false alarms")
    };
    let held_out = |place: usize| {
        let (tuning, scores) = best_without(place);
        let Score { found, windows, false_alarms, .. } = scores[place];
        let folder = &folders[place][0].folder;
        eprintln!("{folder}: {found} of {windows}, {false_alarms} false alarms, {tuning:?}");
        scores[place]
    };
    let score: Score = (0..folders.len()).map(held_out).sum();
    score.show("cross-validated");
    assert!(score.points() >= 65.0 && score.false_alarms_a_week() <= 0.4, "{score:?}");
}

/// One rule watches all eight sensors of a pump, which sends every second. Each experiment has one fault.
fn faults_of_a_pump_are_found_after_minutes_on_skab() {
    let data = folder("SKAB").join("data");
    let files =
        ["valve1", "valve2", "other"].map(|name| fs::read_dir(data.join(name)).expect(name));
    let files: Vec<_> = files.into_iter().flatten().flatten().map(|it| text(&it.path())).collect();
    for condition in ["unusual(x)", "unusual(x, 3)"] {
        let (mut found, mut disturbed, mut early) = (0, 0, 0);
        for csv in &files {
            let labels = column(csv, "anomaly");
            let is_faulty = |row: &usize| labels[*row].1 > 0.0;
            let begin = (0..labels.len()).find(is_faulty).expect("a fault");
            let sensors = csv.lines().next().expect("a header").split(';').skip(1).take(8);
            let alarms: Vec<_> =
                sensors.flat_map(|name| raised(&holds(condition, &column(csv, name)))).collect();
            found += usize::from(alarms.iter().any(is_faulty));
            let before = alarms.iter().filter(|row| **row < begin).count();
            (disturbed, early) = (disturbed + before.min(1), early + before);
        }
        eprintln!("| {condition} | {found} of {} | {disturbed} | {early} |", files.len());
        assert!(2 * found > files.len());
    }
    let f1 = f1_on_skab(&files);
    assert!(f1 >= 0.75, "{f1}");
    let healthy = text(&data.join("anomaly-free/anomaly-free.csv"));
    for name in healthy.lines().next().expect("a header").split(';').skip(1) {
        let rows = raised(&holds("unusual(x)", &column(&healthy, name)));
        eprintln!("healthy {name}: alarms at the rows {rows:?}");
    }
}

/// SKAB's own measure. Each row after the first 400 counts, and is a detection if any sensor is unusual.
fn f1_on_skab(files: &[String]) -> f64 {
    let mut rows = [[0.0_f64; 2]; 2];
    for csv in files {
        let sensors = csv.lines().next().expect("a header").split(';').skip(1).take(8);
        let sensors: Vec<_> = sensors.map(|name| holds("unusual(x)", &column(csv, name))).collect();
        for (row, (_, label)) in column(csv, "anomaly").into_iter().enumerate().skip(400) {
            let is_detected = sensors.iter().any(|sensor| sensor[row]);
            rows[usize::from(label > 0.0)][usize::from(is_detected)] += 1.0;
        }
    }
    let [[quiet, wrong], [missed, found]] = rows;
    let f1 = 2.0 * found / (2.0 * found + wrong + missed);
    let (wrong, missed) = (wrong / (wrong + quiet), missed / (missed + found));
    eprintln!("F1 {f1:.3}, healthy rows in alarm {wrong:.3}, faulty rows missed {missed:.3}");
    f1
}

/// Whether each reading is more than three standard deviations from the mean of those before it.
fn beyond_three_sigmas(readings: &Readings) -> Vec<bool> {
    let (mut count, mut mean, mut squares) = (0.0_f64, 0.0_f64, 0.0_f64);
    let take = |&(_, value): &(LogTime, f64)| {
        let distance = value - mean;
        let is_far = distance.abs() > 3.0 * (squares / count).sqrt();
        count += 1.0;
        mean += distance / count;
        squares += distance * (value - mean);
        is_far
    };
    readings.iter().map(take).collect()
}

/// A rule watches each sensor. The columns are the time, the sensors and `anomaly`, and the rows have a fixed interval.
fn score_plant(files: &[String], detector: &str, detect: fn(&Readings) -> Vec<bool>) {
    // The lengths of faults, of healthy periods, and of healthy periods without a new alarm.
    let [mut faults, mut healthy, mut quiet]: [Vec<usize>; 3] = Default::default();
    let (mut delays, mut false_alarms, mut weeks) = (Vec::<usize>::new(), 0_usize, 0.0_f64);
    for csv in files {
        let labels = column(csv, "anomaly");
        assert!(labels.len() > LEARNING_ROWS, "a file needs more than {LEARNING_ROWS} rows");
        let seconds = (labels[1].0.since_ms(labels[0].0) / 1_000) as usize;
        let names = csv.lines().next().expect("a header").split([',', ';']).skip(1);
        let sensors: Vec<_> = names.filter(|name| *name != "anomaly").collect();
        // Whether each row is faulty, and its number of new alarms.
        let mut rows: Vec<(bool, usize)> = labels.iter().map(|it| (it.1 > 0.0, 0)).collect();
        for row in sensors.iter().flat_map(|name| raised(&detect(&column(csv, name)))) {
            rows[row].1 += 1;
        }
        for period in rows[LEARNING_ROWS..].chunk_by(|one, other| one.0 == other.0) {
            if period[0].0 {
                faults.push(period.len());
                delays.extend(period.iter().position(|row| row.1 > 0).map(|row| row * seconds));
            } else {
                healthy.push(period.len());
                quiet.extend(period.split(|row| row.1 > 0).map(<[_]>::len));
                false_alarms += period.iter().map(|row| row.1).sum::<usize>();
                weeks += float(period.len() * seconds) * float(sensors.len()) / (7.0 * 86_400.0);
            }
        }
    }
    let windows = |periods: &[usize], rows: usize| {
        float(periods.iter().map(|length| (length + 1).saturating_sub(rows)).sum())
    };
    let chance: f64 =
        faults.iter().map(|rows| 1.0 - windows(&quiet, *rows) / windows(&healthy, *rows)).sum();
    delays.sort_unstable();
    let minutes = delays.get(delays.len() / 2).map_or(0, |seconds| seconds / 60);
    let (found, all, rate) = (delays.len(), faults.len(), float(false_alarms) / weeks);
    eprintln!("| {detector} | {found} of {all} | {chance:.0} | {minutes} min | {rate:.2} |");
}
