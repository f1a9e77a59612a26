//! The JSON layout, with PostgreSQL's key order and indentation.

use std::fmt::{Display, Write};

use sql_parse::ExplainOptions;
use sql_values::stack::grow_stack;
use sql_values::types::json::write_string;

use super::Summary;
use super::step::{MAX_INDENT, Step, Value, milliseconds};

pub(super) fn document(root: &Step, summary: &Summary, options: &ExplainOptions) -> String {
    let mut writer = Writer::default();
    writer.open('[');
    writer.element();
    writer.open('{');
    writer.key("Plan");
    writer.step(root, options);
    writer.summary(summary, options);
    writer.close('}');
    writer.close(']');
    writer.out
}

#[derive(Default)]
struct Writer {
    out: String,
    indent: usize,
}

impl Writer {
    fn step(&mut self, step: &Step, options: &ExplainOptions) {
        self.open('{');
        self.text("Node Type", step.node_type);
        if let Some(relationship) = step.relationship {
            self.text("Parent Relationship", relationship);
        }
        if let Some(name) = &step.subplan_name {
            self.text("Subplan Name", name);
        }
        self.plain("Parallel Aware", false);
        self.plain("Async Capable", false);
        for (name, value) in &step.attributes {
            self.text(name, value);
        }
        if let Some(estimate) = step.estimate.filter(|_| options.costs) {
            self.plain("Startup Cost", format_args!("{:.2}", estimate.startup_cost));
            self.plain("Total Cost", format_args!("{:.2}", estimate.total_cost));
            self.plain("Plan Rows", format_args!("{:.0}", estimate.rows));
            self.plain("Plan Width", estimate.width);
        }
        if options.analyze {
            if options.timing {
                let [startup, total] = step.times();
                self.plain("Actual Startup Time", format_args!("{startup:.3}"));
                self.plain("Actual Total Time", format_args!("{total:.3}"));
            }
            self.plain("Actual Rows", step.per_loop(step.actual.rows));
            self.plain("Actual Loops", step.actual.loops);
        }
        if !step.output.is_empty() {
            self.list("Output", &step.output);
        }
        for (name, value) in &step.properties {
            match value {
                Value::Text(text) => self.text(name, text),
                Value::List(list) => self.list(name, list),
                Value::Count(count) => self.plain(name, count),
            }
        }
        if let Some(counts) = step.reads().filter(|_| options.buffers) {
            let names = ["Read Ranges", "Read Requests", "Read Keys", "Read Bytes"];
            names.into_iter().zip(counts).for_each(|(name, count)| self.plain(name, count));
        }
        if step.actual.reads.processed_rows > 0 && options.buffers {
            self.plain("Pushdown Rows", step.actual.reads.processed_rows);
            self.plain("Pushdown Cached Rows", step.actual.reads.cached_rows);
        }
        if step.actual.spilled_bytes > 0 {
            self.plain("Disk Usage", step.actual.spilled_bytes.div_ceil(1_024));
        }
        if !step.children.is_empty() {
            self.key("Plans");
            self.open('[');
            for child in &step.children {
                self.element();
                grow_stack(|| self.step(child, options));
            }
            self.close(']');
        }
        self.close('}');
    }

    fn summary(&mut self, summary: &Summary, options: &ExplainOptions) {
        summary.hints.iter().for_each(|(label, hints)| self.text(label, hints));
        if let Some(settings) = &summary.settings {
            self.key("Settings");
            self.open('{');
            settings.iter().for_each(|(name, value)| self.text(name, value));
            self.close('}');
        }
        if let Some(bytes) = summary.plan_bytes {
            self.key("Planning");
            self.open('{');
            self.plain("Memory Used", bytes.div_ceil(1_024));
            self.plain("Memory Allocated", bytes.div_ceil(1_024));
            self.close('}');
        }
        if let Some(count) = summary.round_trips {
            self.plain("Cross-Region Round Trips", count);
        }
        if let Some(time) = summary.planning_time {
            self.plain("Planning Time", format_args!("{:.3}", milliseconds(time)));
        }
        if let Some(measured) = &summary.serialization {
            self.key("Serialization");
            self.open('{');
            if options.timing {
                self.plain("Time", format_args!("{:.3}", milliseconds(measured.time)));
            }
            self.plain("Output Volume", measured.bytes.div_ceil(1_024));
            self.text("Format", measured.format_name());
            self.close('}');
        }
        if let Some(time) = summary.execution_time {
            self.plain("Execution Time", format_args!("{:.3}", milliseconds(time)));
        }
    }

    /// Writes a number or a Boolean.
    fn plain(&mut self, name: &str, value: impl Display) {
        self.key(name);
        let _ = write!(self.out, "{value}");
    }

    fn text(&mut self, name: &str, value: &str) {
        self.key(name);
        write_string(value, &mut self.out);
    }

    fn list(&mut self, name: &str, values: &[String]) {
        self.key(name);
        self.out.push('[');
        for (at, value) in values.iter().enumerate() {
            self.out.push_str(if at == 0 { "" } else { ", " });
            write_string(value, &mut self.out);
        }
        self.out.push(']');
    }

    fn key(&mut self, name: &str) {
        self.element();
        write_string(name, &mut self.out);
        self.out.push_str(": ");
    }

    /// Starts the next element of an array or object.
    fn element(&mut self) {
        if !self.out.ends_with(['[', '{']) {
            self.out.push(',');
        }
        self.new_line();
    }

    fn open(&mut self, bracket: char) {
        self.out.push(bracket);
        self.indent += 2;
    }

    fn close(&mut self, bracket: char) {
        self.indent -= 2;
        self.new_line();
        self.out.push(bracket);
    }

    fn new_line(&mut self) {
        self.out.push('\n');
        self.out.extend(std::iter::repeat_n(' ', self.indent.min(MAX_INDENT)));
    }
}
