//! SVG plots of latency, throughput and faults over time.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::escape;
use crate::history::{History, Kind, Process};

const WIDTH: f64 = 960.0;
const LEFT: f64 = 56.0;
const HEIGHT: f64 = 170.0;
const LANE: f64 = 17.0;
/// Number of time buckets.
const COLUMNS: usize = 150;

/// An operation that has ended.
pub(super) struct Ended {
    pub(super) kind: Kind,
    /// Seconds since the start.
    pub(super) at: f64,
    /// Seconds.
    pub(super) took: f64,
}

/// Returns all completed operations in completion order.
pub(super) fn ended<'a>(histories: impl Iterator<Item = &'a History>) -> Vec<Ended> {
    let seconds = |ns: u64| ns as f64 / 1e9;
    let mut all: Vec<Ended> = Vec::new();
    for history in histories {
        all.extend(history.calls().iter().filter_map(|call| {
            let end = call.completion?;
            let took = seconds(end.time_ns - call.invoke.time_ns);
            Some(Ended { kind: end.kind, at: seconds(end.time_ns), took })
        }));
    }
    all.sort_by(|a, b| a.at.total_cmp(&b.at));
    all
}

/// Returns the per-mille quantile of `sorted`, or zero if it is empty.
pub(super) fn quantile(sorted: &[f64], per_mille: usize) -> f64 {
    let place = (sorted.len() * per_mille / 1_000).min(sorted.len().saturating_sub(1));
    sorted.get(place).copied().unwrap_or(0.0)
}

/// Formats a duration with about three digits.
pub(super) fn time(seconds: f64) -> String {
    match seconds {
        s if s < 0.000_999_5 => format!("{:.0} µs", s * 1e6),
        s if s < 0.009_995 => format!("{:.2} ms", s * 1e3),
        s if s < 0.999_5 => format!("{:.0} ms", s * 1e3),
        s => format!("{s:.1} s"),
    }
}

/// Returns each fault's start, end and name.
pub(super) fn faults(history: &History, end: f64) -> Vec<(f64, f64, String)> {
    let mut faults: Vec<(f64, f64, String)> = Vec::new();
    for op in history.ops().iter().filter(|op| op.process == Process::Nemesis) {
        let at = op.time_ns as f64 / 1e9;
        if let Some(name) = op.f.strip_prefix("start-") {
            faults.push((at, end, format!("{name} {}", op.value.edn().replace("nil", ""))));
        } else if let Some(name) = op.f.strip_prefix("stop-") {
            let name = format!("{name} {}", op.value.edn().replace("nil", ""));
            let open =
                faults.iter_mut().rev().find(|(_, until, known)| *until == end && *known == name);
            if let Some((_, until, _)) = open {
                *until = at;
            }
        }
    }
    faults
}

/// Returns a fault's name without its arguments.
fn kind_of(name: &str) -> &str {
    name.split_once(' ').map_or(name, |(kind, _)| kind)
}

