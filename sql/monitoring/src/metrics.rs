//! A node's SQL metrics. They are never reset, and their label sets are fixed.

use sql_parse::{Ddl, QueryKind, Statement};
use sql_values::error::{RetryReason, SqlState};

/// The inclusive upper bounds of a [`Histogram`]'s buckets.
pub const BUCKET_MICROS: [u64; 19] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000, 60_000_000,
];

/// Each error label with its SQLSTATE prefixes. The first match applies.
const ERROR_CLASSES: [(&str, &[&str]); 9] = [
    ("serialization", &["40001"]),
    ("deadlock", &["40P01"]),
    ("constraint", &["23"]),
    ("syntax_or_access", &["42", "0A"]),
    ("canceled", &["57", "55P03"]),
    ("resources", &["53", "54"]),
    ("unavailable", &["58", "40003"]),
    ("internal", &["XX"]),
    ("other", &[""]),
];

/// Returns the position of an error in [`SqlMetrics::errors`].
pub(crate) fn error_class(state: SqlState) -> usize {
    let matches =
        |prefixes: &[&str]| prefixes.iter().any(|prefix| state.as_str().starts_with(prefix));
    ERROR_CLASSES.iter().take_while(|(_, prefixes)| !matches(prefixes)).count()
}

/// The position of a statement in [`SqlMetrics::statements`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatementKind {
    Select,
    Insert,
    Update,
    Delete,
    Copy,
    Ddl,
    Other,
}

impl StatementKind {
    const LABELS: [&str; 7] = ["select", "insert", "update", "delete", "copy", "ddl", "other"];

    pub(crate) fn of(statement: &Statement) -> Self {
        match statement {
            Statement::Query(query) => match query.kind {
                QueryKind::Select => Self::Select,
                QueryKind::Insert => Self::Insert,
                QueryKind::Update | QueryKind::Merge => Self::Update,
                QueryKind::Delete => Self::Delete,
                QueryKind::Call => Self::Other,
            },
            Statement::Fetch { only_move: false, .. } => Self::Select,
            Statement::Copy(_) => Self::Copy,
            Statement::Ddl(Ddl::DoBlock(_)) => Self::Other,
            Statement::Ddl(_) => Self::Ddl,
            _ => Self::Other,
        }
    }
}

/// A distribution of durations.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// The count for each of [`BUCKET_MICROS`] and then for longer durations. Not cumulative.
    pub buckets: [u64; BUCKET_MICROS.len() + 1],
    /// The sum of all durations.
    pub sum_micros: u64,
}

impl Histogram {
    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub(crate) fn record(&mut self, micros: u64) {
        self.buckets[BUCKET_MICROS.iter().take_while(|bound| **bound < micros).count()] += 1;
        self.sum_micros += micros;
    }

    fn merge(&mut self, other: &Histogram) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(own, other)| *own += other);
        self.sum_micros += other.sum_micros;
    }
}

/// The work of a node's clients since the node started.
#[derive(Clone, Debug)]
pub struct SqlMetrics {
    /// Statement durations by kind, including failed statements.
    pub statements: Vec<(&'static str, Histogram)>,
    /// Errors that reached a client, by class.
    pub errors: Vec<(&'static str, u64)>,
    /// Transaction durations.
    pub transactions: Histogram,
    /// Committed transactions.
    pub commits: u64,
    /// Transactions that ended without a confirmed commit.
    pub rollbacks: u64,
    /// Automatic retries by reason.
    pub retries: Vec<(&'static str, u64)>,
    /// Serialization failures and deadlocks that reached a client, by reason.
    pub conflicts: Vec<(&'static str, u64)>,
    /// Rows that SELECT and FETCH returned.
    pub rows_returned: u64,
    /// Rows inserted, updated or deleted, even if they were rolled back.
    pub rows_written: u64,
    /// Statements that reached `log_min_duration_statement`.
    pub slow_statements: u64,
    /// Sessions opened.
    pub sessions_opened: u64,
    /// Current sessions by state.
    pub sessions: Vec<(&'static str, u64)>,
}

impl Default for SqlMetrics {
    fn default() -> Self {
        let reasons = || RetryReason::LABELS.map(|label| (label, 0)).into();
        SqlMetrics {
            statements: StatementKind::LABELS.map(|label| (label, Histogram::default())).into(),
            errors: ERROR_CLASSES.map(|(label, _)| (label, 0)).into(),
            transactions: Histogram::default(),
            commits: 0,
            rollbacks: 0,
            retries: reasons(),
            conflicts: reasons(),
            rows_returned: 0,
            rows_written: 0,
            slow_statements: 0,
            sessions_opened: 0,
            sessions: Vec::new(),
        }
    }
}

impl SqlMetrics {
    pub(crate) fn merge(&mut self, other: &SqlMetrics) {
        for (own, other) in self.statements.iter_mut().zip(&other.statements) {
            own.1.merge(&other.1);
        }
        for (own, other) in [
            (&mut self.errors, &other.errors),
            (&mut self.retries, &other.retries),
            (&mut self.conflicts, &other.conflicts),
        ] {
            own.iter_mut().zip(other).for_each(|(own, other)| own.1 += other.1);
        }
        self.transactions.merge(&other.transactions);
        self.commits += other.commits;
        self.rollbacks += other.rollbacks;
        self.rows_returned += other.rows_returned;
        self.rows_written += other.rows_written;
        self.slow_statements += other.slow_statements;
        self.sessions_opened += other.sessions_opened;
    }
}
