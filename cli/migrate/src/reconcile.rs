//! Keeps those rows of an earlier copy that a new snapshot also has.
//!
//! Rows are matched by a hash of all their values, so this needs neither a key nor an order. All other
//! rows of the target are deleted before any is added, so that no unique index sees two versions of one.

use std::hash::{BuildHasher, RandomState};

use cli_client::pgoutput::{Cell, Change};

use crate::batch::{BATCH_BYTES, Batch};
use crate::connection::Connection;
use crate::migration::Job;
use crate::state::State;
use crate::tables::Table;
use crate::text::read_field;

/// How many hashes are held at once. A larger table is divided by hash, and read once for each part.
const PART_ROWS: u64 = 32_000_000;

/// A multiset of hashes.
pub(crate) struct Tally {
    sorted: Vec<u64>,
    /// Among equal hashes, the taken ones come first.
    is_taken: Vec<bool>,
}

impl Tally {
    fn new(mut hashes: Vec<u64>) -> Tally {
        hashes.sort_unstable();
        Tally { is_taken: vec![false; hashes.len()], sorted: hashes }
    }

    /// Removes one occurrence, and returns whether there was one.
    fn take(&mut self, hash: u64) -> bool {
        let start = self.sorted.partition_point(|it| *it < hash);
        let end = start + self.sorted[start..].partition_point(|it| *it == hash);
        let at = start + self.is_taken[start..end].partition_point(|it| *it);
        if at < end {
            self.is_taken[at] = true;
        }
        at < end
    }

    fn rest(mut self) -> Tally {
        let mut is_taken = self.is_taken.into_iter();
        self.sorted.retain(|_| is_taken.next() == Some(false));
        Tally::new(self.sorted)
    }
}

/// The rows that the target has before a table's copy.
pub(crate) struct Present<'a> {
    table: &'a Table,
    rows: u64,
    /// Its keys are random, so the verification would notice a collision.
    hasher: RandomState,
}

impl<'a> Present<'a> {
    pub(crate) async fn count(target: &mut Connection, table: &'a Table) -> anyhow::Result<Self> {
        let rows = target.value(&format!("SELECT count(*) FROM ONLY {}", table.name)).await?;
        Ok(Present { table, rows: rows.parse()?, hasher: RandomState::new() })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(crate) fn parts(&self) -> u64 {
        self.rows / PART_ROWS + 1
    }

    fn hash_in(&self, line: &[u8], part: u64) -> Option<u64> {
        Some(self.hasher.hash_one(line)).filter(|hash| hash % self.parts() == part)
    }

    /// Returns the hashes of the target's rows in one part.
    pub(crate) async fn tally(&self, target: &mut Connection, part: u64) -> anyhow::Result<Tally> {
        let mut hashes = Vec::new();
        if self.rows > 0 {
            target.open_stream(&self.table.copy_to_client()).await?;
            while let Some(line) = target.read_stream().await? {
                hashes.extend(self.hash_in(&line, part));
            }
        }
        Ok(Tally::new(hashes))
    }

    /// Returns whether a row of the source is in the part, and `kept` has no copy left for it.
    pub(crate) fn lacks(&self, line: &[u8], part: u64, kept: &mut Tally) -> bool {
        self.rows == 0 || self.hash_in(line, part).is_some_and(|hash| !kept.take(hash))
    }

    /// Deletes the target's rows that the source's open transaction does not see.
    pub(crate) async fn remove_surplus(
        &self,
        source: &mut Connection,
        target: &mut Connection,
        job: &Job<'_>,
        state: &State,
    ) -> anyhow::Result<()> {
        if self.rows == 0 {
            return Ok(());
        }
        let table = self.table;
        eprintln!("Comparing the {} rows that the target has of {}.", self.rows, table.shown());
        for part in 0..self.parts() {
            let mut tally = self.tally(target, part).await?;
            source.open_stream(&table.copy_to_client()).await?;
            while let Some(line) = source.read_stream().await? {
                if let Some(hash) = self.hash_in(&line, part) {
                    tally.take(hash);
                }
            }
            let mut surplus = tally.rest();
            if surplus.sorted.is_empty() {
                continue;
            }
            let mut writer = job.connect_to_target().await?;
            let mut batch = Batch::default();
            let mut bytes = 0;
            target.open_stream(&table.copy_to_client()).await?;
            while let Some(line) = target.read_stream().await? {
                if self.hash_in(&line, part).is_some_and(|hash| surplus.take(hash)) {
                    let fields = str::from_utf8(&line)?.trim_end_matches('\n').split('\t');
                    let row = fields.map(|field| read_field(field).map_or(Cell::Null, Cell::Text));
                    batch.add(table, Change::Delete(row.collect()))?;
                    bytes += line.len();
                }
                if bytes >= BATCH_BYTES {
                    delete(std::mem::take(&mut batch), table, &mut writer, state).await?;
                    bytes = 0;
                }
            }
            delete(batch, table, &mut writer, state).await?;
            eprintln!("Deleted {} outdated rows of {}.", surplus.sorted.len(), table.shown());
        }
        Ok(())
    }
}

async fn delete(
    batch: Batch,
    table: &Table,
    writer: &mut Connection,
    state: &State,
) -> anyhow::Result<()> {
    state.begin_beside_others(writer).await?;
    batch.apply(table, writer).await?;
    writer.run("COMMIT").await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_rows_are_matched_one_by_one() {
        let mut tally = Tally::new(vec![7, 3, 7, 9, 7]);
        assert_eq!([7, 5, 3, 3, 7].map(|it| tally.take(it)), [true, false, true, false, true]);
        assert_eq!(tally.rest().sorted, [7, 9]);
    }

    #[test]
    fn each_missing_row_of_a_large_table_is_in_exactly_one_part() {
        let table = Table::default();
        let present = Present { table: &table, rows: 2 * PART_ROWS, hasher: RandomState::new() };
        assert_eq!(present.parts(), 3);
        for line in (0..100_u8).map(|byte| [byte]) {
            let lacking = |part: &u64| present.lacks(&line, *part, &mut Tally::new(Vec::new()));
            assert_eq!((0..3).filter(lacking).count(), 1);
        }
    }
}
