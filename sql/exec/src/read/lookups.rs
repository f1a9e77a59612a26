//! Reads many keys and short spans with few requests. Reads are plain and ascending.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_plan::node;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult};
use txn::rows::{Rows, RowsBuilder};

use super::{Keys, ReadMode, locate};
use crate::batch::MAX_ROWS;
use crate::context::Run;
use crate::route;

/// The keys or spans of the first request, and the entries that it asks of each span.
pub(crate) const FIRST_LOOKUPS: usize = 32;
/// The most entries that one request asks for.
const MAX_ENTRIES: usize = 8 * MAX_ROWS;
/// Target size of a response in bytes.
const PAGE_BYTES: usize = 4 << 20;

/// Returns the next request size, given that a request for `count` rows returned `rows`.
pub(crate) fn next_count(count: usize, rows: &Rows, most: usize) -> usize {
    adapted(count, rows.len(), rows.bytes(), most)
}

fn adapted(count: usize, rows: usize, bytes: usize, most: usize) -> usize {
    if bytes < PAGE_BYTES / 2 { count * 2 } else { rows * PAGE_BYTES / bytes }.clamp(1, most)
}

/// Entries that were read for one key or span.
struct Page {
    owner: u32,
    entries: Rows,
    /// The unread part of the span.
    rest: Option<Range<Bytes>>,
}

/// A queue of keys and spans. Each has an owner, which is reported with its entries.
pub(crate) struct LookupQueue {
    /// Without order, the rest of a span goes to the back of the queue, where it may be cancelled.
    keeps_order: bool,
    /// The table, if the keys are those of its locator.
    located: Option<Arc<TableDescriptor>>,
    unread: VecDeque<(u32, Keys)>,
    pages: VecDeque<Page>,
    /// The number of keys or spans in the next request.
    count: usize,
    /// The number of entries to ask of each span.
    per_span: usize,
    /// The number of entries to ask of a span that is read on its own.
    continuation: usize,
}

impl LookupQueue {
    pub(crate) fn new(scan: &node::Scan, keeps_order: bool) -> Self {
        LookupQueue {
            keeps_order,
            located: route::is_located(scan).then(|| scan.table.clone()),
            unread: VecDeque::new(),
            pages: VecDeque::new(),
            count: FIRST_LOOKUPS,
            per_span: if keeps_order { FIRST_LOOKUPS } else { 1 },
            continuation: FIRST_LOOKUPS,
        }
    }

    /// Adds lookups. The entries of a merge arrive span by span.
    pub(crate) fn extend(&mut self, owner: u32, keys: Vec<Keys>) {
        let keys = keys.into_iter().flat_map(Keys::unmerged);
        self.unread.extend(keys.map(|keys| (owner, keys)));
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unread.len() >= self.count
    }

    /// Cancels the lookups of the owners that are `done`.
    pub(crate) fn cancel(&mut self, done: &[bool]) {
        self.unread.retain(|(owner, _)| !done[*owner as usize]);
        self.pages.retain(|page| !done[page.owner as usize]);
    }

    /// Returns up to `most` entries, possibly none, with their owners. `None` at the end.
    pub(crate) async fn next(
        &mut self,
        most: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<(Rows, Vec<u32>)>> {
        match (self.pages.front_mut(), self.unread.front()) {
            (Some(page), _) => {
                if let Some(rest) = page.rest.take_if(|_| page.entries.is_empty()) {
                    self.continuation = (self.continuation * 2).min(MAX_ENTRIES);
                    let read = run.txn.scan_spans(&[rest], self.continuation).await.or_sql()?;
                    (page.entries, page.rest) = read.into_iter().next().unwrap_or_default();
                }
            }
            (None, Some((_, Keys::Point(_)))) => self.read_points(run).await?,
            (None, Some((_, Keys::Span(..)))) => self.read_spans(run).await?,
            (None, Some(_)) => return Err(SqlError::internal("buckets in a batched lookup")),
            (None, None) => return Ok(None),
        }
        let mut entries = RowsBuilder::default();
        let mut owners = Vec::new();
        while entries.len() < most
            && let Some(page) = self.pages.front_mut()
        {
            entries.append(page.entries.take(most - entries.len()));
            owners.resize(entries.len(), page.owner);
            if !page.entries.is_empty() || page.rest.is_some() {
                break;
            }
            self.pages.pop_front();
        }
        Ok(Some((entries.finish(), owners)))
    }

    async fn read_points(&mut self, run: &mut Run<'_>) -> SqlResult<()> {
        let mut keys = Vec::new();
        for (_, next) in self.unread.iter().take(self.count) {
            let Keys::Point(key) = next else { break };
            keys.push(key.clone());
        }
        let count = keys.len();
        let mut rows = match &self.located {
            Some(table) => Box::pin(locate::entries(table, keys, ReadMode::Plain, run)).await?,
            None => super::points(keys, ReadMode::Plain, run).await?,
        };
        self.count = adapted(self.count, count, rows.bytes(), MAX_ROWS);
        // The rows have the order of the keys, and a repeated key has its row each time.
        for (owner, keys) in self.unread.drain(..count) {
            let next = rows.iter().next();
            if matches!((keys, next), (Keys::Point(key), Some((found, _))) if key == found) {
                self.pages.push_back(Page { owner, entries: rows.take(1), rest: None });
            }
        }
        Ok(())
    }

    async fn read_spans(&mut self, run: &mut Run<'_>) -> SqlResult<()> {
        let mut spans = Vec::new();
        for (_, next) in self.unread.iter().take(self.count.min(MAX_ENTRIES / self.per_span)) {
            let Keys::Span(start, end) = next else { break };
            spans.push(start.clone()..end.clone());
        }
        let read = run.txn.scan_spans(&spans, self.per_span).await.or_sql()?;
        let unfinished = read.iter().filter(|(_, rest)| rest.is_some()).count();
        if unfinished * 8 > spans.len() {
            self.per_span = (self.per_span * 4).min(MAX_ENTRIES);
        }
        self.count = (self.count * 2).min(MAX_ROWS);
        for (entries, mut rest) in read {
            let Some((owner, _)) = self.unread.pop_front() else { break };
            if let Some(rest) = rest.take_if(|_| !self.keeps_order) {
                self.unread.push_back((owner, Keys::Span(rest.start, rest.end)));
            }
            self.pages.push_back(Page { owner, entries, rest });
        }
        Ok(())
    }

    /// Sets the number of entries that the next request asks of each span.
    pub(crate) fn set_entries_per_span(&mut self, entries: usize) {
        self.per_span = entries;
    }
}
