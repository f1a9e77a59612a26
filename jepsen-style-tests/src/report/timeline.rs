//! Draws a linearizability violation like Porcupine: each operation is a bar from call to return.
//!
//! Only the order of calls and returns matters, so they are evenly spaced.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::checker::linearizable::{Role, Stuck};

const WIDTH: usize = 900;
/// Width of the label column.
const LABELS: usize = 230;
/// Right margin for operations that never return.
const MARGIN: usize = 40;
const ROW: usize = 22;
const BAR: usize = 14;

/// Draws the legal prefix, numbered in order, and marks the violating return with a line.
pub(super) fn picture(stuck: &Stuck) -> String {
    let ends = stuck.shown().flat_map(|(_, event)| [Some(event.invoked), event.returned]);
    let moments: BTreeSet<u64> = ends.flatten().collect();
    let step = (WIDTH - LABELS - MARGIN) / moments.len();
    let x = |moment: u64| LABELS + step * moments.range(..moment).count();
    let height = ROW * stuck.shown().count();
    let mut out = format!("<svg class=\"timeline\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\">");
    let mut draw = |text: std::fmt::Arguments<'_>| {
        out.write_fmt(text).expect("a string takes every write");
    };
    for (row, (role, event)) in stuck.shown().enumerate() {
        let (from, to) = (x(event.invoked), event.returned.map_or(WIDTH, x));
        let (top, line) = (ROW * row + (ROW - BAR) / 2, ROW * row + ROW / 2 + 4);
        let open = if event.returned.is_none() { " open" } else { "" };
        draw(format_args!(
            "<text y=\"{line}\">{}: {}</text>\
             <rect class=\"{}{open}\" x=\"{from}\" y=\"{top}\" width=\"{}\" height=\"{BAR}\" rx=\"3\"/>",
            event.process,
            event.action,
            role.name(),
            to - from,
        ));
        match role {
            Role::Fits => {
                let (x, place) = (from + 4, row + 1);
                draw(format_args!("<text class=\"place\" x=\"{x}\" y=\"{line}\">{place}</text>"));
            }
            Role::Broken => draw(format_args!("<path d=\"M{to} 0V{height}\"/>")),
            Role::Beside => {}
        }
    }
    out.push_str("</svg>");
    out
}
