//! Draws the operations of an example like Porcupine: each is a bar from call to return, with a
//! numbered box for each statement.
//!
//! Only the order of events matters, so they are evenly spaced.

use std::collections::BTreeSet;

use super::escape;
use super::finding::Involved;
use crate::checker::linearizable::Role;
use crate::history::{Call, Kind, Statement};

const WIDTH: f64 = 900.0;
/// Width of the label column.
const LABELS: f64 = 210.0;
/// Right margin for operations that never return.
const MARGIN: f64 = 30.0;
const ROW: usize = 28;
const BAR: usize = 22;
/// The height of the time axis, and the most labels on it.
const AXIS: usize = 18;
const TICKS: usize = 6;
/// A narrower box has no number.
const NUMBER_WIDTH: f64 = 12.0;
/// The number of colours for operations.
const COLOURS: usize = 6;

/// A time, and a history index that orders equal times.
type Moment = (u64, u64);

/// An operation on the timeline.
pub(super) struct Lane<'a> {
    pub(super) involved: &'a Involved,
    pub(super) call: Call<'a>,
    pub(super) statements: &'a [Statement],
}

impl Lane<'_> {
    fn start(&self) -> Moment {
        (self.call.invoke.time_ns, self.call.invoke.index)
    }

    /// Returns `None` if the operation may take effect at any later time.
    fn end(&self) -> Option<Moment> {
        self.call.completion.filter(|op| op.kind != Kind::Info).map(|op| (op.time_ns, op.index))
    }

    /// Places a statement's time within the bar.
    fn moment(&self, time_ns: u64) -> Moment {
        self.end().filter(|end| end.0 == time_ns).unwrap_or((time_ns, self.call.invoke.index))
    }

    fn span(&self, statement: &Statement) -> (Moment, Option<Moment>) {
        let answered = statement.answer.as_ref().map(|(time, _)| self.moment(*time));
        (self.moment(statement.sent_ns), answered.or(self.end()))
    }
}

/// Returns the class that gives an operation its colour.
pub(super) fn colour(lane: usize) -> String {
    format!("t{}", lane % COLOURS)
}

/// Returns all statements in the order in which they were sent, each with its lane.
pub(super) fn interleaved<'a>(lanes: &[Lane<'a>]) -> Vec<(usize, &'a Statement)> {
    let mut all = Vec::new();
    for (at, lane) in lanes.iter().enumerate() {
        all.extend(lane.statements.iter().map(|statement| (at, statement)));
    }
    all.sort_by_key(|(_, statement)| statement.sent_ns);
    all
}

/// Returns the time of the first call, from which an example counts.
pub(super) fn origin(lanes: &[Lane<'_>]) -> u64 {
    lanes.iter().map(|lane| lane.start().0).min().unwrap_or(0)
}

/// Formats the milliseconds since `origin`.
pub(super) fn millis(time_ns: u64, origin: u64) -> String {
    format!("{:.2}", time_ns.saturating_sub(origin) as f64 / 1e6)
}

/// Draws the lanes. A line marks the return that makes a register's history illegal.
pub(super) fn picture(lanes: &[Lane<'_>]) -> String {
    let statements = interleaved(lanes);
    let bars = lanes.iter().map(|lane| (lane.start(), lane.end()));
    let spans = bars.chain(statements.iter().map(|(lane, it)| lanes[*lane].span(it)));
    let moments: BTreeSet<Moment> =
        spans.flat_map(|(from, to)| [Some(from), to]).flatten().collect();
    let moments = Vec::from_iter(moments);
    let step = (WIDTH - LABELS - MARGIN) / (moments.len().max(2) - 1) as f64;
    let x = |moment: Moment| LABELS + step * moments.partition_point(|it| *it < moment) as f64;
    let (bottom, origin) = (ROW * lanes.len(), origin(lanes));
    let mut out = format!(
        "<svg class=\"timeline\" viewBox=\"0 0 {WIDTH} {}\" role=\"img\" \
         aria-label=\"timeline of the clients\">",
        bottom + AXIS
    );
    // Other tools' histories may have no times.
    if moments.last().is_some_and(|last| last.0 > origin) {
        for moment in moments.iter().step_by(moments.len().div_ceil(TICKS)) {
            let (x, y, time) = (x(*moment), bottom + AXIS - 4, millis(moment.0, origin));
            out += &format!(
                "<line class=\"grid\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"0\" y2=\"{bottom}\"/>\
                 <text class=\"tick\" x=\"{x:.1}\" y=\"{y}\" text-anchor=\"middle\">{time} ms</text>"
            );
        }
    }
    for (row, lane) in lanes.iter().enumerate() {
        let (from, to) = (x(lane.start()), lane.end().map_or(WIDTH, x));
        let (top, line) = (ROW * row + (ROW - BAR) / 2, ROW * row + ROW / 2 + 4);
        let open = if lane.end().is_none() { " open" } else { "" };
        let (class, action) = match &lane.involved.role {
            Some((role, action)) => (role.name().to_owned(), format!(": {}", escape(action))),
            None => (colour(row), String::new()),
        };
        out += &format!(
            "<text y=\"{line}\"><tspan class=\"{}\">T{}</tspan> {}{action}</text>\
             <rect class=\"{class}{open}\" x=\"{from:.1}\" y=\"{top}\" width=\"{:.1}\" height=\"{BAR}\" rx=\"3\"/>",
            colour(row),
            row + 1,
            lane.call.invoke.process,
            to - from,
        );
        if matches!(lane.involved.role, Some((Role::Broken, _))) {
            out += &format!("<path d=\"M{to:.1} 0V{bottom}\"/>");
        }
    }
    for (number, (row, statement)) in (1..).zip(statements) {
        let (from, to) = lanes[row].span(statement);
        let (from, width) = (x(from), (to.map_or(WIDTH, x) - x(from)).max(2.0));
        let (top, line) = (ROW * row + (ROW - BAR) / 2 + 3, ROW * row + ROW / 2 + 4);
        out += &format!(
            "<g class=\"sql\"><title>{}</title>\
             <rect x=\"{from:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{}\" rx=\"2\"/>",
            escape(&statement.text),
            BAR - 6,
        );
        if width >= NUMBER_WIDTH {
            let middle = from + width / 2.0;
            out += &format!(
                "<text x=\"{middle:.1}\" y=\"{line}\" text-anchor=\"middle\">{number}</text>"
            );
        }
        out += "</g>";
    }
    out + "</svg>"
}
