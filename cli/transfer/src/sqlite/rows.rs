//! Reads the rows of a SQLite table as text.

use std::mem::ManuallyDrop;

use anyhow::{Context, ensure};
use rusqlite::Statement;
use rusqlite::types::ValueRef;

use super::file::{Database, explain};
use super::schema::Table;
use crate::record::{Class, MAX_RECORD_BYTES, Record, Rows, shown};
use crate::target::{Base, Target};

const UUID_BYTES: usize = 16;

/// The table of an import.
pub(crate) struct Scan<'a> {
    pub database: &'a Database,
    query: String,
    rows: u64,
    pub headings: Vec<String>,
    /// The column that receives each column's values. `None` if it is skipped.
    pub targets: Vec<Option<Target>>,
}

impl<'a> Scan<'a> {
    pub(crate) fn of(database: &'a Database, table: &Table) -> Self {
        let headings: Vec<_> = table.columns.iter().map(|column| column.source.clone()).collect();
        let targets = vec![None; headings.len()];
        Scan { database, query: table.query(), rows: table.rows, headings, targets }
    }
}

pub(crate) struct SqliteRows<'a> {
    scan: &'a Scan<'a>,
    /// `None` after the last row, because another step would start again.
    statement: Option<Statement<'a>>,
    count: u64,
}

impl<'a> SqliteRows<'a> {
    pub(crate) fn open(scan: &'a Scan<'a>) -> anyhow::Result<Self> {
        let statement = scan.database.connection.prepare(&scan.query).map_err(explain)?;
        Ok(SqliteRows { scan, statement: Some(statement), count: 0 })
    }
}

impl Rows for SqliteRows<'_> {
    fn read(&mut self, record: &mut Record) -> anyhow::Result<bool> {
        let Some(statement) = &mut self.statement else { return Ok(false) };
        // The cursor borrows the statement, so it cannot be kept. It owns nothing, and dropping it
        // would rewind the statement.
        let mut cursor = ManuallyDrop::new(statement.raw_query());
        let row = cursor.next().map_err(explain)?;
        self.count += u64::from(row.is_some());
        let is_as_surveyed =
            self.count <= self.scan.rows && (row.is_some() || self.count == self.scan.rows);
        ensure!(is_as_surveyed, "the file changed while it was being read");
        let Some(row) = row else {
            self.statement = None;
            return Ok(false);
        };
        record.reset(self.count);
        for (at, target) in self.scan.targets.iter().enumerate() {
            let place = || format!("row {}, column {}", self.count, shown(&self.scan.headings[at]));
            match target {
                Some(target) => push(row.get_ref(at)?, *target, record).with_context(place)?,
                None => record.push("", false),
            }
        }
        Ok(true)
    }

    fn progress(&self) -> (u64, u64) {
        (self.count, self.scan.rows)
    }
}

fn push(value: ValueRef<'_>, target: Target, record: &mut Record) -> anyhow::Result<()> {
    let number;
    let (bytes, class) = match value {
        ValueRef::Null => {
            record.push("", false);
            return Ok(());
        }
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => (bytes, Class::Unstated),
        ValueRef::Integer(integer) => {
            number = integer.to_string();
            (number.as_bytes(), Class::Number)
        }
        ValueRef::Real(real) => {
            // These are the fewest digits that give the same float.
            number = format!("{real:?}").replace("inf", "Infinity");
            (number.as_bytes(), Class::Number)
        }
    };
    ensure!(record.bytes() + bytes.len() <= MAX_RECORD_BYTES, "the row is longer than 576 MiB");
    let is_uuid = matches!(value, ValueRef::Blob(_)) && bytes.len() == UUID_BYTES;
    match target.base {
        Base::Bytea if !target.is_array => record.push(&hexadecimal("\\x", bytes), true),
        Base::Uuid if is_uuid => record.push(&hexadecimal("", bytes), true),
        _ => {
            let text = str::from_utf8(bytes).ok();
            record.push_typed(text.context("the value is not UTF-8, so it needs bytea")?, class);
        }
    }
    Ok(())
}

fn hexadecimal(prefix: &str, bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits = digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]));
    prefix.chars().chain(digits).collect()
}
