//! Writes the saved results as Markdown: a table for the README, a summary for the page about performance, and a page with everything.
//!
//! In a page of the checkout, only the text between the two markers is replaced. A page without them is left alone.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use humantime::format_duration;

use super::claims::{Claim, SUBJECTS};
use super::compare::{CPU, RATE};
use super::figures::System::{self, Drover1, Drover3, Nats, Postgres, Reference};
use super::figures::{Figure, Figures, round};
use super::history::SQL_BUCKETS;
use super::results::{Results, Run};
use super::{Row, scaling};

const BEGIN: &str = "<!-- make bench -->";
const END: &str = "<!-- end of make bench -->";
const README: &str = "README.md";
const SUMMARY: &str = "performance.md";
const TABLES: &str = "benchmarks.md";
const CLAIMS_HEAD: &str = "| measurement | target | result | from |\n|---|---|---|---|";
const PLOT: &str = "soak.svg";
const UNITS: &str = "The last column has the two figures of a ratio. They are rates per second, times in ms, or CPU times in µs.";
/// A failure can quote the logs of the nodes. The saved results have all of it.
const FAILURE_CHARACTERS_MAX: usize = 200;

/// A line of the README's table.
struct Headline {
    what: &'static str,
    /// "higher" or "lower".
    better: &'static str,
    row: Row,
    ours: (System, &'static str),
    theirs: (System, &'static str),
}

const HEADLINES: [Headline; 4] = [
    Headline {
        what: "Messages a second from 2,000 devices, for minutes, on three nodes",
        better: "higher",
        row: Row::Lasting,
        ours: (Drover3, RATE),
        theirs: (Nats, RATE),
    },
    Headline {
        what: "Messages a second with ten rules, on nine nodes of 0.15 cores",
        better: "higher",
        row: Row::Scaling,
        ours: (Drover3, scaling::SIZES[2].1),
        theirs: (Drover3, scaling::SIZES[0].1),
    },
    Headline {
        what: "CPU time for a message, when 10,000 sensors send to one node, in µs",
        better: "lower",
        row: Row::Day,
        ours: (Drover1, CPU),
        theirs: (Reference, CPU),
    },
    Headline {
        what: "SQL query for one device's week by hour, in ms",
        better: "lower",
        row: Row::Week,
        ours: (Drover1, SQL_BUCKETS),
        theirs: (Postgres, SQL_BUCKETS),
    },
];

/// Writes all texts and the soak's plot into `folder`, and into the pages of `checkout` that have markers.
pub(super) fn write(
    results: &Results,
    folder: &Path,
    checkout: Option<&Path>,
) -> anyhow::Result<()> {
    let figures = results.figures();
    let (short, long) = (headlines(results), summary(results, &figures));
    let write_linked = |place: &Path| {
        figures.plot.iter().try_for_each(|svg| fs::write(place.join(PLOT), svg))?;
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
fn headlines(results: &Results) -> String {
    let lines = HEADLINES.map(|Headline { what, better, row, ours, theirs }| {
        let cells =
            results.runs.iter().find(|run| run.row == row).and_then(|Run { figures, .. }| {
                let get =
                    |(system, metric): (System, &str)| figures.get(row, system, metric).map(round);
                let peer = if theirs.0 == Drover3 {
                    "Drover on three such nodes".to_owned()
                } else {
                    figures.peers.join(" with ")
                };
                Some(format!("{} | {} | {peer}", get(ours)?, get(theirs)?))
            });
        format!("| {what} | {better} | {} |", cells.as_deref().unwrap_or("not measured | |"))
    });
    let head = "| Measurement | Better | Drover | Peer | The peer is |\n|---|---|---|---|---|";
    format!("{head}\n{}\n\n{}", lines.join("\n"), origin(results))
}

/// What was measured, and where.
fn origin(results: &Results) -> String {
    let processors = results.runs.iter().filter_map(|run| run.figures.machine.first().cloned());
    format!("{}, on {}.", results.revision, distinct(processors))
}

/// How long the runs took, and how many targets they reached.
fn outcome(results: &Results, figures: &Figures) -> String {
    let [reached, missed, open] = verdicts(&all_claims(figures));
    let took = took(results.runs.iter().map(|run| run.seconds).sum());
    format!(
        "The runs took {took} in all. Targets: {reached} reached, {missed} missed, {open} not measured."
    )
}

fn all_claims(figures: &Figures) -> Vec<Claim> {
    SUBJECTS.iter().flat_map(|(_, claims)| claims(figures)).collect()
}

/// The generated part of the page about performance.
fn summary(results: &Results, figures: &Figures) -> String {
    let mut parts = vec![
        headlines(results),
        format!(
            "{}\n[All results]({TABLES}) has every target, and the figures, options and duration of each row.",
            outcome(results, figures)
        ),
    ];
    parts.extend(gaps(results));
    if figures.plot.is_some() {
        parts.push(format!("![Memory, disk, p99 and the rate during the soak]({PLOT})"));
    }
    let claims = all_claims(figures);
    let misses = claims.iter().filter(|claim| claim.is_reached() == Some(false));
    let misses: Vec<String> = misses.map(claim_line).collect();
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
        format!("{}\n{}", origin(results), outcome(results, &figures)),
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
    let failed: Vec<Row> = failed.map(|run| run.row).collect();
    let lists = [("Not measured", results.missing()), ("Failed, wholly or in part", failed)];
    let lists = lists.iter().filter(|(_, rows)| !rows.is_empty());
    lists.map(|(title, rows)| format!("{title}: {}.", names(rows))).collect()
}

fn section(run: &Run) -> String {
    let Run { row, options, seconds, figures } = run;
    let mut lines = vec![format!("### `{}`\n", row.name()), row.description()];
    lines.push(format!("\n- It took {}, with `{options}`.", took(*seconds)));
    lines.push(format!("- Machine: {}.", figures.machine.join("; ")));
    if !figures.peers.is_empty() {
        lines.push(format!("- Beside {}.", figures.peers.join(" and ")));
    }
    for failure in &figures.failures {
        let start = failure.chars().take_while(|it| *it != '\n').take(FAILURE_CHARACTERS_MAX);
        lines
            .push(format!("- **Failed:** `{}`", start.filter(|it| *it != '`').collect::<String>()));
    }
    lines.push("\n| figure | system | median | range |\n|---|---|---|---|".to_owned());
    let mut measured: Vec<&Figure> = figures.measured.iter().collect();
    measured.sort_by_key(|figure| (figure.metric.clone(), figure.system));
    for Figure { system, metric, median, runs, .. } in measured {
        let least = round(runs.iter().copied().fold(f64::INFINITY, f64::min));
        let most = round(runs.iter().copied().fold(f64::NEG_INFINITY, f64::max));
        let range = if runs.len() > 1 { format!("{least} to {most}") } else { String::new() };
        // These rows have more than three nodes, and their figures say how many.
        let system = if matches!(row, Row::Scaling | Row::Soak) { "Drover" } else { system.name() };
        let median = round(*median);
        lines.push(format!("| {metric} | {system} | {median} | {range} |"));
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

fn names(rows: &[Row]) -> String {
    rows.iter().map(|row| format!("`{}`", row.name())).collect::<Vec<_>>().join(", ")
}

pub(super) fn took(seconds: u64) -> String {
    format_duration(Duration::from_secs(seconds)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::compare::P50;

    /// Saves a row as a new sitting does. `values`: a figure of Drover, and one of NATS.
    fn sit(folder: &Path, revision: &str, (row, metric): (Row, &'static str), values: [f64; 2]) {
        let mut figures = Figures { peers: vec!["NATS 2.9.10".to_owned()], ..Figures::default() };
        for (system, value) in [Drover3, Nats].into_iter().zip(values) {
            figures.add(row, system, metric, vec![value]);
        }
        if row == Row::Herd {
            figures.failed("herd", &anyhow::anyhow!("a node has ended\nits log"));
            figures.plot = Some("<svg/>".to_owned());
        }
        let run = Run { row, options: "--repeats 1".to_owned(), seconds: 50, figures };
        Results::open(folder, revision.to_owned()).unwrap().save(folder, run).unwrap();
    }

    #[test]
    fn the_rows_of_several_sittings_replace_only_the_text_between_markers() {
        let checkout = tempfile::tempdir().unwrap();
        let (root, folder) = (checkout.path(), checkout.path().join("target"));
        sit(&folder, "first", (Row::Lasting, RATE), [1.0, 1.0]);
        sit(&folder, "later", (Row::Lasting, RATE), [30_000.0, 10_000.0]);
        sit(&folder, "later", (Row::Latency, P50), [3.0, 1.0]);
        sit(&folder, "later", (Row::Herd, "s until all are back"), [f64::INFINITY; 2]);
        let results = Results::open(&folder, "later".to_owned()).unwrap();
        assert!(results.missing().contains(&Row::Day) && !results.missing().contains(&Row::Herd));
        assert!(results.missing().contains(&Row::Soak) && !results.due().contains(&Row::Soak));

        let (internals, readme) = (root.join("docs/internals"), root.join(README));
        let (page, read) =
            (internals.join(SUMMARY), |file: &Path| fs::read_to_string(file).unwrap());
        fs::create_dir_all(&internals).unwrap();
        fs::write(&page, "by hand").unwrap();
        fs::write(&readme, "by hand").unwrap();
        write(&results, &folder, Some(root)).unwrap();
        assert_eq!([read(&page), read(&readme)], ["by hand"; 2]);
        assert!(folder.join(PLOT).exists() && !internals.join(TABLES).exists());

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
            (&readme, "| higher | 30,000 | 10,000 | NATS 2.9.10 |"),
            (&readme, "| lower | not measured | | |"),
            (&page, "took 2m 30s in all. Targets: 1 reached, 3 missed"),
            (&page, "| ≤ 2 × | 3 ×, missed | 3 and 1 |"),
            (&page, "Not measured: `day`, "),
            (&page, "](soak.svg)"),
            (&all, "| ≥ 1.50 × | 3 × | 30,000 and 10,000 |"),
            (&all, "| idle device, TLS | ≤ 40 KB | not measured |"),
            (&all, "- Beside NATS 2.9.10."),
            (&all, "**Failed:** `herd: a node has ended`"),
        ] {
            assert!(read(file).contains(expected), "{expected} is not in {}", read(file));
        }
    }
}
