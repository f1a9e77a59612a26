//! Scans a table, counts its rows and keeps a uniform sample of bounded size.
//!
//! The sample consists of the rows whose keys have the lowest hashes. It needs no random numbers,
//! and the same rows always give the same statistics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_catalog::statistics::ColumnGroup;
use sql_rows::{OrSql, Row, Spans, row};
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::{Memory, Pool, Reservation, heap_bytes, row_bytes};
use sql_values::types::{Datum, SqlType};
use txn::db::{Access, TxnHandle};
use xxhash_rust::xxh3::xxh3_64;

use super::details;
use super::distribution::{ColumnSample, summarize};
use super::groups::{Ranked, Requests};
use super::objects::{self, CompiledExpression, Compiler, MAX_EXPRESSIONS, expression_id};
use super::record::{AnalyzedColumn, Record};

/// The default number of common values and of histogram buckets per column.
pub const DEFAULT_TARGET: usize = 100;
const SAMPLE_ROWS_PER_TARGET: usize = 300;
const MAX_SAMPLE_BYTES: usize = 32 << 20;
/// A sample shrinks when memory is short, but not below this many rows.
const MIN_SAMPLE_ROWS: usize = 32;
/// Wider values are counted but not kept.
const MAX_VALUE_BYTES: usize = 256;
/// A wide array of up to this size is kept for its elements.
const MAX_ARRAY_BYTES: usize = 4 << 10;
/// The approximate limit on the encoded distributions of a table.
const MAX_RECORD_BYTES: usize = 512 << 10;
/// The work units that one evaluation of an expression is charged.
const EXPRESSION_WORK: u32 = 16;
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
    /// Prepares the expressions of statistics objects.
    pub compiler: Compiler,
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
            unread: Spans::of_rows(table),
            page_rows: FIRST_PAGE_ROWS,
            rows: 0,
            sampled: 0,
            bytes: 0,
            kept: BTreeMap::new(),
            hash_limit: u64::MAX,
            held: pool.reserve(),
            pool,
            requests: Requests::default(),
            expressions: Vec::new(),
        }
    }

    /// Analyzes a table for an ANALYZE statement.
    pub(super) async fn analyze(
        self,
        txn: &mut TxnHandle,
        table: &'a TableDescriptor,
    ) -> SqlResult<Record> {
        let mut sample = self.begin(table);
        sample.read_objects(txn).await?;
        sample.finish_manual(txn).await
    }
}

struct SampledRow {
    /// Orders the sampled rows as they are in the table.
    number: u64,
    /// The columns, then the expressions. NULL replaces wide values other than some arrays.
    values: Row,
    /// The positions and widths of the wide values, in ascending order.
    wide: Vec<(usize, usize)>,
    /// A short row stays in this form until the scan ends, because most leave the sample before then.
    stored: Option<Box<[u8]>>,
}

impl SampledRow {
    fn bytes(&self) -> usize {
        let stored = self.stored.as_ref().map_or(0, |stored| stored.len());
        2 * size_of::<Self>() + row_bytes(&self.values) + size_of_val(self.wide.as_slice()) + stored
    }
}

/// An analysis in progress.
pub(super) struct Sample<'a> {
    sampler: Sampler<'a>,
    table: &'a TableDescriptor,
    unread: Spans,
    page_rows: usize,
    /// The number of rows read so far.
    pub(super) rows: u64,
    /// How many of them have been in the sample.
    sampled: u64,
    bytes: u64,
    /// Every row read whose hash is below `hash_limit`.
    kept: BTreeMap<u64, SampledRow>,
    hash_limit: u64,
    pool: Pool,
    held: Reservation,
    requests: Requests,
    /// The expressions of the statistics objects, with their bound SQL.
    expressions: Vec<(String, Box<dyn CompiledExpression>)>,
}

