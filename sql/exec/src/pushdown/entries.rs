//! Reads a long span of an inverted or vector index through the column cache.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use bytes::Bytes;
use prost::Message;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;
use txn::db::{Access, ScanStream};
use txn::mvcc::Order;
use txn::processor::Output;

use super::columns::describe_search;
use super::output::Batches;
use super::program::{VERSION, WireProgram};
use super::searches::{PackedBlocks, WireSearch};
use crate::context::Run;
use crate::search::key::suffix;
use crate::search::packed::{PackedKeys, Packer};

/// The entries of an ordinary page.
const PAGE: usize = 512;

pub(crate) struct EntryReader {
    unread: Range<Bytes>,
    /// The offset of the term in the keys.
    start: usize,
    with_values: bool,
    stream: Option<Box<Stream>>,
}

struct Stream {
    results: ScanStream,
    /// It runs the caller's search. Until the gate opens, it returns the entries as columns instead.
    is_search: bool,
}

impl EntryReader {
    pub(crate) fn new(unread: Range<Bytes>, start: usize, with_values: bool) -> Self {
        EntryReader { unread, start, with_values, stream: None }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.unread.start >= self.unread.end
    }

    /// Returns the stream that produced the last output.
    pub(super) fn stream(&mut self) -> Option<&mut ScanStream> {
        self.stream.as_mut().map(|stream| &mut stream.results)
    }

    fn open(&self, search: Option<&WireSearch>, run: &Run<'_>) -> Option<Box<Stream>> {
        run.ctx.eval.session.setting("scan_pushdown").filter(|mode| mode != "off")?;
        let span = (self.unread.start.clone(), self.unread.end.clone());
        let rows = run.txn.gateway().config().memory.chunk_rows;
        if let Some(search) = search {
            let mut results = ScanStream::new(span, search.encode_to_vec().into(), rows);
            if search.is_of_vectors() {
                results.read_whole_ranges();
            }
            return Some(Box::new(Stream { results, is_search: true }));
        }
        let parts = [false].into_iter().chain(self.with_values.then_some(true));
        let columns = parts.map(|is_value| describe_search(self.start, is_value));
        let columns = columns.collect::<Option<_>>()?;
        let program = WireProgram { version: VERSION, columns, ..WireProgram::default() };
        let results = ScanStream::new(span, program.encode_to_vec().into(), rows);
        Some(Box::new(Stream { results, is_search: false }))
    }

    /// Returns the primary key columns of the next entries, and how many of them were cached.
    pub(crate) async fn next_keys(
        &mut self,
        run: &mut Run<'_>,
    ) -> SqlResult<(Vec<Arc<PackedKeys>>, usize)> {
        let program = WireSearch::of_postings(self.start);
        let mut packer = Packer::default();
        let mut pack = |key: &[u8], _: &[u8]| packer.push(key);
        let blocks = match self.search(Some(&program), run, &mut pack).await? {
            Some(output) => PackedBlocks::receive(&output)
                .ok_or_else(|| SqlError::internal("a node returned a malformed posting list"))?,
            None => vec![Arc::new(packer.finish())],
        };
        Ok((blocks, self.stream().map_or(0, |stream| stream.last_cached_rows() as usize)))
    }

    /// Returns the leaseholder's output of `search` for the next entries. Where it cannot run, visits
    /// them in key order instead: their primary key columns and, if requested, values.
    pub(super) async fn search(
        &mut self,
        search: Option<&WireSearch>,
        run: &mut Run<'_>,
        visit: &mut (impl FnMut(&[u8], &[u8]) + Send),
    ) -> SqlResult<Option<Output>> {
        run.ctx.eval.interrupt.spend(PAGE as u32)?;
        run.step().await?;
        if let Some(mut stream) = self.stream.take().or_else(|| self.open(search, run))
            && let Some(output) = Box::pin(stream.results.next(run.txn, None)).await.or_sql()?
        {
            self.unread.start = stream.results.resume_key().unwrap_or(&self.unread.end).clone();
            if self.stream.insert(stream).is_search {
                return Ok(Some(output));
            }
            let types = &[SqlType::Bytea; 2][..1 + usize::from(self.with_values)];
            for batch in Batches::receive(&output, types, &run.shared.pool)?.batches {
                let column = |at| batch.column(at).and_then(|it| it.as_binary_opt::<i32>());
                let keys = column(0).ok_or_else(|| SqlError::internal("entries without keys"))?;
                let values = column(1);
                for row in 0..batch.len() {
                    visit(keys.value(row), values.map_or(&[][..], |values| values.value(row)));
                }
            }
            return Ok(None);
        }
        let span = (self.unread.start.clone(), self.unread.end.clone());
        let page = run.txn.read_span(span, Order::Ascending, PAGE, Access::Plain).await.or_sql()?;
        for (key, value) in page.iter() {
            visit(suffix(key, self.start)?, value);
        }
        let last = page.last_key().filter(|_| page.len() == PAGE);
        self.unread.start = last.map_or_else(|| self.unread.end.clone(), row::after);
        Ok(None)
    }
}
