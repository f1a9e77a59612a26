//! Scans stored tables through the primary index, or through a secondary index with row lookups.
//!
//! - OP-SCAN-0. A page costs one or two requests regardless of its size, because point reads, short
//!   spans and row lookups are batched. An index-only scan needs no row lookups.
//! - OP-SCAN-1. Pages grow from 16, 32 or 128 to 4,096 entries while they stay under 4 MiB. Without
//!   a filter, a page never exceeds the remaining limit.
//! - OP-SCAN-2. A locking scan locks the rows that it yields. [`Matcher::of`] says when it also
//!   locks those that its filter drops.
//! - OP-SCAN-3. A reverse scan reads spans from last to first, each from its end, so it can stop
//!   early too.
//! - OP-SCAN-4. The buckets of a hash-sharded index are merged, so its entries arrive in column
//!   order, unless the consumer ignores the order. So are the slots of a distributed table. If
//!   nothing relies on their order, that holds only for the first [`MERGED_ROWS`].
//! - OP-SCAN-5. Between pages, a long scan may leave part of a span to [`crate::pushdown`]. A locking
//!   scan gets only candidates from there, which a [`Matcher`] locks like any others.
//! - OP-SCAN-6. An index search replaces the span of a table scan with the keys of its candidates.

use bytes::Bytes;
use sql_catalog::descriptor::IndexDescriptor;
use sql_plan::{WaitPolicy, node};
use sql_rows::{OrSql, of_table};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use txn::db::{Isolation, has_read_ahead};
use txn::mvcc::Order;
use txn::rows::{Rows, RowsBuilder};

use crate::batch::{Batch, BatchBuilder, MAX_ROWS};
use crate::context::Run;
use crate::pushdown::{Omissions, PushedScan, Reduction, Step};
use crate::read::{
    self, Candidates, EntryDecoder, FoundRows, Keys, LookupQueue, Matcher, Merge, ReadMode, locate,
    next_count, page_of,
};
use crate::{changed, route};

/// Entries of the first page.
const FIRST_PAGE: usize = 16;
/// First page size for a primary key range with both bounds, which is usually read to its end.
const FIRST_PAGE_OF_RANGE: usize = 128;
/// More spans than this are read in batches, which rules out pushdown.
const MAX_SEPARATE_SPANS: usize = 4;
/// Programs often expect a short result without ORDER BY in the order of its keys, as one range gives it.
const MERGED_ROWS: usize = 1_024;
/// Maximum number of entries per page.
const LAST_PAGE: usize = 4 * MAX_ROWS;

/// A scan that is being run.
#[derive(Default)]
pub(crate) struct Scan {
    started: Option<ScanState>,
    /// The number of index entries still to be dropped without fetching their rows.
    skip: u64,
    pub(super) omissions: Omissions,
    pub(super) reduction: Option<Reduction>,
    /// The consumer's result does not depend on the order of the rows.
    pub(super) is_unordered: bool,
    /// Replaces `started` for a search without locks or side effects.
    found: Option<Box<FoundRows>>,
    /// The memory of a search's candidates.
    _held: Option<Reservation>,
    /// It has yielded the row that replaces its table during a recheck.
    is_replaced: bool,
    /// The filter's error for the row that follows the last batch.
    failure: Option<SqlError>,
}

struct ScanState {
    /// The remaining keys and spans, as a stack.
    keys: Vec<Keys>,
    /// The bucket merge in progress, read before `keys`.
    merge: Option<Box<Merge>>,
    /// Keys that a [`Matcher`] has yet to examine, read before `keys`.
    candidates: Option<Candidates>,
    /// All keys have become `candidates`.
    has_short_spans: bool,
    is_locking: bool,
    /// The spans may be read together, in any order.
    is_unordered: bool,
    /// The entries that a merge must still yield, before its order no longer matters.
    merged_left: Option<usize>,
    /// Scan in descending key order.
    reverse: bool,
    page: usize,
    /// The number of index entries whose rows are fetched at once.
    fetch: usize,
    /// Index entries whose rows have not been fetched yet.
    read: Rows,
    /// Rows that were not passed on yet.
    rows: Rows,
    /// Rows that are still wanted.
    left: u64,
    /// Replaces `keys` if several spans are read together.
    queue: Option<LookupQueue>,
    decoder: EntryDecoder,
    pushed: Option<PushedScan>,
}

