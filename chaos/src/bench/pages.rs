//! Writes the saved results as Markdown: a table for the README, a summary for the page about performance, and a page with everything.
//!
//! In a page of the checkout, only the text between the two markers is replaced. A page without them is left alone.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use humantime::format_duration;

use super::Row;
use super::claims::{Claim, SUBJECTS};
use super::compare::{CPU, P50, RATE, SECONDS};
use super::figures::System::{self, Drover1, Drover3, Etcd, Nats, Reference};
use super::figures::{Figure, Figures, round};
use super::plots::{self, Plot};
use super::results::{Results, Run};

const BEGIN: &str = "<!-- make bench -->";
const END: &str = "<!-- end of make bench -->";
const README: &str = "README.md";
const SUMMARY: &str = "performance.md";
const TABLES: &str = "benchmarks.md";
const CLAIMS_HEAD: &str = "| measurement | target | result | from |\n|---|---|---|---|";
const UNITS: &str = "The last column has the two figures of a ratio or a difference. They are rates per second, times in ms, \
                     CPU times in µs or sizes in KB. Downloads are in MB per second.";
/// A failure can quote the logs of the nodes. The saved results have all of it.
const FAILURE_CHARACTERS_MAX: usize = 200;

/// The name of a line in the README, its figure, and the two systems that it compares.
type Headline = (&'static str, Row, &'static str, [System; 2]);

const HEADLINES: [Headline; 7] = [
    ("Messages/s with sealing: 2,000 devices, one in flight", Row::Lasting, RATE, [Drover3, Nats]),
    ("Messages/s: 2,000 devices, one in flight", Row::Fleet, RATE, [Drover3, Nats]),
    ("Messages/s: 100 devices, one in flight", Row::Turns, RATE, [Drover3, Nats]),
    ("Messages/s: 100 devices, 16 in flight", Row::Telemetry, RATE, [Drover3, Nats]),
    ("Twin patches/s: 100 devices", Row::Reported, RATE, [Drover3, Etcd]),
    ("Median acknowledgement at 1,000/s, ms", Row::Latency, P50, [Drover3, Nats]),
    ("CPU for a message on one node: 10,000 sensors, µs", Row::Day, CPU, [Drover1, Reference]),
];

/// Writes all texts and plots into `folder`, and into the pages of `checkout` that have markers.
pub(super) fn write(
    results: &Results,
    folder: &Path,
    checkout: Option<&Path>,
) -> anyhow::Result<()> {
    let figures = results.figures();
    let plots = plots::all(&figures);
    let (short, long) = (headlines(results, &figures), summary(results, &figures, &plots));
    let write_linked = |place: &Path| {
        plots.iter().try_for_each(|plot| fs::write(place.join(plot.file), &plot.svg))?;
        fs::write(place.join(TABLES), tables(results))
    };
    write_linked(folder)?;
    fs::write(folder.join(README), &short)?;
    fs::write(folder.join(SUMMARY), &long)?;
    if let Some(checkout) = checkout {
        let internals = checkout.join("docs/internals");
        if insert(&internals.join(SUMMARY), &long)? {
            write_linked(&internals)?;
        }
        insert(&checkout.join(README), &short)?;
    }
    Ok(())
}

/// Returns whether the page has markers.
fn insert(page: &Path, text: &str) -> anyhow::Result<bool> {
    let old = fs::read_to_string(page).with_context(|| format!("reading {}", page.display()))?;
    let Some((before, rest)) = old.split_once(BEGIN) else { return Ok(false) };
    let (_, after) =
        rest.split_once(END).with_context(|| format!("{} lacks {END}", page.display()))?;
    fs::write(page, format!("{before}{BEGIN}\n\n{text}\n\n{END}{after}"))?;
    Ok(true)
}

/// The table of the README.
fn headlines(results: &Results, figures: &Figures) -> String {
    let lines = HEADLINES.map(|(what, row, metric, systems)| {
        let cells = || {
            let [ours, theirs] = systems.map(|system| figures.get(row, system, metric).map(round));
            let seconds = figures.get(row, systems[0], SECONDS)?;
            let ratio = round(figures.ratio(row, metric, systems[0], systems[1])?);
            let other = systems[1].name();
            Some(format!("{seconds:.0} s | {} | {} ({other}) | {ratio} ×", ours?, theirs?))
        };
        let cells = cells().unwrap_or_else(|| "| not measured | |".to_owned());
        format!("| {what} | {cells} |")
    });
    let head = "| Measurement | One run | Drover | Beside it | Ratio |\n|---|---|---|---|---|";
    format!("{head}\n{}\n\n{}", lines.join("\n"), origin(results, figures))
}

