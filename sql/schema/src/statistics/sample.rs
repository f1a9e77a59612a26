//! Scans a table, counts its rows and keeps a uniform sample of bounded size.
//!
//! The sample consists of the rows whose keys have the lowest hashes. It needs no random numbers,
//! and the same rows always give the same statistics.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_catalog::statistics::ColumnGroup;
use sql_rows::{OrSql, Row, row};
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Memory, Pool, Reservation, heap_bytes, row_bytes};
use sql_values::types::{Datum, SqlType};
use txn::db::Txn;
use txn::version::Gate;
use xxhash_rust::xxh3::xxh3_64;

use super::distribution::{ColumnSample, summarize};
use super::groups::{Requests, ranks};
use super::record::Record;
use crate::{codec, keys, links};

/// The default number of common values and of histogram buckets per column.
pub const DEFAULT_TARGET: usize = 100;
const SAMPLE_ROWS_PER_TARGET: usize = 300;
const MAX_SAMPLE_BYTES: usize = 32 << 20;
/// A sample shrinks when memory is short, but not below this many rows.
const MIN_SAMPLE_ROWS: usize = 32;
/// Wider values are counted but not kept.
const MAX_VALUE_BYTES: usize = 256;
/// The approximate limit on the encoded distributions of a table.
const MAX_RECORD_BYTES: usize = 512 << 10;
const FIRST_PAGE_ROWS: usize = 16;
const MAX_PAGE_ROWS: usize = 2_048;
const PAGE_BYTES: usize = 1 << 20;

/// True for the relations that can be analyzed: those that store rows themselves.
pub fn has_rows(table: &TableDescriptor) -> bool {
    table.is_stored() && table.primary().is_some() && !table.is_partitioned()
}

/// The parameters and resources of an analysis.
#[derive(Clone, Copy)]
pub struct Sampler<'a> {
    /// The number of common values and of histogram buckets per column.
    pub target: usize,
    /// The names of the columns to analyze. Empty for all, including hidden ones.
    pub columns: &'a [String],
    /// The budget to which the sample is charged.
    pub memory: &'a Memory,
    /// Cancels the analysis and makes it yield.
    pub interrupt: &'a Interrupt,
}

impl<'a> Sampler<'a> {
    fn includes(&self, column: &ColumnDescriptor) -> bool {
        self.columns.is_empty() || !column.hidden && self.columns.contains(&column.name)
    }

    pub(super) fn begin(self, table: &'a TableDescriptor) -> Sample<'a> {
        let pool = self.memory.statement(MAX_SAMPLE_BYTES);
        Sample {
            sampler: self,
            table,
            unread: Some(row::index_span(table.place(), table.primary_id())),
            page_rows: FIRST_PAGE_ROWS,
            rows: 0,
            bytes: 0,
            kept: BTreeMap::new(),
            hash_limit: u64::MAX,
            held: pool.reserve(),
            pool,
            requests: Requests::default(),
        }
    }

    /// Analyzes a table for an ANALYZE statement.
    pub(super) async fn analyze(
        self,
        txn: &mut Txn,
        table: &'a TableDescriptor,
    ) -> SqlResult<Record> {
        let mut sample = self.begin(table);
        sample.read_objects(txn).await?;
        while sample.read_page(txn).await? {}
        let mut record = sample.finish().await?;
        record.summary.manual_ms = Some(txn.read_ts().wall_ms());
        Ok(record)
    }
}

struct SampledRow {
    /// NULL replaces each wide value.
    values: Row,
    /// The positions and widths of the wide values, in ascending order.
    wide: Vec<(usize, usize)>,
}

impl SampledRow {
    fn bytes(&self) -> usize {
        2 * size_of::<Self>() + row_bytes(&self.values) + size_of_val(self.wide.as_slice())
    }
}

/// An analysis in progress.
pub(super) struct Sample<'a> {
    sampler: Sampler<'a>,
    table: &'a TableDescriptor,
    unread: Option<Range<Bytes>>,
    page_rows: usize,
    /// The number of rows read so far.
    pub(super) rows: u64,
    bytes: u64,
    /// Every row read whose hash is below `hash_limit`.
    kept: BTreeMap<u64, SampledRow>,
    hash_limit: u64,
    pool: Pool,
    held: Reservation,
    requests: Requests,
}