impl Scan {
    pub(super) fn open(_: &node::Scan) -> Self {
        Self::default()
    }

    /// Takes over an OFFSET before the first batch, if that saves fetching or decoding the skipped rows.
    pub(super) fn try_skip(&mut self, node: &node::Scan, rows: u64) -> bool {
        let fetches_rows =
            node.table.index(node.index).is_some_and(|index| !node.table.holds_rows(index))
                && !node.is_index_only();
        // A pushed scan passes many rows faster than pages do.
        let pays = fetches_rows || rows <= LAST_PAGE as u64 && node.search.is_none();
        let applies = pays && node.filter.is_none() && !node.is_locking();
        if applies {
            self.skip = rows;
        }
        applies
    }

    /// Returns the pushdown state, once the scan has started.
    pub(super) fn pushed(&mut self) -> Option<&mut PushedScan> {
        let started = self.started.as_mut().filter(|started| !started.is_locking)?;
        started.pushed.as_mut()
    }

    pub(super) fn has_span_left(&self) -> bool {
        self.started.as_ref().is_some_and(|state| matches!(state.keys.last(), Some(Keys::Span(..))))
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Scan,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.is_replaced {
            return Ok(None);
        }
        if !run.shared.replaced.is_empty()
            && let Some(row) = Box::pin(changed::row_of_recheck(node, run)).await?
        {
            self.is_replaced = true;
            let mut builder = BatchBuilder::new(&node.types(), &run.shared.pool);
            row.iter().try_for_each(|row| builder.push(row))?;
            return Ok(builder.finish());
        }
        self.next_of(node, run).await.map_err(|error| of_table(error, &node.table.name))
    }