/// What was measured, where, for how long, and with what outcome.
fn origin(results: &Results, figures: &Figures) -> String {
    let processors = results.runs.iter().filter_map(|run| run.figures.machine.first().cloned());
    let claims: Vec<Claim> = SUBJECTS.iter().flat_map(|(_, claims)| claims(figures)).collect();
    let [reached, missed, open] = verdicts(&claims);
    format!(
        "{}, on {}. The runs took {} in all.\nTargets: {reached} reached, {missed} missed, {open} not measured.",
        results.revision,
        distinct(processors),
        took(results.runs.iter().map(|run| run.seconds).sum()),
    )
}

/// The generated part of the page about performance.
fn summary(results: &Results, figures: &Figures, plots: &[Plot]) -> String {
    let options = distinct(results.runs.iter().map(|run| format!("`{}`", run.options)));
    let mut parts = vec![
        headlines(results, figures),
        format!(
            "Options: {options}.\n[All results]({TABLES}) has every target, and the figures, options and duration of each row."
        ),
    ];
    parts.extend(gaps(results));
    parts.extend(plots.iter().map(|plot| format!("![{}]({})", plot.title, plot.file)));
    let (mut counts, mut misses) = (Vec::new(), Vec::<String>::new());
    for (subject, claims) in SUBJECTS {
        let claims = claims(figures);
        let [reached, missed, open] = verdicts(&claims);
        counts.push(format!("| {subject} | {reached} | {missed} | {open} |"));
        misses.extend(claims.iter().filter(|it| it.is_reached() == Some(false)).map(claim_line));
    }
    let head = "| targets | reached | missed | not measured |\n|---|---|---|---|";
    parts.push(format!("{head}\n{}", counts.join("\n")));
    parts.push(format!("### Missed targets\n\n{UNITS}\n\n{CLAIMS_HEAD}\n{}", misses.join("\n")));
    parts.join("\n\n")
}

/// The page with all claims and all figures.
pub(super) fn tables(results: &Results) -> String {
    let figures = results.figures();
    let mut parts = vec![
        format!(
            "# All benchmark results\n\n`make bench` writes this page. See also the [summary]({SUMMARY}) and the [method](benchmark-method.md)."
        ),
        origin(results, &figures),
    ];
    parts.extend(gaps(results));
    parts.push(format!("## Targets\n\n{UNITS}"));
    for (subject, claims) in SUBJECTS {
        let lines: Vec<String> = claims(&figures).iter().map(claim_line).collect();
        parts.push(format!("### {subject}\n\n{CLAIMS_HEAD}\n{}", lines.join("\n")));
    }
    parts.push("## Rows".to_owned());
    parts.extend(results.runs.iter().map(section));
    parts.join("\n\n") + "\n"
}

/// Sentences that name the rows that were not measured, and those that failed.
fn gaps(results: &Results) -> Vec<String> {
    let failed = results.runs.iter().filter(|run| !run.figures.failures.is_empty());
    let failed: Vec<Row> = failed.flat_map(|run| &run.rows).copied().collect();
    let lists = [("Not measured", results.missing()), ("Failed, wholly or in part", failed)];
    let lists = lists.iter().filter(|(_, rows)| !rows.is_empty());
    lists.map(|(title, rows)| format!("{title}: {}.", names(rows))).collect()
}

fn section(run: &Run) -> String {
    let Run { rows, options, seconds, figures } = run;
    let mut lines = vec![format!("### {}\n", names(rows))];
    lines.extend(rows.iter().copied().map(Row::description));
    lines.push(format!("\n- It took {}, with `{options}`.", took(*seconds)));
    lines.push(format!("- Machine: {}.", figures.machine.join("; ")));
    for failure in &figures.failures {
        let start = failure.chars().take_while(|it| *it != '\n').take(FAILURE_CHARACTERS_MAX);
        lines
            .push(format!("- **Failed:** `{}`", start.filter(|it| *it != '`').collect::<String>()));
    }
    lines.push("\n| figure | system | median | range |\n|---|---|---|---|".to_owned());
    let mut measured: Vec<&Figure> = figures.measured.iter().collect();
    measured.sort_by_key(|figure| (figure.row, figure.metric.clone(), figure.system));
    for Figure { row, system, metric, median, runs } in measured {
        let prefix = if rows.len() > 1 { format!("{}: ", names(&[*row])) } else { String::new() };
        let least = round(runs.iter().copied().fold(f64::INFINITY, f64::min));
        let most = round(runs.iter().copied().fold(f64::NEG_INFINITY, f64::max));
        let range = if runs.len() > 1 { format!("{least} to {most}") } else { String::new() };
        let (system, median) = (system.name(), round(*median));
        lines.push(format!("| {prefix}{metric} | {system} | {median} | {range} |"));
    }
    lines.join("\n")
}

