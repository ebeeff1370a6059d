//! Draws the plots of the page about performance as SVG. The soak draws its own, while it runs.

use super::Row;
use super::compare::{CPU, RATE};
use super::day::WRITTEN;
use super::figures::{Figures, System, round};

/// Sizes of the plots, in SVG units.
pub(super) const WIDTH: f64 = 800.0;
const LEFT: f64 = 340.0;
const BAR_MAX: f64 = 390.0;
const LINE: f64 = 20.0;

/// A title, and bars with their names. Each panel has its own scale, which begins at 0.
type Panel = (&'static str, Vec<(&'static str, f64)>);

pub(super) struct Plot {
    pub(super) file: &'static str,
    pub(super) title: &'static str,
    pub(super) svg: String,
}

/// The plots that have figures.
pub(super) fn all(figures: &Figures) -> Vec<Plot> {
    let plots = [
        ("throughput.svg", "Messages per second, beside NATS and etcd", throughput(figures)),
        ("day.svg", "The cost of a message on an ordinary day", ordinary_day(figures)),
        ("soak.svg", "Memory, disk, p99 and the rate during the soak", figures.plot.clone()),
    ];
    plots
        .into_iter()
        .filter_map(|(file, title, svg)| Some(Plot { file, title, svg: svg? }))
        .collect()
}

/// The start of an SVG file, with its background.
pub(super) fn head(height: f64) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    )
}

fn throughput(figures: &Figures) -> Option<String> {
    let panel = |(title, row): (&'static str, Row)| -> Panel {
        let systems = [System::Drover3, System::Nats, System::Etcd];
        let bar = |system: System| Some((system.name(), figures.get(row, system, RATE)?));
        (title, systems.into_iter().filter_map(bar).collect())
    };
    let loads = [
        ("Messages per second, lasting: 2,000 devices, one in flight each", Row::Lasting),
        ("Burst: 2,000 devices, one in flight each", Row::Fleet),
        ("Burst: 100 devices, one in flight each", Row::Turns),
        ("Burst: 100 devices, 16 in flight each", Row::Telemetry),
    ];
    draw(&loads.map(panel))
}

fn ordinary_day(figures: &Figures) -> Option<String> {
    let loads = [
        ("mosquitto and PostgreSQL, 1,000 a second", Row::Day, System::Reference),
        ("Drover, 1,000 a second", Row::Day, System::Drover1),
        ("Drover with rules and webhook, 1,000 a second", Row::DayRules, System::Drover1),
        ("Drover with rules and webhook, 167 a second", Row::DaySlow, System::Drover1),
        ("Drover with both on 3 nodes, 1,000 a second", Row::DayCluster, System::Drover3),
    ];
    let panel = |(title, metric): (&'static str, &'static str)| -> Panel {
        let bars = loads.into_iter().filter_map(|(name, row, system)| {
            figures.get(row, system, metric).map(|value| (name, value))
        });
        (title, bars.collect())
    };
    draw(&[("CPU for a message, µs", CPU), ("Written for a message, KB", WRITTEN)].map(panel))
}

fn draw(panels: &[Panel]) -> Option<String> {
    let (mut lines, mut y) = (Vec::new(), 0.0_f64);
    for (title, bars) in panels.iter().filter(|(_, bars)| !bars.is_empty()) {
        y += 1.5 * LINE;
        lines.push(format!(r#"<text x="10" y="{y}" font-weight="bold">{title}</text>"#));
        let most = bars.iter().map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
        for (name, value) in bars {
            y += LINE;
            let (top, width, label) = (y - 11.0, BAR_MAX * value / most, round(*value));
            let fill = if name.starts_with("Drover") { "#2463a8" } else { "#9aa5b1" };
            lines.extend([
                format!(r#"<text x="{}" y="{y}" text-anchor="end">{name}</text>"#, LEFT - 8.0),
                format!(r#"<path d="M{LEFT} {top}h{width:.1}v14H{LEFT}z" fill="{fill}"/>"#),
                format!(r#"<text x="{:.1}" y="{y}">{label}</text>"#, LEFT + width + 6.0),
            ]);
        }
    }
    (!lines.is_empty()).then(|| format!("{}{}\n</svg>\n", head(y + LINE), lines.join("\n")))
}