impl Sample<'_> {
    /// Reads the table's statistics objects. Skips those with a part that is not analyzed.
    pub(super) async fn read_objects(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        let table = self.table;
        let sampler = self.sampler;
        for object in objects::read(txn, table).await? {
            let position = |name: &String| {
                let at = table.columns.iter().position(|it| !it.hidden && it.name == *name)?;
                let column = &table.columns[at];
                (column.ty.is_ordered() && sampler.includes(column)).then_some(at)
            };
            let mut positions: Vec<_> = object.columns.iter().map(position).collect();
            positions.extend(object.expressions.iter().map(|text| self.add_expression(text)));
            if let Some(mut positions) = positions.into_iter().collect::<Option<Vec<usize>>>() {
                positions.sort_unstable();
                let target = usize::try_from(object.target).unwrap_or(sampler.target);
                self.requests.add(&positions, &object.kinds, target);
            }
        }
        if !self.expressions.is_empty() {
            // The rows that were read so far lack the expressions' values.
            self.unread = Spans::of_rows(table);
            self.rows = 0;
            self.bytes = 0;
            self.hash_limit = u64::MAX;
            self.kept.clear();
            self.held.shrink(self.held.bytes());
        }
        Ok(())
    }

    /// Returns the position of an expression's values in a sampled row, if it can be analyzed.
    fn add_expression(&mut self, text: &str) -> Option<usize> {
        let first = self.table.columns.len();
        if let Some(nth) = self.expressions.iter().position(|(known, _)| known == text) {
            return Some(first + nth);
        }
        // An analysis of some columns keeps the old expressions, with their IDs.
        if !self.sampler.columns.is_empty() || self.expressions.len() == MAX_EXPRESSIONS {
            return None;
        }
        let compiled = (self.sampler.compiler)(&Arc::new(self.table.clone()), text);
        self.expressions.push((text.to_owned(), compiled.filter(|it| it.ty().is_ordered())?));
        Some(first + self.expressions.len() - 1)
    }

    /// Returns the ID and type of the column or expression at a position of a sampled row.
    fn column(&self, at: usize) -> (ColumnId, SqlType) {
        match at.checked_sub(self.table.columns.len()) {
            Some(nth) => (expression_id(nth), self.expressions[nth].1.ty()),
            None => (self.table.columns[at].id, self.table.columns[at].ty),
        }
    }

    async fn groups(&self) -> SqlResult<Vec<ColumnGroup>> {
        if self.kept.is_empty() {
            return Ok(Vec::new());
        }
        let mut ranked = BTreeMap::new();
        let mut held = self.pool.reserve();
        for at in self.requests.positions() {
            held.grow(self.kept.len() * (size_of::<u32>() + size_of::<&Datum>()))?;
            let is_kept = |row: &SampledRow| row.wide.iter().all(|(wide, _)| *wide != at);
            let values = self.kept.values().map(|row| is_kept(row).then(|| &row.values[at]));
            ranked.insert(at, Ranked::new(self.column(at), values.collect()));
            self.sampler.interrupt.spend(self.kept.len() as u32)?;
            self.sampler.interrupt.give_way().await?;
        }
        self.requests.compute(&ranked, self.rows, self.sampler.interrupt).await
    }

    /// Reads a page without adding it to the read set. Returns false at the end of the table.
    pub(super) async fn read_page(&mut self, txn: &mut TxnHandle) -> SqlResult<bool> {
        let mut unread = std::mem::take(&mut self.unread);
        if unread.is_empty() {
            return Ok(false);
        }
        let page = unread.read(txn, self.page_rows, Access::Peek).await?;
        for (key, value) in page.iter() {
            self.sampler.interrupt.spend(1)?;
            self.rows += 1;
            self.bytes += (key.len() + value.len()) as u64;
            let hash = xxh3_64(key);
            if hash < self.hash_limit {
                self.keep(hash, value)?;
                if !self.expressions.is_empty() {
                    self.sampler.interrupt.give_way().await?;
                }
            }
        }
        if let Some(last) = page.last_key().filter(|_| page.len() == self.page_rows) {
            unread.skip_to(&row::after(last));
            self.unread = unread;
            let fitting = page.len() * PAGE_BYTES / page.bytes().max(1);
            self.page_rows = fitting.min(2 * page.len()).clamp(1, MAX_PAGE_ROWS);
        }
        self.sampler.interrupt.give_way().await?;
        Ok(!self.unread.is_empty())
    }

    /// Returns the most rows that the sample keeps.
    pub(super) fn capacity(&self) -> usize {
        SAMPLE_ROWS_PER_TARGET * self.sampler.target
    }

    /// Takes the spans that are still to be read, for a caller that divides them.
    pub(super) fn take_unread(&mut self) -> Spans {
        std::mem::take(&mut self.unread)
    }

    /// Reads one of the spans into which the caller has divided the table.
    pub(super) async fn read_span(
        &mut self,
        txn: &mut TxnHandle,
        span: Range<Bytes>,
    ) -> SqlResult<()> {
        self.unread = span.into();
        while self.read_page(txn).await? {}
        Ok(())
    }

    /// Adds rows that another node has counted.
    pub(super) fn count(&mut self, rows: u64, bytes: u64) {
        self.rows += rows;
        self.bytes += bytes;
    }

    /// Samples counted rows of about `width` bytes. Like spans, keys must be read in ascending order.
    pub(super) async fn read_keys(
        &mut self,
        txn: &mut TxnHandle,
        width: u64,
        keys: &[Bytes],
    ) -> SqlResult<()> {
        let fitting = PAGE_BYTES as u64 / width.max(1);
        for keys in keys.chunks((fitting as usize).clamp(1, MAX_PAGE_ROWS)) {
            for (key, value) in keys.iter().zip(txn.read_many(keys, Access::Plain).await.or_sql()?)
            {
                self.sampler.interrupt.spend(1)?;
                let hash = xxh3_64(key);
                if let Some(value) = value.filter(|_| hash < self.hash_limit) {
                    self.keep(hash, &value)?;
                }
            }
            self.sampler.interrupt.give_way().await?;
        }
        Ok(())
    }

    /// Reads the remaining rows, and computes the result of an ANALYZE statement.
    pub(super) async fn finish_manual(mut self, txn: &mut TxnHandle) -> SqlResult<Record> {
        while self.read_page(txn).await? {}
        let mut record = self.finish().await?;
        record.summary.manual_ms = Some(txn.read_ts().wall_ms());
        Ok(record)
    }

    fn keep(&mut self, hash: u64, encoded: &[u8]) -> SqlResult<()> {
        self.sampled += 1;
        let number = self.sampled;
        let values = Row::new();
        let wide = Vec::new();
        let row = match encoded.len() <= MAX_VALUE_BYTES && self.expressions.is_empty() {
            true => SampledRow { number, values, wide, stored: Some(encoded.into()) },
            false => self.decode(number, encoded)?,
        };
        self.insert(hash, row)
    }

    /// Decodes the rows that are still stored. That takes memory, so the sample may shrink.
    async fn decode_stored(&mut self) -> SqlResult<()> {
        let mut next = 0;
        while let Some((&hash, row)) = self.kept.range(next..).find(|(_, it)| it.stored.is_some()) {
            let decoded = self.decode(row.number, row.stored.as_deref().unwrap_or_default())?;
            self.held.shrink(row.bytes());
            self.insert(hash, decoded)?;
            next = hash;
            self.sampler.interrupt.spend(1)?;
            if self.sampler.interrupt.is_due() {
                self.sampler.interrupt.give_way().await?;
            }
        }
        Ok(())
    }

    fn decode(&self, number: u64, encoded: &[u8]) -> SqlResult<SampledRow> {
        let mut values = row::decode_row(self.table, &row::without_large(encoded)?)?;
        let large = row::references(encoded)?;
        for (_, expression) in &self.expressions {
            self.sampler.interrupt.spend(EXPRESSION_WORK)?;
            let value = expression.evaluate(&values);
            values.push(value);
        }
        let mut row = SampledRow { number, values, wide: Vec::new(), stored: None };
        for (at, value) in row.values.iter_mut().enumerate() {
            let stored = self.table.columns.get(at).map(|it| self.table.layout.stored(it.id));
            let reference = large.iter().find(|it| Some(it.column) == stored);
            let width = reference.map_or_else(|| width(value, self.column(at).1), |it| it.bytes);
            if width > MAX_VALUE_BYTES {
                row.wide.push((at, width));
                if !matches!(value, Datum::Array(array) if width <= MAX_ARRAY_BYTES
                    && array.iter().all(|element| heap_bytes(element) <= MAX_VALUE_BYTES))
                {
                    *value = Datum::Null;
                }
            }
        }
        Ok(row)
    }

    fn insert(&mut self, hash: u64, row: SampledRow) -> SqlResult<()> {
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
        self.kept.len() > self.capacity()
            || self.kept.len() > MIN_SAMPLE_ROWS && self.pool.should_spill(self.held.bytes())
    }

    /// Computes the statistics of the rows read.
    pub(super) async fn finish(mut self) -> SqlResult<Record> {
        self.decode_stored().await?;
        let mut columns = Vec::new();
        let count = self.table.columns.len() + self.expressions.len();
        let mut in_order: Vec<&SampledRow> = self.kept.values().collect();
        in_order.sort_unstable_by_key(|row| row.number);
        for at in 0..count {
            let is_omitted = self.table.columns.get(at).is_some_and(|column| {
                self.table.layout.shadow_column(column.id).is_some()
                    || !self.sampler.includes(column)
            });
            if self.kept.is_empty() || is_omitted {
                continue;
            }
            let (id, ty) = self.column(at);
            let mut sample = ColumnSample::default();
            let mut widest = 0;
            // Many columns ascend with the key, and then sort in one pass.
            for row in &in_order {
                match (row.wide.binary_search_by_key(&at, |(at, _)| *at), &row.values[at]) {
                    (Ok(found), _) => {
                        sample.wide += 1;
                        sample.bytes += row.wide[found].1;
                    }
                    (Err(_), Datum::Null) => sample.nulls += 1,
                    (Err(_), value) => {
                        let width = width(value, ty);
                        widest = widest.max(width);
                        sample.bytes += width;
                        sample.values.push(value);
                    }
                }
            }
            // Each unit of the target stores two values, a frequency and their framing.
            let fitting = MAX_RECORD_BYTES / count / (2 * widest + 24);
            self.sampler.interrupt.spend(self.kept.len() as u32)?;
            let target = self.sampler.target;
            let order = self.table.locale.ordered(ty);
            let mut statistics = summarize((id, order), sample, self.rows, target.min(fitting));
            statistics.ty = ty;
            let values = in_order.iter().map(|row| &row.values[at]);
            let values: Vec<&Datum> = values.filter(|value| !value.is_null()).collect();
            let fitting = MAX_RECORD_BYTES / count / MAX_VALUE_BYTES;
            let details = details::describe(order, &values, target.min(fitting));
            let nth = at.checked_sub(self.table.columns.len());
            let expression = nth.map(|nth| self.expressions[nth].0.clone());
            columns.push(AnalyzedColumn { statistics, details, expression });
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
