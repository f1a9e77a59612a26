//! Records a client's statements for the report.

use std::cell::RefCell;

use tokio::time::Instant;
use tokio_postgres::error::Error;

use super::outcome::describe;
use super::statement::{Param, Reply};
use crate::history::Statement;

/// The statements of a client's current operation.
pub(super) struct Log {
    /// The start of the test.
    start: Instant,
    statements: RefCell<Vec<Statement>>,
}

impl Log {
    pub(super) fn new(start: Instant) -> Log {
        Log { start, statements: RefCell::default() }
    }

    fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    pub(super) fn sent(&self, text: &str, params: &[Param]) {
        let text = params.iter().enumerate().rfold(text.to_owned(), |text, (at, param)| {
            text.replace(&format!("${}", at + 1), &param.value().to_string())
        });
        self.statements.borrow_mut().push(Statement { text, sent_ns: self.now_ns(), answer: None });
    }

    /// Records the answer to the last statement.
    pub(super) fn answered(&self, result: &Result<Reply, Error>) {
        if let Some(last) = self.statements.borrow_mut().last_mut() {
            let summary = match result {
                Ok(reply) => summary(&last.text, reply),
                Err(error) => format!("ERROR {}", describe(error)),
            };
            last.answered(self.now_ns(), &summary);
        }
    }

    pub(super) fn take(&self) -> Vec<Statement> {
        self.statements.take()
    }
}

fn summary(text: &str, reply: &Reply) -> String {
    let value = |value: &Option<i64>| value.map_or("NULL".to_owned(), |number| number.to_string());
    let row =
        |row: &Vec<Option<i64>>| format!("({})", Vec::from_iter(row.iter().map(value)).join(", "));
    let has_rows = ["SELECT", "INSERT", "UPDATE", "DELETE"].iter().any(|it| text.starts_with(it));
    match reply.count {
        _ if !reply.rows.is_empty() => Vec::from_iter(reply.rows.iter().map(row)).join(" "),
        0 if has_rows => "no rows".to_owned(),
        0 => "ok".to_owned(),
        1 => "1 row".to_owned(),
        count => format!("{count} rows"),
    }
}
