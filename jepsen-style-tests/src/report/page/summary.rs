//! The table of counts with which a report begins.

use crate::history::Counts;
use crate::report::{Grouped, escape};

const HEAD: [&str; 7] =
    ["workload", "verdict", "violations", "operations", "ok", "failed", "unknown"];

/// One row for each workload, and their total.
#[derive(Default)]
pub(super) struct Table(Vec<[String; 7]>);

impl Table {
    pub(super) fn add(&mut self, name: &str, verdict: &str, violations: usize, counts: Counts) {
        let numbers = [violations as u64, counts.total(), counts.ok, counts.fail, counts.info];
        let [violations, all, ok, failed, unknown] = numbers.map(|n| Grouped(n).to_string());
        self.0.push([name.to_owned(), verdict.to_owned(), violations, all, ok, failed, unknown]);
    }

    fn rows(&self) -> impl Iterator<Item = [&str; 7]> {
        [HEAD].into_iter().chain(self.0.iter().map(|row| row.each_ref().map(String::as_str)))
    }

    pub(super) fn text(&self) -> String {
        let cell = |(column, text): (usize, &str)| {
            let width = self.rows().map(|row| row[column].len()).max().unwrap_or(0);
            if column < 2 { format!("{text:<width$}") } else { format!("{text:>width$}") }
        };
        let lines = self.rows().map(|row| Vec::from_iter(row.into_iter().enumerate().map(cell)));
        lines.map(|cells| cells.join("  ") + "\n").collect()
    }

    pub(super) fn html(&self) -> String {
        let rows = self.rows().enumerate().map(|(number, row)| {
            let tag = if number == 0 { "th" } else { "td" };
            let cells = row.map(|cell| format!("<{tag}>{}</{tag}>", escape(cell)));
            format!("<tr>{}</tr>", cells.concat())
        });
        format!("<table class=\"summary\">{}</table>", Vec::from_iter(rows).concat())
    }
}
