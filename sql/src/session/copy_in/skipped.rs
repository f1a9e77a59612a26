//! The rows that ON_ERROR `ignore` skips.

use std::collections::{BTreeMap, BTreeSet};

use sql_parse::{CopyOptions, CopyVerbosity};
use sql_values::error::{SqlError, SqlResult, SqlState};

/// Maximum rows that LOG_VERBOSITY `verbose` names. The notices are held until the COPY ends.
const MAX_NOTICES: usize = 1_000;
/// Maximum line numbers kept to locate a duplicate key of a load.
const MAX_LINES: usize = 100_000;

/// Counts and reports skipped rows.
pub(super) struct Skipped {
    count: u64,
    limit: Option<u64>,
    verbosity: CopyVerbosity,
    /// Notices by line number.
    notices: BTreeMap<u64, String>,
    lines: BTreeSet<u64>,
}

/// True if an error blames the value that was read, rather than a limit or the server.
pub(super) fn is_invalid_value(error: &SqlError) -> bool {
    matches!(error.state.as_str().get(..2), Some("22" | "23" | "3F" | "42"))
        && error.state != SqlState::INSUFFICIENT_PRIVILEGE
}

impl Skipped {
    /// Returns `None` if errors stop the COPY.
    pub(super) fn of(options: &CopyOptions) -> Option<Skipped> {
        (options.ignores_errors == Some(true)).then(|| Skipped {
            count: 0,
            limit: options.reject_limit,
            verbosity: options.verbosity,
            notices: BTreeMap::new(),
            lines: BTreeSet::new(),
        })
    }

    /// Skips a line because of a column's value, given as an excerpt. Fails beyond REJECT_LIMIT.
    pub(super) fn record(&mut self, line: u64, column: &str, value: Option<&str>) -> SqlResult<()> {
        self.count += 1;
        if let Some(limit) = self.limit.filter(|limit| self.count > *limit) {
            let text = format!(
                "skipped more than REJECT_LIMIT ({limit}) rows due to data type incompatibility"
            );
            return Err(SqlError::new(SqlState::new("22P02"), text));
        }
        if self.lines.len() < MAX_LINES {
            self.lines.insert(line);
        }
        if self.verbosity == CopyVerbosity::Verbose {
            let value = value.map_or("null input".to_owned(), |value| format!("\"{value}\""));
            let text = format!(
                "skipping row due to data type incompatibility at line {line} for column \"{column}\": {value}"
            );
            self.notices.insert(line, text);
            // Domain checks lag behind parsing, so lines do not arrive in order.
            if self.notices.len() > MAX_NOTICES {
                self.notices.pop_last();
            }
        }
        Ok(())
    }

    /// Corrects a line number that ignores the skipped lines. Returns `None` if there are too many.
    pub(super) fn true_line(&self, line: u64) -> Option<u64> {
        let corrected = self.lines.iter().fold(line, |line, at| line + u64::from(*at <= line));
        (self.count == self.lines.len() as u64).then_some(corrected)
    }

    /// Returns the notices for the client.
    pub(super) fn into_notices(self) -> Vec<SqlError> {
        let notice = |text: String| SqlError::new(SqlState::new("00000"), text);
        let named = self.notices.len();
        let mut notices: Vec<SqlError> = self.notices.into_values().map(notice).collect();
        if self.count > 0 && self.verbosity != CopyVerbosity::Silent {
            let rows = if self.count == 1 { "row was" } else { "rows were" };
            let total =
                notice(format!("{} {rows} skipped due to data type incompatibility", self.count));
            notices.push(match named > 0 && self.count > named as u64 {
                true => total.detail(format!("Only the first {named} rows are listed.")),
                false => total,
            });
        }
        notices
    }
}