fn claim_line(claim: &Claim) -> String {
    let Claim { what, is_upper_bound, bound, measured } = claim;
    let (sign, unit) = (if *is_upper_bound { "≤" } else { "≥" }, measured.unit);
    let verdict = if claim.is_reached() == Some(false) { ", missed" } else { "" };
    let result = match measured.value {
        Some(value) => format!("{}{unit}{verdict}", round(value)),
        None => "not measured".to_owned(),
    };
    let parts = measured.parts.map(|(one, other)| format!("{} and {}", round(one), round(other)));
    format!(
        "| {what} | {sign} {}{unit} | {result} | {} |",
        round(*bound),
        parts.unwrap_or_default()
    )
}

/// How many claims are reached, missed, and not measured.
fn verdicts(claims: &[Claim]) -> [usize; 3] {
    [Some(true), Some(false), None]
        .map(|verdict| claims.iter().filter(|claim| claim.is_reached() == verdict).count())
}

fn distinct(texts: impl Iterator<Item = String>) -> String {
    let texts: BTreeSet<String> = texts.collect();
    texts.into_iter().collect::<Vec<_>>().join(" and ")
}

pub(super) fn names(rows: &[Row]) -> String {
    rows.iter().map(|row| format!("`{}`", row.name())).collect::<Vec<_>>().join(", ")
}

pub(super) fn took(seconds: u64) -> String {
    format_duration(Duration::from_secs(seconds)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::surge::RECOVERY;

    /// Saves a row as a new sitting does. `values`: a figure of Drover, and one of NATS.
    fn sit(folder: &Path, revision: &str, (row, metric): (Row, &'static str), values: [f64; 2]) {
        let mut figures = Figures::default();
        for (system, value) in [Drover3, Nats].into_iter().zip(values) {
            figures.add(row, system, metric, vec![value]);
            figures.add(row, system, SECONDS, vec![8.0]);
        }
        if row == Row::Surge {
            figures.failed("surge", &anyhow::anyhow!("a node has ended\nits log"));
        }
        let run = Run { rows: vec![row], options: "--repeats 1".to_owned(), seconds: 50, figures };
        Results::open(folder, revision.to_owned()).unwrap().save(folder, run).unwrap();
    }

    #[test]
    fn the_rows_of_several_sittings_replace_only_the_text_between_markers() {
        let checkout = tempfile::tempdir().unwrap();
        let (root, folder) = (checkout.path(), checkout.path().join("target"));
        sit(&folder, "first", (Row::Fleet, RATE), [1.0, 1.0]);
        sit(&folder, "later", (Row::Fleet, RATE), [30_000.0, 10_000.0]);
        sit(&folder, "later", (Row::Turns, RATE), [100.0, 200.0]);
        sit(&folder, "later", (Row::Surge, RECOVERY), [f64::INFINITY; 2]);
        let results = Results::open(&folder, "later".to_owned()).unwrap();
        assert!(results.missing().contains(&Row::Day) && !results.missing().contains(&Row::Surge));
        assert!(results.missing().contains(&Row::Soak) && !results.due().contains(&Row::Soak));

        let (internals, readme) = (root.join("docs/internals"), root.join(README));
        let (page, read) =
            (internals.join(SUMMARY), |file: &Path| fs::read_to_string(file).unwrap());
        fs::create_dir_all(&internals).unwrap();
        fs::write(&page, "by hand").unwrap();
        fs::write(&readme, "by hand").unwrap();
        write(&results, &folder, Some(root)).unwrap();
        assert_eq!([read(&page), read(&readme)], ["by hand"; 2]);
        assert!(folder.join("throughput.svg").exists() && !internals.join(TABLES).exists());

        for file in [&page, &readme] {
            fs::write(file, format!("before\n{BEGIN}\nstale\n{END}\nafter")).unwrap();
        }
        write(&results, &folder, Some(root)).unwrap();
        for text in [read(&page), read(&readme)] {
            assert!(text.starts_with("before\n") && text.ends_with("\nafter"), "{text}");
            assert!(!text.contains("stale") && !text.contains("later"), "{text}");
        }
        let all = internals.join(TABLES);
        for (file, expected) in [
            (&readme, "| 8 s | 30,000 | 10,000 (NATS"),
            (&readme, "took 2m 30s in all.\nTargets: 1 reached, 2 missed"),
            (&page, "| ≥ 1 × | 0.50 ×, missed | 100 and 200 |"),
            (&page, "Not measured: `day`, "),
            (&page, "](throughput.svg)"),
            (&all, "| ≥ 1.50 × | 3 × | 30,000 and 10,000 |"),
            (&all, "| restart of a full node | ≤ 5 s | not measured |"),
            (&all, "**Failed:** `surge: a node has ended`"),
        ] {
            assert!(read(file).contains(expected), "{expected} is not in {}", read(file));
        }
    }
}
