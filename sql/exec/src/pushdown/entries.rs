//! Reads a long span of an inverted or vector index through the column cache.

use std::ops::Range;

use arrow_array::cast::AsArray;
use bytes::Bytes;
use prost::Message;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;
use txn::db::ScanStream;
use txn::mvcc::Order;

use super::columns::describe_search;
use super::output::Batches;
use super::program::{VERSION, WireProgram};
use crate::context::Run;
use crate::search::key::suffix;

/// The entries of an ordinary page.
const PAGE: usize = 512;

pub(crate) struct EntryReader {
    unread: Range<Bytes>,
    /// The offset of the term in the keys.
    start: usize,
    with_values: bool,
    stream: Option<Box<ScanStream>>,
}

impl EntryReader {
    pub(crate) fn new(unread: Range<Bytes>, start: usize, with_values: bool) -> Self {
        EntryReader { unread, start, with_values, stream: None }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.unread.start >= self.unread.end
    }

    fn open(&self, run: &Run<'_>) -> Option<Box<ScanStream>> {
        run.ctx.eval.session.setting("scan_pushdown").filter(|mode| mode != "off")?;
        let parts = [false].into_iter().chain(self.with_values.then_some(true));
        let columns = parts.map(|is_value| describe_search(self.start, is_value));
        let columns = columns.collect::<Option<_>>()?;
        let program = WireProgram { version: VERSION, columns, ..WireProgram::default() };
        let span = (self.unread.start.clone(), self.unread.end.clone());
        let rows = run.txn.scan_chunk_rows();
        Some(Box::new(ScanStream::new(span, program.encode_to_vec().into(), rows)))
    }

    /// Visits the next entries in key order: their primary key columns and, if requested, values.
    pub(crate) async fn next(
        &mut self,
        run: &mut Run<'_>,
        visit: &mut (impl FnMut(&[u8], &[u8]) + Send),
    ) -> SqlResult<()> {
        run.ctx.eval.interrupt.spend(PAGE as u32)?;
        run.step().await?;
        if let Some(mut stream) = self.stream.take().or_else(|| self.open(run))
            && let Some(output) = Box::pin(stream.next(run.txn, None)).await.or_sql()?
        {
            self.unread.start = stream.resume_key().unwrap_or(&self.unread.end).clone();
            self.stream = Some(stream);
            let types = &[SqlType::Bytea; 2][..1 + usize::from(self.with_values)];
            for batch in Batches::receive(&output, types, &run.shared.pool)?.batches {
                let column = |at| batch.column(at).and_then(|it| it.as_binary_opt::<i32>());
                let keys = column(0).ok_or_else(|| SqlError::internal("entries without keys"))?;
                let values = column(1);
                for row in 0..batch.len() {
                    visit(keys.value(row), values.map_or(&[][..], |values| values.value(row)));
                }
            }
            return Ok(());
        }
        let span = (self.unread.start.clone(), self.unread.end.clone());
        let page = run.txn.scan_rows(span, Order::Ascending, PAGE, None).await.or_sql()?;
        for (key, value) in page.iter() {
            visit(suffix(key, self.start)?, value);
        }
        let last = page.last_key().filter(|_| page.len() == PAGE);
        self.unread.start = last.map_or_else(|| self.unread.end.clone(), row::after);
        Ok(())
    }
}