impl Sample<'_> {
    /// Reads the table's statistics objects. Skips those with a column that is not analyzed.
    pub(super) async fn read_objects(&mut self, txn: &mut Txn) -> SqlResult<()> {
        if !txn.version().is_active(Gate::StatisticsObjects) {
            return Ok(());
        }
        let table = self.table;
        for id in links::views(txn, table.place()).await? {
            let stored = txn.peek(keys::descriptor(table.database, id)).await.or_sql()?;
            let Some(user) = stored.map(|it| codec::decode_table(&it)).transpose()? else {
                continue;
            };
            let Some((_, object)) = user.statistics_object() else { continue };
            let position = |name: &String| {
                let at = table.columns.iter().position(|it| !it.hidden && it.name == *name)?;
                let column = &table.columns[at];
                (column.ty.is_ordered() && self.sampler.includes(column)).then_some(at)
            };
            let positions: Option<Vec<usize>> = object.columns.iter().map(position).collect();
            // A target of zero turns the object off.
            if let Some(positions) = positions.filter(|_| object.target != 0) {
                self.requests.add(&positions, &object.kinds);
            }
        }
        Ok(())
    }

    async fn groups(&self) -> SqlResult<Vec<ColumnGroup>> {
        if self.kept.is_empty() {
            return Ok(Vec::new());
        }
        let (mut ranked, mut held) = (BTreeMap::new(), self.pool.reserve());
        for at in self.requests.positions() {
            held.grow(self.kept.len() * size_of::<u32>())?;
            let is_kept = |row: &SampledRow| row.wide.iter().all(|(wide, _)| *wide != at);
            let values = self.kept.values().map(|row| is_kept(row).then(|| &row.values[at]));
            ranked.insert(at, ranks(self.table.columns[at].ty, &values.collect::<Vec<_>>()));
            self.sampler.interrupt.spend(self.kept.len() as u32)?;
            self.sampler.interrupt.give_way().await?;
        }
        self.requests.compute(self.table, &ranked, self.rows, self.sampler.interrupt).await
    }

    /// Reads a page without adding it to the read set. Returns false at the end of the table.
    pub(super) async fn read_page(&mut self, txn: &mut Txn) -> SqlResult<bool> {
        let Some(Range { start, end }) = self.unread.take() else { return Ok(false) };
        let page = txn.peek_span((start, end.clone()), self.page_rows).await.or_sql()?;
        for (key, value) in page.iter() {
            self.sampler.interrupt.spend(1)?;
            self.rows += 1;
            self.bytes += (key.len() + value.len()) as u64;
            let hash = xxh3_64(key);
            if hash < self.hash_limit {
                self.keep(hash, value)?;
            }
        }
        if let Some(last) = page.last_key().filter(|_| page.len() == self.page_rows) {
            self.unread = Some(row::after(last)..end);
            let fitting = page.len() * PAGE_BYTES / page.bytes().max(1);
            self.page_rows = fitting.min(2 * page.len()).clamp(1, MAX_PAGE_ROWS);
        }
        self.sampler.interrupt.give_way().await?;
        Ok(self.unread.is_some())
    }

    fn keep(&mut self, hash: u64, encoded: &[u8]) -> SqlResult<()> {
        let mut row =
            SampledRow { values: row::decode_row(self.table, encoded)?, wide: Vec::new() };
        for (at, (value, column)) in row.values.iter_mut().zip(&self.table.columns).enumerate() {
            let width = width(value, column.ty);
            if width > MAX_VALUE_BYTES {
                row.wide.push((at, width));
                *value = Datum::Null;
            }
        }
        self.held.grow(row.bytes())?;
        self.kept.insert(hash, row);
        while self.is_too_large()
            && let Some((hash, row)) = self.kept.pop_last()
        {
            self.hash_limit = hash;
            self.held.shrink(row.bytes());
        }
        Ok(())
    }

    /// A sample shrinks under the memory pressure at which an operator would spill.
    fn is_too_large(&self) -> bool {
        self.kept.len() > SAMPLE_ROWS_PER_TARGET * self.sampler.target
            || self.kept.len() > MIN_SAMPLE_ROWS && self.pool.should_spill(self.held.bytes())
    }

    /// Computes the statistics of the rows read.
    pub(super) async fn finish(self) -> SqlResult<Record> {
        let mut columns = Vec::new();
        for (at, column) in self.table.columns.iter().enumerate() {
            let is_shadow = self.table.layout.shadow_column(column.id).is_some();
            if self.kept.is_empty() || is_shadow || !self.sampler.includes(column) {
                continue;
            }
            let (mut sample, mut widest) = (ColumnSample::default(), 0);
            for row in self.kept.values() {
                match (row.wide.binary_search_by_key(&at, |(at, _)| *at), &row.values[at]) {
                    (Ok(found), _) => {
                        sample.wide += 1;
                        sample.bytes += row.wide[found].1;
                    }
                    (Err(_), Datum::Null) => sample.nulls += 1,
                    (Err(_), value) => {
                        let width = width(value, column.ty);
                        widest = widest.max(width);
                        sample.bytes += width;
                        sample.values.push(value);
                    }
                }
            }
            // Each unit of the target stores two values, a frequency and their framing.
            let fitting = MAX_RECORD_BYTES / self.table.columns.len() / (2 * widest + 24);
            self.sampler.interrupt.spend(self.kept.len() as u32)?;
            columns.push(summarize(column, sample, self.rows, self.sampler.target.min(fitting)));
            self.sampler.interrupt.give_way().await?;
        }
        let groups = self.groups().await?;
        Record::analyzed(self.table, self.rows, self.bytes, &columns, &groups)
    }
}

/// Approximates a value's stored size.
fn width(value: &Datum, ty: SqlType) -> usize {
    match (usize::try_from(ty.typlen()), value) {
        (Ok(fixed), _) => fixed,
        (_, Datum::Text(text)) => text.len() + 1,
        (_, Datum::Bytea(bytes)) => bytes.len() + 1,
        _ => heap_bytes(value).max(8),
    }
}
