//! The status line of a long statement: its duration, and the progress of its COPY or job.

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use cli_client::{Config, Row, connect, split};
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};

use crate::output::printable;

/// Shorter statements show no status line.
const DELAY: Duration = Duration::from_millis(700);
const REDRAW: Duration = Duration::from_millis(200);
const JOB_POLL: Duration = Duration::from_secs(1);

/// A status line on stderr, if that is a terminal.
pub(crate) struct Progress {
    is_enabled: Cell<bool>,
    is_cancelling: Cell<bool>,
    begun: Instant,
    line: RefCell<Option<ProgressBar>>,
    rows: Cell<u64>,
    detail: RefCell<String>,
}

impl Progress {
    pub(crate) fn new(is_wanted: bool) -> Progress {
        Progress {
            is_enabled: Cell::new(is_wanted && std::io::stderr().is_terminal()),
            is_cancelling: Cell::default(),
            begun: Instant::now(),
            line: RefCell::default(),
            rows: Cell::default(),
            detail: RefCell::new("running; Ctrl-C cancels".to_owned()),
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.get()
    }

    pub(crate) fn cancel_requested(&self) {
        self.is_cancelling.set(true);
    }

    pub(crate) fn received_row(&self) {
        self.rows.set(self.rows.get() + 1);
    }

    /// Records the bytes that a COPY has sent. `total` is zero if it is unknown.
    pub(crate) fn sent(&self, bytes: u64, total: u64) {
        let share = (bytes * 100).checked_div(total);
        let share = share.map(|percent| format!(" of {} ({percent}%)", HumanBytes(total)));
        self.detail.replace(format!("sent {}{}", HumanBytes(bytes), share.unwrap_or_default()));
        self.draw();
    }

    /// Erases the line until the next update.
    pub(crate) fn clear(&self) {
        if let Some(line) = self.line.take() {
            line.finish_and_clear();
        }
    }

    /// Erases the line permanently.
    pub(crate) fn disable(&self) {
        self.is_enabled.set(false);
        self.clear();
    }

    /// Keeps the line current, and never returns. `config` opens a connection for SHOW JOBS.
    pub(crate) async fn update(&self, statement: &str, config: Option<Config>) {
        let Some(config) = config else { return std::future::pending().await };
        let redraw = async {
            while self.is_enabled() {
                tokio::time::sleep(REDRAW).await;
                self.draw();
            }
        };
        // Without a second connection, the line shows only the duration.
        let _ = tokio::join!(redraw, Box::pin(self.follow_job(statement, config)));
        std::future::pending().await
    }

    async fn follow_job(&self, statement: &str, config: Config) -> anyhow::Result<()> {
        tokio::time::sleep(DELAY).await;
        if !split::has_statement(statement, "create alter backup restore") {
            return Ok(());
        }
        let mut client = Box::pin(connect(config)).await?;
        loop {
            let jobs = client.rows("SHOW JOBS").await?;
            let job = jobs.iter().rev().find_map(|job| describe_job(job, client.config.user()));
            self.detail.replace(job.unwrap_or_else(|| "running; Ctrl-C cancels".to_owned()));
            tokio::time::sleep(JOB_POLL).await;
        }
    }

    fn draw(&self) {
        if !self.is_enabled() || self.begun.elapsed() < DELAY {
            return;
        }
        let detail = match self.rows.get() {
            _ if self.is_cancelling.get() => "cancelling; Ctrl-C again quits the shell".to_owned(),
            0 => self.detail.borrow().clone(),
            rows => format!("received {} rows", HumanCount(rows)),
        };
        let create = || {
            let style =
                ProgressStyle::with_template("{wide_msg}  ").expect("the template is valid");
            ProgressBar::no_length().with_style(style)
        };
        let message = format!("[{:.1} s] {detail}", self.begun.elapsed().as_secs_f64());
        self.line.borrow_mut().get_or_insert_with(create).set_message(message);
        // At the right margin, the echo of Ctrl-C would wrap, and the line could not be erased.
        let _ = std::io::stderr().write_all(b"\r");
    }
}

/// Describes a row of SHOW JOBS if it is an unfinished job that `user` started.
fn describe_job(job: &Row, user: &str) -> Option<String> {
    let [
        Some(id),
        Some(kind),
        Some(text),
        Some(owner),
        _,
        Some(status),
        step,
        Some(rows),
        _,
        None,
        rest @ ..,
    ] = &job[..]
    else {
        return None;
    };
    let step = step.as_ref().unwrap_or(status);
    let rows = HumanCount(rows.parse().ok()?);
    let is_own = owner == user && !matches!(kind.as_str(), "ROW LEVEL TTL" | "SCHEDULED STATEMENT");
    // `fraction_completed` is null for work of unknown size.
    let fraction = rest.get(5).and_then(|fraction| fraction.as_ref()?.parse::<f64>().ok());
    let share = fraction.map(|it| format!(", about {:.0}%", 100.0 * it)).unwrap_or_default();
    let text = printable(text).replace('\n', " ");
    is_own.then(|| format!("job {id}: {step}, {rows} rows{share} ({text})"))
}
