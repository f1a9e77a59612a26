//! Tracks a writer's transactions and the states that are valid after a crash.

use std::collections::BTreeMap;
use std::fmt;

use kv::env::Rng;

use crate::rng::SeedRng;

/// Sets of rows that a writer keeps; beyond that, old ones go.
const MAX_SETS: usize = 20;
/// Rows of a large set, and how often the text of a large row is repeated.
const MAX_ROWS: u64 = 30;
const MAX_REPEATED: u64 = 2_000;

/// The rows that one transaction wrote together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Set {
    rows: u64,
    version: u64,
    /// How often a row's text repeats its identifier.
    repeated: u64,
}

/// The expected state of a writer's rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rows {
    /// The last transaction that updated `crash_heads`.
    last: u64,
    sets: BTreeMap<u64, Set>,
}

/// A row as a query gives it: its set, its number there, and its text.
pub(super) type Row = (u64, u64, String);

impl Rows {
    /// Returns all expected rows in order.
    fn rows(&self, writer: u64) -> impl Iterator<Item = Row> {
        self.sets.iter().flat_map(move |(number, set)| {
            (1..=set.rows).map(move |row| {
                let text = format!("{writer}.{number}.{row}.{} ", set.version);
                (*number, row, text.repeat(set.repeated as usize))
            })
        })
    }
}

/// A writer's acknowledged state, and at most one indeterminate transaction.
pub(super) struct Ledger {
    writer: u64,
    transactions: u64,
    settled: Rows,
    open: Option<Rows>,
}

