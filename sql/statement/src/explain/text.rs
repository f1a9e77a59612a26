//! The text layout.

use sql_parse::ExplainOptions;
use sql_values::stack::grow_stack;

use super::Summary;
use super::step::{MAX_INDENT, Step, Value, milliseconds};

pub(super) fn lines(root: &Step, summary: &Summary, options: &ExplainOptions) -> Vec<String> {
    let mut lines = Vec::new();
    print(root, 0, options, &mut lines);
    lines.extend(summary.hints.iter().map(|(label, hints)| format!("{label}: {hints}")));
    if let Some(settings) = summary.settings.as_ref().filter(|settings| !settings.is_empty()) {
        let all: Vec<_> =
            settings.iter().map(|(name, value)| format!("{name} = '{value}'")).collect();
        lines.push(format!("Settings: {}", all.join(", ")));
    }
    if let Some(size) = summary.plan_bytes.map(|bytes| bytes.div_ceil(1_024)) {
        lines.extend([
            "Planning:".to_owned(),
            format!("  Memory: used={size}kB  allocated={size}kB"),
        ]);
    }
    lines.extend(summary.round_trips.map(|count| format!("Cross-Region Round Trips: {count}")));
    lines.extend(
        summary.planning_time.map(|time| format!("Planning Time: {:.3} ms", milliseconds(time))),
    );
    if let Some(measured) = &summary.serialization {
        let time = options.timing.then(|| format!("time={:.3} ms  ", milliseconds(measured.time)));
        let time = time.unwrap_or_default();
        let size = measured.bytes.div_ceil(1_024);
        lines.push(format!(
            "Serialization: {time}output={size}kB  format={}",
            measured.format_name()
        ));
    }
    lines.extend(
        summary.execution_time.map(|time| format!("Execution Time: {:.3} ms", milliseconds(time))),
    );
    lines
}

fn print(step: &Step, mut indent: usize, options: &ExplainOptions, lines: &mut Vec<String>) {
    let mut line =
        |indent: usize, text: &str| lines.push(" ".repeat(indent.min(MAX_INDENT)) + text);
    if let Some(name) = &step.subplan_name {
        line(indent, name);
        indent += 2;
    }
    let arrow = if indent == 0 { "" } else { "->  " };
    line(indent, &format!("{arrow}{}", heading(step, options)));
    indent += arrow.len() + 2;
    if !step.output.is_empty() {
        line(indent, &format!("Output: {}", step.output.join(", ")));
    }
    for (name, value) in &step.properties {
        match value {
            Value::Text(text) => line(indent, &format!("{name}: {text}")),
            Value::List(list) => line(indent, &format!("{name}: {}", list.join(", "))),
            Value::Count(0) => {}
            Value::Count(count) => line(indent, &format!("{name}: {count}")),
        }
    }
    if let Some([ranges, requests, keys, bytes]) = step.reads().filter(|_| options.buffers) {
        line(
            indent,
            &format!("Reads: ranges={ranges} requests={requests} keys={keys} bytes={bytes}"),
        );
    }
    let rows = step.actual.reads.processed_rows;
    let cached = step.actual.reads.cached_rows;
    if rows > 0 && options.buffers {
        line(indent, &format!("Pushdown: rows={rows} cached={cached}"));
    }
    if step.actual.spilled_bytes > 0 {
        line(indent, &format!("Disk Usage: {}kB", step.actual.spilled_bytes.div_ceil(1_024)));
    }
    for child in &step.children {
        grow_stack(|| print(child, indent, options, lines));
    }
}

fn heading(step: &Step, options: &ExplainOptions) -> String {
    let mut text = step.title.clone();
    if let Some(estimate) = step.estimate.filter(|_| options.costs) {
        text += &format!(
            "  (cost={:.2}..{:.2} rows={:.0} width={})",
            estimate.startup_cost, estimate.total_cost, estimate.rows, estimate.width
        );
    }
    let ([startup, total], rows) = (step.times(), step.per_loop(step.actual.rows));
    match step.actual.loops {
        _ if !options.analyze => text,
        0 => text + " (never executed)",
        loops if options.timing => {
            format!("{text} (actual time={startup:.3}..{total:.3} rows={rows} loops={loops})")
        }
        loops => format!("{text} (actual rows={rows} loops={loops})"),
    }
}
