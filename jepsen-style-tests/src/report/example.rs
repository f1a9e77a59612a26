//! Renders one example of an anomaly: its operations, their timeline and their SQL.

use std::collections::BTreeMap;

use super::finding::Example;
use super::timeline::{self, Lane, colour, millis};
use super::{escape, plot};
use crate::history::{Call, History, abridged};

/// The most operations that one example shows.
const MAX_OPERATIONS: usize = 24;
/// The characters that are shown of an operation's value.
const VALUE_CHARS: usize = 300;

/// Renders the examples of one history.
pub(super) struct Examples<'a> {
    history: &'a History,
    /// Each operation, by the indexes of its invocation and of its completion.
    calls: BTreeMap<u64, Call<'a>>,
    faults: Vec<(f64, f64, String)>,
}

impl<'a> Examples<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut calls = BTreeMap::new();
        for call in history.calls() {
            let ends = [Some(call.invoke), call.completion];
            calls.extend(ends.into_iter().flatten().map(|op| (op.index, call)));
        }
        Examples { history, calls, faults: plot::faults(history, f64::INFINITY) }
    }

    pub(super) fn html(&self, example: &Example) -> String {
        let lanes = example.involved.iter().take(MAX_OPERATIONS).map(|involved| {
            let call = self.calls[&involved.entry];
            Lane { involved, call, statements: self.history.statements(call.invoke.index) }
        });
        let lanes: Vec<Lane<'_>> = lanes.collect();
        let mut out = format!("<div class=\"why\">{}<div>", example.picture);
        if example.steps.is_empty() {
            out += &format!("<p class=\"lines\">{}</p>", escape(&example.headline));
        }
        for (at, involved) in example.involved.iter().enumerate() {
            let text = involved.description.clone();
            let text = escape(&text.unwrap_or_else(|| describe(self.calls[&involved.entry])));
            out +=
                &format!("<p><b class=\"{}\">T{}</b> <code>{text}</code></p>", colour(at), at + 1);
        }
        for (kind, reason) in &example.steps {
            out += &format!("<p class=\"{kind}\"><b>{kind}</b> {}</p>", escape(reason));
        }
        out += "</div></div>";
        if !lanes.is_empty() {
            out += &timeline::picture(&lanes);
            out += &self.caption(&lanes, example.involved.len());
            out += &sql(&lanes);
        }
        out
    }

    /// Says when the operations ran, and under which faults.
    fn caption(&self, lanes: &[Lane<'_>], involved: usize) -> String {
        let ends =
            lanes.iter().map(|lane| lane.call.completion.unwrap_or(lane.call.invoke).time_ns);
        let [from, until] =
            [timeline::origin(lanes), ends.max().unwrap_or(0)].map(|ns| ns as f64 / 1e9);
        let mut text = "Events are evenly spaced in their order.".to_owned();
        if until > 0.0 {
            text += &format!(" Times count from {from:.3} s of the run.");
        }
        let faults = self.faults.iter().filter(|(start, end, _)| *start <= until && from <= *end);
        let faults: Vec<&str> = faults.map(|(.., name)| name.trim_end()).collect();
        if !faults.is_empty() {
            text += &format!(" Faults meanwhile: {}.", faults.join(", "));
        }
        if involved > lanes.len() {
            text += &format!(" Only the first {} operations are drawn.", lanes.len());
        }
        if lanes.iter().all(|lane| lane.statements.is_empty()) {
            text += " No SQL was recorded for these operations.";
        }
        format!("<p class=\"key\">{}</p>", escape(&text))
    }
}

fn describe(call: Call<'_>) -> String {
    let (invoke, last) = (call.invoke, call.completion.unwrap_or(call.invoke));
    let value = abridged(&last.value.edn(), VALUE_CHARS);
    let error = last.error.as_ref().map(|error| format!(", {error}")).unwrap_or_default();
    let (process, outcome) = (invoke.process, call.outcome().name());
    format!("[{}..{}] {process}: {} {value}: {outcome}{error}", invoke.index, last.index, invoke.f)
}

/// Lists the statements in the order in which they were sent, with the timeline's numbers.
fn sql(lanes: &[Lane<'_>]) -> String {
    let origin = timeline::origin(lanes);
    let mut rows = String::new();
    for (number, (lane, statement)) in (1..).zip(timeline::interleaved(lanes)) {
        let answered = statement.answer.as_ref().map(|(time, _)| millis(*time, origin));
        rows += &format!(
            "<tr><td>{number}</td><td>{}</td><td>{}</td><th class=\"{}\">T{}</th>\
             <td class=\"text {}\"><code>{}</code></td><td class=\"text\"><code>{}</code></td></tr>",
            millis(statement.sent_ns, origin),
            answered.unwrap_or_default(),
            colour(lane),
            lane + 1,
            colour(lane),
            escape(&statement.text),
            escape(statement.result()),
        );
    }
    if rows.is_empty() {
        return rows;
    }
    format!(
        "<table class=\"sql\"><tr><th></th><th>sent, ms</th><th>answered</th><th></th>\
         <th class=\"text\">statement</th><th class=\"text\">result</th></tr>{rows}</table>"
    )
}