/// The pictures, one below the other, over one time.
pub(super) fn plots(ended: &[Ended], history: Option<&History>) -> String {
    let end = ended.last().map_or(1.0, |last| last.at).max(0.001);
    let x = |at: f64| LEFT + (WIDTH - LEFT) * (at / end).min(1.0);
    let faults = history.map(|history| faults(history, end)).unwrap_or_default();
    let mut columns: Vec<(Vec<f64>, [usize; 3])> = vec![Default::default(); COLUMNS];
    for op in ended {
        let column = &mut columns[((op.at / end * COLUMNS as f64) as usize).min(COLUMNS - 1)];
        match op.kind {
            Kind::Ok => {
                column.0.push(op.took);
                column.1[0] += 1;
            }
            Kind::Fail => column.1[1] += 1,
            Kind::Info | Kind::Invoke => column.1[2] += 1,
        }
    }
    columns.iter_mut().for_each(|(times, _)| times.sort_by(f64::total_cmp));
    let kinds: BTreeSet<&str> = faults.iter().map(|(.., name)| kind_of(name)).collect();
    let lanes = kinds.len() as f64 * LANE;
    let mut out = String::new();
    let mut draw = |text: std::fmt::Arguments<'_>| {
        out.write_fmt(text).expect("a string takes every write");
    };
    let all = HEIGHT * 2.0 + 60.0 + lanes;
    draw(format_args!(
        "<svg class=\"plot\" viewBox=\"0 0 {WIDTH} {all}\" role=\"img\" \
         aria-label=\"latency, throughput and faults over time\">"
    ));
    for (from, until, name) in &faults {
        let (from, width) = (x(*from), (x(*until) - x(*from)).max(1.0));
        let height = HEIGHT * 2.0 + 30.0;
        let name = escape(name);
        draw(format_args!(
            "<rect class=\"fault\" x=\"{from:.1}\" y=\"0\" width=\"{width:.1}\" height=\"{height}\">\
             <title>{name}</title></rect>"
        ));
    }
    // Latency, by powers of ten.
    let longest = ended.iter().map(|op| op.took).fold(0.001, f64::max);
    let (low, high) = (-4.0, longest.log10().ceil());
    let y = |took: f64| HEIGHT * (1.0 - (took.max(1e-4).log10() - low) / (high - low));
    for power in low as i32..=high as i32 {
        let (at, label) = (y(10f64.powi(power)), time(10f64.powi(power)));
        draw(format_args!(
            "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{WIDTH}\" y1=\"{at:.1}\" y2=\"{at:.1}\"/>\
             <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{label}</text>",
            LEFT - 5.0,
            at + 10.0
        ));
    }
    for (class, per_mille) in [("longest", 1_000), ("most", 950), ("half", 500)] {
        let mut path = String::new();
        let mut pen_down = false;
        for (place, (times, _)) in columns.iter().enumerate() {
            if times.is_empty() {
                pen_down = false;
                continue;
            }
            let at = x(end * (place as f64 + 0.5) / COLUMNS as f64);
            let command = if pen_down { 'L' } else { 'M' };
            // A time that stands alone is a dot: a line of no length with round ends.
            write!(path, "{command}{at:.1} {:.1}", y(quantile(times, per_mille)))
                .expect("a string takes every write");
            if !pen_down {
                path.push_str("h0");
            }
            pen_down = true;
        }
        draw(format_args!("<path class=\"{class}\" d=\"{path}\"/>"));
    }
    // Throughput, stacked by outcome.
    let base = HEIGHT * 2.0 + 20.0;
    let most = columns.iter().map(|(_, counts)| counts.iter().sum::<usize>()).max().unwrap_or(0);
    let per_second = COLUMNS as f64 / end;
    let scale = HEIGHT / (most.max(1) as f64);
    let width = (WIDTH - LEFT) / COLUMNS as f64;
    for (place, (_, counts)) in columns.iter().enumerate() {
        let mut top = base;
        for (class, count) in ["ok", "fail", "info"].iter().zip(counts) {
            let height = *count as f64 * scale;
            top -= height;
            if *count > 0 {
                draw(format_args!(
                    "<rect class=\"{class}\" x=\"{:.1}\" y=\"{top:.1}\" width=\"{:.1}\" height=\"{height:.1}\"/>",
                    LEFT + width * place as f64,
                    width * 0.9
                ));
            }
        }
    }
    draw(format_args!(
        "<text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{:.0}/s</text>",
        LEFT - 5.0,
        base - HEIGHT + 10.0,
        most as f64 * per_second
    ));
    let step = [0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 300.0, 1_800.0, 7_200.0];
    let step = step.into_iter().find(|step| end / step <= 13.0).unwrap_or(end);
    for tick in 0..=(end / step) as usize {
        let at = tick as f64 * step;
        draw(format_args!(
            "<text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{} s</text>",
            x(at).clamp(LEFT + 8.0, WIDTH - 14.0),
            base + 14.0,
            (at * 10.0).round() / 10.0
        ));
    }
    // A lane for each kind, with its name where runs are calm: at the end.
    for (lane, kind) in kinds.into_iter().enumerate() {
        let top = base + 22.0 + lane as f64 * LANE;
        for (from, until, name) in faults.iter().filter(|(.., name)| kind_of(name) == kind) {
            let (from, width, name) = (x(*from), (x(*until) - x(*from)).max(2.0), escape(name));
            draw(format_args!(
                "<rect class=\"bar\" x=\"{from:.1}\" y=\"{top:.1}\" width=\"{width:.1}\" height=\"12\">\
                 <title>{name}</title></rect>"
            ));
        }
        let (at, kind) = (top + 10.0, escape(kind));
        draw(format_args!("<text x=\"{WIDTH}\" y=\"{at:.1}\" text-anchor=\"end\">{kind}</text>"));
    }
    out.push_str("</svg>");
    out
}
