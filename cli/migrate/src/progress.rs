//! The progress of one table: a bar on a terminal, and an occasional line in a log.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::tables::Table;

/// The time between two lines about work that is still running.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Rows between two updates.
const STEP_ROWS: u64 = 1_024;

pub(crate) struct Progress {
    bar: ProgressBar,
    reported: Instant,
}

impl Progress {
    pub(crate) fn new(action: &str, table: &Table) -> Progress {
        let style = ProgressStyle::with_template("{msg} [{bar:30}] {human_pos} rows, {elapsed}");
        let bar = ProgressBar::new(table.estimated_rows)
            .with_style(style.expect("the template is valid").progress_chars("=> "))
            .with_message(format!("{action} {}", table.shown()))
            .with_finish(ProgressFinish::AndClear);
        Progress { bar, reported: Instant::now() }
    }

    pub(crate) fn update(&mut self, rows: u64) {
        if !rows.is_multiple_of(STEP_ROWS) {
            return;
        }
        self.bar.set_position(rows);
        if self.bar.is_hidden() && self.reported.elapsed() >= REPORT_INTERVAL {
            let total = self.bar.length().unwrap_or(0).max(rows);
            eprintln!("{}: {rows} of about {total} rows", self.bar.message());
            self.reported = Instant::now();
        }
    }
}
