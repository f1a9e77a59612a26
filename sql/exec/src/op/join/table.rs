//! The build rows of a join in memory, chained by key.

use arrow_array::Array;
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::SqlType;

use super::sides::{Side, Sides};
use crate::batch::{Batch, FULL_BYTES, NONE, RowBuffer};
use crate::context::Run;
use crate::key_index::KeyIndex;

/// Memory per row: its link, its width, a chain's head and the matched flag.
const ROW_BYTES: usize = 3 * size_of::<u32>() + 1;

pub(super) struct TableBuilder {
    rows: RowBuffer,
    index: KeyIndex,
    /// Each row's key number, or [`NONE`] if its key contains NULL.
    keys: Vec<u32>,
    held: Reservation,
}

impl TableBuilder {
    pub(super) fn new(types: &[SqlType], sides: &Sides<'_>, pool: &Pool) -> SqlResult<Self> {
        let rows = RowBuffer::new(types, pool);
        let index = sides.new_index(pool)?;
        Ok(TableBuilder { rows, index, keys: Vec::new(), held: pool.reserve() })
    }

    pub(super) async fn push(
        &mut self,
        batch: Batch,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let ctx = &run.ctx.eval;
        let index = &mut self.index;
        let number = |keys: &Batch| {
            let mut numbers = index.number(&index.encode(keys, ctx)?, usize::MAX)?;
            for nulls in keys.columns().iter().filter_map(|column| column.nulls()) {
                (!nulls.inner()).set_indices().for_each(|row| numbers[row] = NONE);
            }
            Ok(numbers)
        };
        self.keys.extend(sides.map_keys(Side::Build, &batch, run, number).await?);
        self.held.grow(batch.len() * ROW_BYTES)?;
        self.rows.push(batch)
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.bytes() + self.index.bytes() + self.held.bytes()
    }

    pub(super) fn into_rows(mut self) -> SqlResult<Batch> {
        drop(self.index);
        self.rows.finish()
    }

    /// Links the rows. With `is_numbered`, their last column holds row numbers.
    pub(super) fn finish(mut self, is_numbered: bool) -> SqlResult<Table> {
        let mut heads = vec![NONE; self.index.len()];
        let mut next = self.keys;
        for (row, link) in next.iter_mut().enumerate().rev() {
            if let Some(head) = heads.get_mut(*link as usize) {
                *link = std::mem::replace(head, row as u32);
            }
        }
        let rows = self.rows.finish()?;
        let slots = rows.types().len();
        let width = slots - usize::from(is_numbered);
        Ok(Table {
            numbers: rows.project(width..slots),
            widths: rows.widths(),
            matched: vec![false; rows.len()],
            rows: rows.truncate(width),
            index: self.index,
            heads,
            next,
            emitted: 0,
            _held: self.held,
        })
    }
}

pub(super) struct Table {
    pub(super) rows: Batch,
    /// The row numbers in a partitioned join, otherwise no column.
    numbers: Batch,
    pub(super) widths: Vec<u32>,
    /// Which rows have found a match. Maintained only if the join emits build rows alone.
    pub(super) matched: Vec<bool>,
    index: KeyIndex,
    /// By key: the first row.
    heads: Vec<u32>,
    /// By row: the next one with the same key.
    pub(super) next: Vec<u32>,
    /// The number of rows that [`Table::remainder`] has checked.
    emitted: u32,
    _held: Reservation,
}

impl Table {
    /// Returns the first candidate for each probe row, or [`NONE`].
    pub(super) async fn candidates(
        &mut self,
        batch: &Batch,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Vec<u32>> {
        let ctx = &run.ctx.eval;
        let index = &mut self.index;
        let heads = &self.heads;
        let first = |keys: &Batch| {
            let numbers = index.number(&index.encode(keys, ctx)?, 0)?;
            Ok(numbers.into_iter().map(|key| *heads.get(key as usize).unwrap_or(&NONE)).collect())
        };
        sides.map_keys(Side::Probe, batch, run, first).await
    }

    /// Returns the first unmatched row of a chain from `start` on, and unlinks the rows between.
    pub(super) fn skip_matched(&mut self, start: u32) -> u32 {
        let mut row = start;
        while row != NONE && self.matched[row as usize] {
            row = self.next[row as usize];
        }
        if row != start {
            self.next[start as usize] = row;
        }
        row
    }

    /// Returns the next rows that the join emits without a partner, after all probes.
    pub(super) fn remainder(&mut self, sides: &Sides<'_>, pool: &Pool) -> SqlResult<Option<Batch>> {
        let rest = self.emitted..self.rows.len() as u32;
        let mut rest = rest.filter(|row| sides.build_alone.emits(self.matched[*row as usize]));
        let all = self.rows.clone().zip(self.numbers.clone());
        let Some(rows) = all.take_within(rest.clone(), FULL_BYTES, pool)? else { return Ok(None) };
        self.emitted = rest.nth(rows.len()).unwrap_or(NONE);
        if !sides.emits_pairs {
            return Ok(Some(rows));
        }
        let width = self.rows.types().len();
        let numbers = rows.project(width..rows.types().len());
        let nulls = Batch::nulls(&sides.probe.types(), rows.len());
        Ok(Some(sides.combine(nulls, rows.truncate(width)).zip(numbers)))
    }
}
