//! Draws a dependency cycle as a ring of transactions with labelled edges.

use std::f64::consts::{PI, TAU};
use std::fmt::Write;

use crate::checker::transactions::Anomaly;

const CENTRE: (f64, f64) = (170.0, 120.0);
const RING: (f64, f64) = (110.0, 78.0);
const NODE: f64 = 17.0;
/// Longer cycles are described in text only.
const MAX_TXNS: usize = 12;

/// A picture, unless the anomaly is no cycle, or one that is too long.
pub(super) fn picture(anomaly: &Anomaly) -> Option<String> {
    let count = anomaly.txns.len();
    if anomaly.steps.is_empty() || count > MAX_TXNS {
        return None;
    }
    // Two lie side by side; of more the first is on top.
    let first = if count == 2 { PI } else { -PI / 2.0 };
    let place = |number: usize| {
        let angle = first + TAU * (number % count) as f64 / count as f64;
        (CENTRE.0 + RING.0 * angle.cos(), CENTRE.1 + RING.1 * angle.sin())
    };
    let (top, height) = if count == 2 { (40, 160) } else { (0, 240) };
    let mut out = format!("<svg class=\"cycle\" viewBox=\"0 {top} 340 {height}\" role=\"img\">");
    let mut draw = |text: std::fmt::Arguments<'_>| {
        out.write_fmt(text).expect("a string takes every write");
    };
    for (number, (kind, _)) in anomaly.steps.iter().enumerate() {
        let (from, to) = (place(number), place(number + 1));
        let (dx, dy) = (to.0 - from.0, to.1 - from.1);
        // The ring runs clockwise, so outwards is to the left.
        let bend = if count == 2 { 0.36 } else { 0.18 };
        let control = ((from.0 + to.0) / 2.0 + dy * bend, (from.1 + to.1) / 2.0 - dx * bend);
        let begin = towards(from, control, NODE);
        let end = towards(to, control, NODE + 7.0);
        // The middle of the curve, and a little beyond.
        let middle = (begin.0 + 2.0 * control.0 + end.0, begin.1 + 2.0 * control.1 + end.1);
        let label = (middle.0 / 4.0 + dy * 0.09, middle.1 / 4.0 - dx * 0.09 + 4.0);
        let tip = towards(to, control, NODE + 1.0);
        let (ux, uy) = ((tip.0 - end.0) / 6.0, (tip.1 - end.1) / 6.0);
        let wing = |side: f64| (end.0 - uy * 4.0 * side, end.1 + ux * 4.0 * side);
        let (one, other) = (wing(1.0), wing(-1.0));
        draw(format_args!(
            "<g class=\"{kind}\"><path d=\"M{:.1} {:.1}Q{:.1} {:.1} {:.1} {:.1}\"/>\
             <path class=\"tip\" d=\"M{:.1} {:.1}L{:.1} {:.1}L{:.1} {:.1}Z\"/>\
             <text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{kind}</text></g>",
            begin.0,
            begin.1,
            control.0,
            control.1,
            end.0,
            end.1,
            one.0,
            one.1,
            tip.0,
            tip.1,
            other.0,
            other.1,
            label.0,
            label.1
        ));
    }
    for number in 0..count {
        let (x, y) = place(number);
        draw(format_args!(
            "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"{NODE}\"/>\
             <text class=\"txn\" x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">T{}</text>",
            y + 4.5,
            number + 1
        ));
    }
    out.push_str("</svg>");
    Some(out)
}

/// The point at a distance from one on the way to another.
fn towards(from: (f64, f64), to: (f64, f64), distance: f64) -> (f64, f64) {
    let (dx, dy) = (to.0 - from.0, to.1 - from.1);
    let length = dx.hypot(dy).max(0.001);
    (from.0 + dx / length * distance, from.1 + dy / length * distance)
}