/// A description of lost or wrong data.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lost(pub String);

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Ledger {
    pub(super) fn new(writer: u64) -> Ledger {
        Ledger { writer, transactions: 0, settled: Rows::default(), open: None }
    }

    /// Returns the next transaction's SQL. It is indeterminate until `end` or `settle`.
    pub(super) fn begin(&mut self, rng: &SeedRng) -> String {
        let writer = self.writer;
        self.transactions += 1;
        let number = self.transactions;
        let mut next = self.settled.clone();
        let known: Vec<u64> = next.sets.keys().copied().collect();
        let repeated =
            if rng.percent(10) { rng.between(1, MAX_REPEATED) } else { 1 + rng.below(20) };
        let text = |set: &str, row: &str| {
            format!(
                "repeat(concat({writer}, '.', {set}, '.', {row}, '.', {number}, ' '), {repeated})"
            )
        };
        let statement = match rng.below(10) {
            0..2 if !known.is_empty() => {
                let set = *rng.pick(&known);
                let old = next.sets[&set];
                next.sets.insert(set, Set { version: number, repeated, ..old });
                let text = text("number", "part");
                format!(
                    "UPDATE crash_rows SET text = {text} WHERE writer = {writer} AND number = {set}"
                )
            }
            2..4 if !known.is_empty() => {
                let set = *rng.pick(&known);
                next.sets.remove(&set);
                format!("DELETE FROM crash_rows WHERE writer = {writer} AND number = {set}")
            }
            _ if known.len() >= MAX_SETS => {
                let beyond = known[known.len() / 2];
                next.sets.retain(|set, _| *set > beyond);
                format!("DELETE FROM crash_rows WHERE writer = {writer} AND number <= {beyond}")
            }
            _ => {
                let rows = if rng.percent(50) { 1 } else { rng.between(2, MAX_ROWS) };
                next.sets.insert(number, Set { rows, version: number, repeated });
                let text = text(&number.to_string(), "part");
                format!(
                    "INSERT INTO crash_rows SELECT {writer}, {number}, part, '{writer}.{number}', {text} \
                     FROM generate_series(1, {rows}) part"
                )
            }
        };
        // Single statements can commit in one phase. The others also write a second table.
        let text = if rng.percent(50) {
            statement
        } else {
            next.last = number;
            format!(
                "BEGIN; {statement}; UPDATE crash_heads SET last = {number} WHERE writer = {writer}; COMMIT"
            )
        };
        self.open = Some(next);
        text
    }

    /// Records that the open transaction committed or definitely failed.
    pub(super) fn end(&mut self, committed: bool) {
        if let Some(open) = self.open.take()
            && committed
        {
            self.settled = open;
        }
    }

    /// There is a transaction whose outcome is not known.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the newest set's number and row count, for the index check.
    pub(super) fn newest(&self) -> Option<(u64, u64)> {
        self.settled.sets.iter().next_back().map(|(number, set)| (*number, set.rows))
    }

    /// Checks the stored rows. Returns true if they include the open transaction.
    ///
    /// # Errors
    /// When they match the acknowledged state neither with nor without it.
    pub(super) fn settle(&mut self, last: u64, found: &[Row]) -> Result<bool, Lost> {
        let is =
            |rows: &Rows| rows.last == last && rows.rows(self.writer).eq(found.iter().cloned());
        let open = self.open.take();
        if is(&self.settled) {
            return Ok(false);
        }
        match open {
            Some(open) if is(&open) => {
                self.settled = open;
                Ok(true)
            }
            open => Err(self.difference(open.as_ref(), last, found)),
        }
    }

    fn difference(&self, open: Option<&Rows>, last: u64, found: &[Row]) -> Lost {
        let writer = self.writer;
        let expected: Vec<Row> = self.settled.rows(writer).collect();
        let shown = |row: Option<&Row>| match row {
            Some((set, row, text)) => {
                let text: String = text.chars().take(20).collect();
                format!("row {row} of {set} ({text}…)")
            }
            None => "no more rows".to_owned(),
        };
        let at =
            (0..=expected.len().max(found.len())).find(|at| expected.get(*at) != found.get(*at));
        let open = open.map_or(String::new(), |open| {
            format!(
                "; one transaction was open, which would have made it {} rows",
                open.rows(writer).count()
            )
        });
        let rows = at.map_or("the same rows".to_owned(), |at| {
            format!("{} instead of {}", shown(found.get(at)), shown(expected.get(at)))
        });
        Lost(format!(
            "writer {writer}: {rows}; {} rows instead of {}; the last transaction that counted itself is {last} instead of {}{open}",
            found.len(),
            expected.len(),
            self.settled.last
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After some transactions that were acknowledged, one is open.
    fn ledger(rng: &SeedRng) -> Ledger {
        let mut ledger = Ledger::new(3);
        for _ in 0..200 {
            ledger.begin(rng);
            ledger.end(true);
        }
        while ledger.open.as_ref() == Some(&ledger.settled) || ledger.open.is_none() {
            ledger.end(false);
            ledger.begin(rng);
        }
        ledger
    }

    fn found(rows: &Rows) -> (u64, Vec<Row>) {
        (rows.last, rows.rows(3).collect())
    }

    #[test]
    fn acknowledged_writes_are_valid_with_or_without_the_open_transaction() {
        let rng = SeedRng::stream(1, "ledger", 0);
        for with_open in [false, true] {
            let mut ledger = ledger(&rng);
            let rows =
                if with_open { ledger.open.clone().unwrap() } else { ledger.settled.clone() };
            let (last, rows) = found(&rows);
            assert_eq!(ledger.settle(last, &rows), Ok(with_open));
            // It is settled now.
            assert_eq!(ledger.settle(last, &rows), Ok(false));
        }
    }

    #[test]
    fn missing_acknowledged_writes_are_a_loss() {
        let rng = SeedRng::stream(2, "ledger", 0);
        let (last, rows) = found(&ledger(&rng).settled);
        let rng = SeedRng::stream(2, "ledger", 0);
        assert!(ledger(&rng).settle(last + 1, &rows).is_err());
        for missing in 0..rows.len() {
            let rng = SeedRng::stream(2, "ledger", 0);
            let mut less = rows.clone();
            less.remove(missing);
            let mut ledger = ledger(&rng);
            // Unless the open transaction takes just this row away.
            if ledger.open.as_ref().is_some_and(|open| open.rows(3).eq(less.iter().cloned())) {
                continue;
            }
            assert!(ledger.settle(last, &less).is_err());
        }
    }
}