    async fn next_of(&mut self, node: &node::Scan, run: &mut Run<'_>) -> SqlResult<Option<Batch>> {
        let node::Scan { table, filter, limit, reverse, .. } = node;
        if let Some(found) = &mut self.found {
            return Box::pin(found.next(node, &mut self.failure, run)).await;
        }
        let how = ReadMode::of(node, run);
        let index = read::index_of(node)?;
        let started = match &mut self.started {
            Some(started) => started,
            none => {
                run.ctx.changes.count_reads(node, 1, 0);
                if let ReadMode::Locked(lock) = how {
                    changed::watch(node, lock, run);
                }
                let mut keys = read::keys(node, index, run).await?;
                if let Some(search) = &node.search
                    && let Some(found) =
                        Box::pin(read::run_search(node, search, run)).await?.map(Box::new)
                {
                    if FoundRows::can_read(node, run) {
                        let found = self.found.insert(found);
                        return Box::pin(found.next(node, &mut self.failure, run)).await;
                    }
                    if let Some((points, held)) = found.into_points(node)? {
                        keys = points;
                        self._held = Some(held);
                    }
                }
                let prefetched = prefetched_rows(node, &keys, run).filter(|_| self.skip == 0);
                if prefetched.is_some() {
                    keys.clear();
                }
                let is_span = |keys: &Keys| matches!(keys, Keys::Span(..));
                let mut queue = None;
                let may_push_down = table.holds_rows(index) || node.is_index_only();
                let few = if may_push_down { MAX_SEPARATE_SPANS } else { 1 };
                // A write locks rows and not their entries, as when a cascade finds many keys.
                let reads_pointers = !may_push_down
                    && how.of_entries(table, index) == ReadMode::Plain
                    && !reverse
                    && limit.is_none()
                    && run.shared.demand == u64::MAX;
                if keys.len() > few
                    && keys.iter().all(is_span)
                    && (reads_pointers || node.allows_batched_lookups())
                {
                    queue.insert(LookupQueue::new(node, true)).extend(0, std::mem::take(&mut keys));
                }
                let candidates = short_spans(node, index, &keys, run);
                if candidates.is_some() {
                    keys.clear();
                }
                // A merge cannot be pushed down. A limit, however, selects rows by their order.
                let may_unmerge = limit.is_none() && !node.is_locking();
                let has_slots = table.shards().is_some();
                let merges_slots = has_slots && matches!(keys.first(), Some(Keys::Buckets(..)));
                if self.is_unordered && may_unmerge {
                    keys = without_merges(keys);
                }
                if !reverse {
                    keys.reverse();
                }
                let left = limit.unwrap_or(u64::MAX);
                let wanted = left.min(run.shared.demand).min(run.shared.likely_demand).max(1);
                // A merge wants only a share of each input's limit.
                let reads_to_limit = filter.is_none()
                    && limit
                        .is_some_and(|rows| rows.saturating_sub(self.skip) <= run.shared.demand);
                let shape = (candidates.is_some(), merges_slots, reads_to_limit);
                let page = first_page(node, (left, wanted), shape, run);
                // Secondary entries are small, so one request can read all that the limit needs.
                let (page, fetch) = match how {
                    ReadMode::Plain if !may_push_down && reads_to_limit => (MAX_ROWS, page),
                    _ => (page, MAX_ROWS),
                };
                let omissions = &self.omissions;
                let reduction = self.reduction.take();
                none.insert(ScanState {
                    pushed: pushed_scan(node, &keys, omissions, reduction, run),
                    keys,
                    merge: None,
                    has_short_spans: candidates.is_some(),
                    candidates,
                    is_locking: node.is_locking(),
                    is_unordered: self.is_unordered && may_unmerge && has_slots,
                    merged_left: (node.is_unordered && may_unmerge).then_some(MERGED_ROWS),
                    reverse: *reverse,
                    page,
                    fetch,
                    read: Rows::default(),
                    rows: prefetched.unwrap_or_default(),
                    left,
                    queue,
                    decoder: EntryDecoder::new(node),
                })
            }
        };
        while started.left > 0 {
            if let Some(error) = self.failure.take() {
                return Err(error);
            }
            let exact = filter.is_none();
            // A scan without a filter may turn to a matcher, but not within a page.
            let matcher = match started.candidates {
                Some(_) => Matcher::resumed(node, run),
                None if started.has_short_spans => Matcher::resumed(node, run),
                None => Matcher::of(node, run).filter(|_| {
                    // The rest of a merge is examined as single keys, which only READ COMMITTED
                    // need not track.
                    let merges_rows = started.merge.is_some() && table.holds_rows(index);
                    started.read.is_empty() && (!merges_rows || run.txn.reads().has_snapshot)
                }),
            };
            let is_counted = matcher.is_some();
            let filter = filter.as_ref().filter(|_| matcher.is_none());
            if let Some(matcher) = matcher
                && started.rows.is_empty()
            {
                if Box::pin(started.lock_matching(matcher, node, index, run)).await? {
                    continue;
                }
                return Ok(None);
            }
            if started.read.is_empty() && started.rows.is_empty() {
                if let Some(pushed) = started.pushed.as_mut().filter(|pushed| pushed.is_due())
                    && started.merge.is_none()
                    && !started.is_locking
                    && self.skip == 0
                {
                    let keys = &mut started.keys;
                    let failure = &mut self.failure;
                    match Box::pin(pushed.step(node, keys, started.left, failure, run)).await? {
                        Step::Rows(batch) => {
                            let wanted = started.left.min(batch.len() as u64);
                            started.left -= wanted;
                            return Ok(batch.slice(0, wanted as usize));
                        }
                        Step::Continue => continue,
                        Step::Page => {}
                    }
                }
                let Some(page) =
                    started.page(node, how.of_entries(table, index), exact, run).await?
                else {
                    return Ok(None);
                };
                if let Some(pushed) = &mut started.pushed {
                    pushed.note_page(page.len());
                }
                started.read = page;
                if self.skip > 0 || started.read.is_empty() {
                    let most = usize::try_from(self.skip).unwrap_or(usize::MAX);
                    let skipped = started.read.take(most).len() as u64;
                    self.skip -= skipped;
                    if table.holds_rows(index) || node.is_index_only() {
                        run.ctx.changes.count_reads(node, 0, skipped as usize);
                    }
                    started.left = started.left.saturating_sub(skipped);
                    run.step().await?;
                    continue;
                }
            }
            if started.rows.is_empty() {
                if run.shared.pace.evaluates_singly(filter) {
                    started.fetch = 1;
                }
                started.rows = started.fetch_rows(node, how, run).await?;
                started.fetch = next_count(started.fetch, &started.rows, MAX_ROWS);
            }
            let batch = started.decoder.batch(node, &mut started.rows, run).await?;
            let Some(batch) = batch else { continue };
            if !is_counted {
                run.ctx.changes.count_reads(node, 0, batch.len());
            }
            let batch = match filter {
                Some(filter) => run.select_until(filter, batch, &mut self.failure).await?,
                None => Some(batch),
            };
            if let Some(batch) = batch {
                started.left = started.left.saturating_sub(batch.len() as u64);
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}

/// Returns the size of a scan's first page. It may yield `left` rows, of which it probably needs `wanted`.
fn first_page(
    node: &node::Scan,
    (left, wanted): (u64, u64),
    (has_candidates, merges_slots, reads_to_limit): (bool, bool, bool),
    run: &Run<'_>,
) -> usize {
    let node::Scan { table, filter, .. } = node;
    // Every row read is locked, so do not read past the limit.
    match ReadMode::of(node, run) {
        _ if has_candidates && read::has_small_rows(table) => FIRST_PAGE_OF_RANGE,
        _ if has_candidates => 2 * FIRST_PAGE,
        ReadMode::Locked(_) => usize::try_from(left).unwrap_or(usize::MAX).clamp(1, FIRST_PAGE),
        ReadMode::Plain if wanted < 4 && !run.shared.is_paused => 4 * wanted as usize,
        ReadMode::Plain if merges_slots && wanted == u64::MAX => 2 * FIRST_PAGE_OF_RANGE,
        ReadMode::Plain if is_range_of_small_rows(node) => FIRST_PAGE_OF_RANGE,
        // One request serves a typical page of results.
        ReadMode::Plain if reads_to_limit => 2 * FIRST_PAGE,
        // The same for a limit that is a parameter.
        ReadMode::Plain if filter.is_none() && run.shared.demand <= 2 * FIRST_PAGE as u64 => {
            FIRST_PAGE.max(run.shared.demand as usize)
        }
        ReadMode::Looking(_) if wanted == u64::MAX && is_range_of_small_rows(node) => {
            FIRST_PAGE_OF_RANGE
        }
        // Other consumers of a queue may have locked its first rows.
        ReadMode::Looking(_) if wanted == 1 => FIRST_PAGE / 2,
        ReadMode::Plain | ReadMode::Looking(_) => FIRST_PAGE,
    }
}

/// Returns the scan's pushdown, if it has one. A locking scan pushes down only its own filter.
fn pushed_scan(
    node: &node::Scan,
    keys: &[Keys],
    omissions: &Omissions,
    reduction: Option<Reduction>,
    run: &Run<'_>,
) -> Option<PushedScan> {
    match node.is_locking() {
        false => PushedScan::new(node, keys, omissions, reduction, run),
        true if may_push_search(node, run) => {
            PushedScan::new(node, keys, &Omissions::default(), None, run)
        }
        true => None,
    }
}

/// True if a locking scan will lock all rows that match, and may search for them with plain reads.
fn may_push_search(scan: &node::Scan, run: &Run<'_>) -> bool {
    // Above READ COMMITTED, such a read fails the transaction if it then waits for a matching row's
    // writer. The next attempt reads ordinary pages.
    let reads_plainly = |matcher: Matcher<'_>| {
        matcher.read_mode(run) == ReadMode::Plain
            || matcher.lock.policy == WaitPolicy::Block
                && run.txn.isolation() != Isolation::ReadCommitted
                && run.ctx.may_repeat
    };
    scan.lock.is_some()
        && scan.limit.is_none()
        && run.shared.demand == u64::MAX
        && !run.shared.is_paused
        && PushedScan::can_find_keys(scan)
        && Matcher::of(scan, run).is_some_and(reads_plainly)
}

/// Returns the input of [`EntryDecoder::batch`] for a scan's keys, if an Append has read it.
fn prefetched_rows(scan: &node::Scan, keys: &[Keys], run: &Run<'_>) -> Option<Rows> {
    let [keys] = keys else { return None };
    let prefetched = run.shared.prefetched.get(&crate::lineage::address(scan))?;
    keys.span().and_then(|span| prefetched.rows.get(&(span.start, span.end)).cloned())
}

/// Returns the spans of a locking scan if their rows should be read first and then locked together, as
/// when a cascade follows a prefix of the primary key. Otherwise each span takes a round trip.
fn short_spans(
    scan: &node::Scan,
    index: &IndexDescriptor,
    keys: &[Keys],
    run: &Run<'_>,
) -> Option<Candidates> {
    let applies = Matcher::resumed(scan, run)?.lock.policy != WaitPolicy::Skip
        && scan.table.holds_rows(index)
        && !(scan.reverse || scan.limit.is_some() || run.shared.is_paused)
        && run.shared.demand == u64::MAX
        && keys.iter().all(|keys| matches!(keys, Keys::Span(..)));
    if !applies {
        return None;
    }
    let spans: Vec<_> = keys.iter().filter_map(Keys::span).collect();
    let pays = match &spans[..] {
        [only] => has_read_ahead(run.txn, only),
        [first, _, .., last] => {
            spans.is_sorted_by(|a, b| a.end <= b.start)
                && run.txn.gateway().may_be_remote(&(first.start.clone()..last.end.clone()))
        }
        _ => false,
    };
    pays.then_some(Candidates::Spans(spans))
}

/// True for a primary key range with both bounds, if the column types keep a long page small.
fn is_range_of_small_rows(scan: &node::Scan) -> bool {
    scan.limit.is_none()
        && scan.index == scan.table.primary_id()
        && scan.spans.iter().any(|span| span.bounds.len() > 1)
        && read::has_small_rows(&scan.table)
}

/// Replaces merges of buckets with their spans, and joins those that adjoin.
fn without_merges(keys: Vec<Keys>) -> Vec<Keys> {
    let mut flat = Vec::with_capacity(keys.len());
    for part in keys {
        let Keys::Buckets(spans, _) = part else {
            flat.push(part);
            continue;
        };
        for span in spans {
            match flat.last_mut() {
                Some(Keys::Span(_, end)) if *end == span.start => *end = span.end,
                _ => flat.push(Keys::Span(span.start, span.end)),
            }
        }
    }
    flat
}

impl ScanState {
    /// Reads the next page, which may be empty. Returns `None` at the end.
    async fn page(
        &mut self,
        node: &node::Scan,
        how: ReadMode,
        exact: bool,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Rows>> {
        // Use smaller pages when locking, because unneeded locks block other transactions.
        let most = if matches!(how, ReadMode::Locked(_)) { MAX_ROWS } else { LAST_PAGE };
        let wanted = if exact { usize::try_from(self.left).unwrap_or(usize::MAX) } else { most };
        let mut page = run.txn.gateway().config().page_rows(self.page.min(wanted).min(most));
        if exact && matches!(how, ReadMode::Locked(_)) {
            page = page.min(run.shared.demand.try_into().unwrap_or(usize::MAX));
        }
        if let Some(queue) = &mut self.queue {
            run.step().await?;
            let read = Box::pin(queue.next(page.max(4 * FIRST_PAGE), run)).await?;
            self.page = (page * 2).min(LAST_PAGE);
            return Ok(read.map(|(entries, _)| entries));
        }
        if let Some(merge) = self.merge.take_if(|_| self.merged_left == Some(0)) {
            let (rows, spans) = merge.into_parts();
            self.keys.extend(spans.into_iter().rev().map(|span| Keys::Span(span.start, span.end)));
            self.is_unordered = true;
            return Ok(Some(rows));
        }
        if self.is_unordered
            && how == ReadMode::Plain
            && matches!(self.keys[..], [.., Keys::Span(..), Keys::Span(..)])
        {
            return Box::pin(self.page_of_all(page, run)).await.map(Some);
        }
        if let Some(merge) = &mut self.merge {
            let rows = Box::pin(merge.page(page, how, run)).await?;
            self.merged_left = self.merged_left.map(|left| left.saturating_sub(rows.len()));
            self.page = next_count(self.page, &rows, LAST_PAGE);
            if rows.len() < page {
                self.merge = None;
            }
            return Ok(Some(rows));
        }
        let keys = self.pop_points(page);
        if !keys.is_empty() {
            let rows = match route::is_located(node) {
                true => {
                    Box::pin(locate::entries(&node.table, keys, ReadMode::of(node, run), run))
                        .await?
                }
                false => read::points(keys, how, run).await?,
            };
            self.page = next_count(self.page, &rows, LAST_PAGE);
            return Ok(Some(rows));
        }
        let (rows, rest) = match self.keys.pop() {
            Some(Keys::Span(start, end)) => {
                page_of(start..end, self.reverse, page, how, run).await?
            }
            Some(Keys::Buckets(spans, columns)) => {
                self.merge = Some(Box::new(Merge::new(spans, columns, self.reverse)));
                return Ok(Some(Rows::default()));
            }
            Some(Keys::Point(_)) | None => return Ok(None),
        };
        self.page = next_count(self.page, &rows, LAST_PAGE);
        self.keys.extend(rest.map(|rest| Keys::Span(rest.start, rest.end)));
        Ok(Some(rows))
    }

    /// Reads the starts of the next spans in one round trip.
    async fn page_of_all(&mut self, page: usize, run: &mut Run<'_>) -> SqlResult<Rows> {
        run.step().await?;
        let mut spans = Vec::new();
        while spans.len() < LAST_PAGE / FIRST_PAGE
            && let Some(Keys::Span(start, end)) =
                self.keys.pop_if(|it| matches!(it, Keys::Span(..)))
        {
            spans.push(start..end);
        }
        let share = run.txn.gateway().config().page_rows((page / spans.len()).max(FIRST_PAGE));
        let mut rows = RowsBuilder::default();
        let mut rests = Vec::new();
        for (entries, rest) in run.txn.scan_spans(&spans, share).await.or_sql()? {
            rows.append(entries);
            rests.extend(rest.filter(|rest| !rest.is_empty()));
        }
        self.keys.extend(rests.into_iter().rev().map(|rest| Keys::Span(rest.start, rest.end)));
        let rows = rows.finish();
        self.page = next_count(page.max(rows.len()), &rows, LAST_PAGE);
        Ok(rows)
    }

    /// Fetches the rows of the next entries that have been read.
    async fn fetch_rows(
        &mut self,
        node: &node::Scan,
        how: ReadMode,
        run: &mut Run<'_>,
    ) -> SqlResult<Rows> {
        if !matches!(how, ReadMode::Locked(_)) {
            let entries = self.read.take(self.fetch);
            return self.decoder.fetch(node, entries, how, run).await;
        }
        let demand = run.shared.demand.try_into().unwrap_or(usize::MAX);
        let entries = self.read.take(self.fetch.min(demand));
        let rows = self.decoder.fetch(node, entries, how, run).await?;
        Box::pin(changed::used_rows(node, rows, run)).await
    }

    /// Fills `rows` with the matching rows of the next page. False at the end.
    async fn lock_matching(
        &mut self,
        matcher: Matcher<'_>,
        node: &node::Scan,
        index: &IndexDescriptor,
        run: &mut Run<'_>,
    ) -> SqlResult<bool> {
        let table = &node.table;
        let page = run.txn.gateway().config().page_rows(self.page.min(MAX_ROWS));
        let order = if self.reverse { Order::Descending } else { Order::Ascending };
        if self.candidates.is_none()
            && let Some(pushed) = self.pushed.as_mut().filter(|pushed| pushed.is_due())
            && let Some(keys) = Box::pin(pushed.find_keys(node, &mut self.keys, run)).await?
        {
            self.candidates = (!keys.is_empty()).then_some(Candidates::Points(keys));
            return Ok(true);
        }
        let mut candidates = match self.candidates.take() {
            Some(candidates) => candidates,
            None if !table.holds_rows(index) => {
                match self.page(node, ReadMode::Plain, false, run).await? {
                    Some(entries) => Candidates::Points(read::row_keys(table, index, &entries)?),
                    None => return Ok(false),
                }
            }
            None if self.merge.is_some() => {
                match self.page(node, matcher.read_mode(run), false, run).await? {
                    Some(rows) => Candidates::Points(changed::keys_of(&rows)),
                    None => return Ok(false),
                }
            }
            None if matches!(self.keys.last(), Some(Keys::Point(_))) => {
                Candidates::Points(self.pop_points(page))
            }
            None => match self.keys.pop() {
                Some(Keys::Span(start, end)) => Candidates::Span(start..end, order),
                Some(Keys::Buckets(spans, columns)) => Candidates::Buckets(spans, columns, order),
                Some(Keys::Point(key)) => Candidates::Points(vec![key]),
                None => return Ok(false),
            },
        };
        let later = match &mut candidates {
            Candidates::Points(keys) if keys.len() > page => keys.split_off(page),
            _ => Vec::new(),
        };
        let wanted = self.left.min(run.shared.demand);
        let is_span = matches!(candidates, Candidates::Span(..));
        let mut matched = matcher.lock(candidates, page, wanted, run).await?;
        if !later.is_empty()
            && let Candidates::Points(keys) =
                matched.rest.get_or_insert(Candidates::Points(Vec::new()))
        {
            keys.extend(later);
        }
        // The pushed search has counted the rows of its candidates.
        if is_span || self.pushed.is_none() {
            run.ctx.changes.count_reads(node, 0, matched.page.len());
        }
        if let Some(pushed) = self.pushed.as_mut().filter(|_| is_span) {
            pushed.note_matches(matched.page.len(), matched.rows.len());
            if let Some(Candidates::Span(rest, _)) = matched.rest.take() {
                self.keys.push(Keys::Span(rest.start, rest.end));
            }
        }
        // The rest of a page is read again, so a cursor that wants few rows keeps its pages small.
        self.page = match matched.rows.len() as u64 == wanted {
            true => page.min(FIRST_PAGE.max(matched.rows.len())),
            false => next_count(page, &matched.page, MAX_ROWS),
        };
        self.rows = matched.rows;
        self.candidates = matched.rest;
        Ok(true)
    }

    /// Pops up to `max` consecutive point keys.
    fn pop_points(&mut self, max: usize) -> Vec<Bytes> {
        let mut points = Vec::new();
        while points.len() < max
            && let Some(Keys::Point(_)) = self.keys.last()
            && let Some(Keys::Point(key)) = self.keys.pop()
        {
            points.push(key);
        }
        points
    }
}
