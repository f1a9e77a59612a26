//! The scans of a program.

use std::ops::Range;

use bytes::Bytes;
use futures::FutureExt;
use sql_catalog::descriptor::IndexDescriptor;
use sql_plan::{IndexSpan, KeyBound, KeyRange, KeyValues, Node, node};
use sql_rows::{OrSql, of_table, row};
use sql_values::types::{Datum, SqlType, Zone};
use txn::db::{PageRead, SpanEnd, SpanPage, TxnHandle};
use txn::mvcc::Order;
use txn::rows::Rows;

use super::compile::Note;
use super::frame::{Demand, Frame, Sink, Step, Stop, Waits};
use super::rows::RowList;
use crate::by_parent::{self, Reader};
use crate::read::{FIRST_LOOKUPS, ResolvedScan};
use crate::spans::{self, Keys};
use crate::{route, store};

/// The most index entries that one run of a scan reads.
pub(crate) const MAX_ROWS: usize = 256;
/// The same for a scan without conditions or a limit, whose table is seldom small.
const MAX_TABLE_ROWS: usize = 16;
/// The first page of a scan whose limit does not say how many entries it needs.
const FIRST_PAGE: usize = 16;
/// The most spans that a scan reads one after the other.
const MAX_SEPARATE_SPANS: usize = 4;
/// The work units of a page, besides those of its rows.
const PAGE_WORK: usize = 4;

/// A scan without locks.
pub(super) struct IndexRead<'p> {
    scan: &'p node::Scan,
    index: &'p IndexDescriptor,
    resolved: &'p ResolvedScan,
    /// Its number for [`Frame::counts_of`].
    number: usize,
}

/// Reads the parents of a program's scan. It stops the pass instead of waiting.
struct ParentReader<'r, 'a> {
    scan: &'r IndexRead<'r>,
    frame: &'r mut Frame<'a>,
}

impl Reader for ParentReader<'_, '_> {
    type Error = Stop;

    fn txn(&mut self) -> &mut TxnHandle {
        self.frame.txn
    }

    async fn values(&mut self, keys: &[Bytes]) -> Step<Option<Vec<Option<Bytes>>>> {
        self.scan.get_all(keys, self.frame).map(Some)
    }

    async fn are_empty(&mut self, spans: &[Range<Bytes>]) -> Step<Option<bool>> {
        let mut waits = Waits::reading(true);
        for span in spans {
            let page = waits.pass(self.scan.page(span.clone(), 1, self.frame))?;
            if page.is_some_and(|(rows, rest)| !rows.is_empty() || rest.is_some()) {
                return Ok(Some(false));
            }
        }
        waits.end(Some(true))
    }
}

impl<'p> IndexRead<'p> {
    /// Returns the scan that yields a node's rows by itself.
    pub(super) fn of<'a: 'p>(node: &'p Node, frame: &Frame<'a>) -> Option<Self> {
        let input = if let Node::Project(project) = node { &project.input } else { node };
        let Node::Scan(scan) = input else { return None };
        let Note::Scan(resolved, number) = frame.note(node)? else { return None };
        Some(IndexRead { scan, index: scan.table.index(scan.index)?, resolved, number: *number })
    }

    /// The most rows to request before their sizes are known.
    fn step(&self) -> usize {
        if self.resolved.has_small_rows { MAX_ROWS + 1 } else { FIRST_LOOKUPS }
    }

    /// Returns the key of a point lookup whose values need no conversion.
    fn point_key(&self, frame: &mut Frame<'_>) -> Option<Bytes> {
        let params = frame.inputs.params;
        let resolved = &self.resolved;
        if !resolved.is_point {
            return None;
        }
        resolved.encoder.key((&self.scan.table, self.index), |key| {
            resolved.push_key(key, self.scan, params, &mut |it| frame.value(it, &[]).ok())
        })
    }

    /// Returns the keys of a single span whose values need no conversion, intersection, bucket or slot.
    /// All other scans, including those that fail, are left to [`IndexRead::keys`].
    fn plain_span(&self, frame: &mut Frame<'_>) -> Option<Vec<Keys>> {
        let ([span], (table, index)) = (&self.scan.spans[..], (&*self.scan.table, self.index))
        else {
            return None;
        };
        if index.bucket_count() != 0 || table.shards().is_some() || self.resolved.needs_zone {
            return None;
        }
        let next = self.resolved.encoder.types().get(span.prefix.len());
        // A whole unique key is a point.
        if next.is_none() && index.unique {
            return None;
        }
        let mut equal = Vec::with_capacity(span.prefix.len());
        let mut bounds = [None, None];
        for (given, ty) in span.prefix.iter().zip(self.resolved.encoder.types()) {
            let KeyValues::One(expr) = given else { return None };
            equal.push(frame.value(expr, &[]).ok().filter(|it| spans::is_key_as_given(*ty, it))?);
        }
        for bound in &span.bounds {
            let (place, expr, is_inclusive) = match bound {
                KeyBound::Lower(expr, is_inclusive) => (&mut bounds[0], expr, *is_inclusive),
                KeyBound::Upper(expr, is_inclusive) => (&mut bounds[1], expr, *is_inclusive),
                KeyBound::Prefix(..) | KeyBound::NotNull => return None,
            };
            let value = frame.value(expr, &[]).ok()?;
            let is_exact = matches!(
                (next?, &value),
                (SqlType::Int2, Datum::Int2(_))
                    | (SqlType::Int4, Datum::Int4(_))
                    | (SqlType::Int8, Datum::Int8(_))
                    | (SqlType::Text, Datum::Text(_))
                    | (SqlType::Uuid, Datum::Uuid(_))
            );
            if !is_exact || place.replace((value, is_inclusive)).is_some() {
                return None;
            }
        }
        let [lower, upper] = bounds.each_ref().map(|it| it.as_ref().map(|it| (&it.0, it.1)));
        let found = row::bounded_span(table, index, &equal, lower, upper).ok()?;
        Some(found.into_iter().map(|span| Keys::Span(span.start, span.end)).collect())
    }

    /// Evaluates conditions on a key with these types.
    fn ranges(spans: &[IndexSpan], key: &[SqlType], frame: &mut Frame<'_>) -> Step<Vec<KeyRange>> {
        let mut ranges = Vec::new();
        for span in spans {
            let values = span.exprs().into_iter().map(|expr| frame.value(expr, &[]));
            let values = values.collect::<Step<Vec<_>>>()?;
            if values.iter().any(|it| matches!(it, Datum::Array(items) if items.len() > MAX_ROWS)) {
                return Err(Stop::Many);
            }
            let zone = || frame.inputs.context.map_or(Zone::UTC, |context| context.eval.zone());
            let more = span.ranges(values, key, &zone);
            if ranges.is_empty() {
                ranges = more
            } else {
                ranges.extend(more)
            }
            if ranges.len() > MAX_ROWS {
                return Err(Stop::Many);
            }
        }
        Ok(ranges)
    }

    /// Returns the keys of one execution, in index order.
    fn keys(&self, frame: &mut Frame<'_>) -> Step<Vec<Keys>> {
        if let Some(keys) = self.plain_span(frame) {
            return Ok(keys);
        }
        let ranges = match &self.scan.spans[..] {
            [] => vec![KeyRange::default()],
            spans => Self::ranges(spans, self.resolved.encoder.types(), frame)?,
        };
        let is_proven = match &self.scan.implies_predicate {
            Some(proof) => frame.holds(proof, &[])?,
            None => false,
        };
        let table = &*self.scan.table;
        let mut slots = None;
        if !self.scan.tenants.is_empty() {
            let tenants = Self::ranges(&self.scan.tenants, &route::key(table)?, frame)?;
            slots = route::slots_of(table, &tenants).map_err(Stop::of_call)?;
        }
        if let Some(routes) =
            frame.inputs.routes.filter(|_| slots.is_none() && table.shards().is_some())
        {
            let guides = (routes, frame.inputs.tenant);
            let reader = &mut ParentReader { scan: self, frame };
            let found = by_parent::slots((&self.scan.table, self.index), &ranges, guides, reader);
            slots = found.now_or_never().ok_or(Stop::Many)??;
        }
        let keys = spans::encode_all(
            (&self.scan.table, self.index),
            ranges,
            (is_proven, slots.as_deref()),
            (frame.inputs.interrupt, frame.inputs.tenant),
        );
        keys.map_err(Stop::of_call)
    }

    /// Asks the next round for a read.
    fn block(&self, read: PageRead, frame: &mut Frame<'_>) -> Stop {
        frame.fetches.want(read, &self.scan.table);
        Stop::Blocked
    }

    fn get(&self, key: &Bytes, frame: &mut Frame<'_>) -> Step<Option<Bytes>> {
        let has_waited = frame.fetches.has_waited();
        if has_waited {
            if let Some(value) = frame.fetches.value(key) {
                return Ok(value.clone());
            }
            if frame.fetches.is_wanted(&PageRead::Key(key.clone())) {
                return Err(Stop::Blocked);
            }
        }
        let value = frame.txn.try_read(key).or_sql()?;
        let value = value.ok_or_else(|| self.block(PageRead::Key(key.clone()), frame))?;
        if has_waited {
            frame.fetches.keep_value(key, value.as_ref());
        }
        Ok(value)
    }

    fn get_all(&self, keys: &[Bytes], frame: &mut Frame<'_>) -> Step<Vec<Option<Bytes>>> {
        if keys.len() > 1
            && !frame.fetches.has_waited()
            && let Some(values) = frame.txn.try_read(keys).or_sql()?
        {
            return frame.spend(keys.len()).map(|()| values);
        }
        let mut values = Vec::with_capacity(keys.len());
        let mut waits = Waits::reading(true);
        for (at, key) in keys.iter().enumerate() {
            frame.spend(1)?;
            match self.get(key, frame) {
                // The round reads the local keys among the rest faster, range by range.
                Err(Stop::Blocked) if !frame.txn.writes().has_writes => {
                    for other in keys[at + 1..].iter().filter(|other| *other != key) {
                        if frame.fetches.value(other).is_none() {
                            frame.fetches.want(PageRead::Key(other.clone()), &self.scan.table);
                        }
                    }
                    return Err(Stop::Blocked);
                }
                value => values.extend(waits.pass(value)?),
            }
        }
        waits.end(values)
    }

    /// Returns the value of a locator's entry and what [`Self::decode`] needs of it, if its row lies with
    /// the session's last tenant.
    fn guess(&self, key: &Bytes, frame: &mut Frame<'_>) -> Step<Option<(Bytes, Bytes)>> {
        if !route::is_located(self.scan) {
            return Ok(None);
        }
        let found = frame.inputs.tenant.guess(&self.scan.table, key, frame.txn)?;
        let has_rows = self.resolved.has_pointers;
        Ok(found.map(|(value, row)| (value.clone(), if has_rows { row } else { value })))
    }

    /// Like [`Self::get_all`], for keys of the scan's own index.
    fn get_entries(&self, keys: &[Bytes], frame: &mut Frame<'_>) -> Step<Vec<Option<Bytes>>> {
        if !route::is_located(self.scan) {
            return self.get_all(keys, frame);
        }
        let mut values = Vec::with_capacity(keys.len());
        let mut unknown = Vec::new();
        for key in keys {
            frame.spend(1)?;
            let value = self.guess(key, frame)?.map(|(value, _)| value);
            unknown.extend(value.is_none().then(|| key.clone()));
            values.push(value);
        }
        let mut read = self.get_all(&unknown, frame)?.into_iter();
        Ok(values.into_iter().map(|value| value.or_else(|| read.next().flatten())).collect())
    }

    fn page(&self, span: Range<Bytes>, limit: u32, frame: &mut Frame<'_>) -> Step<SpanPage> {
        let reverse = self.scan.reverse;
        let read =
            || PageRead::Span { start: span.start.clone(), end: span.end.clone(), reverse, limit };
        if !frame.fetches.found.is_empty()
            && let Some(page) = frame.fetches.found.get(&read())
        {
            return Ok(page.clone());
        }
        let order = if reverse { Order::Descending } else { Order::Ascending };
        let page = frame.txn.try_read(SpanEnd { span: &span, order, limit }).or_sql()?;
        let page = page.ok_or_else(|| self.block(read(), frame))?;
        if frame.fetches.has_waited() {
            frame.fetches.keep(read(), page.clone());
        }
        Ok(page)
    }

    /// Appends the columns of a stored row or, for an index-only scan, of an entry.
    fn decode(
        &self,
        key: &[u8],
        value: &[u8],
        rows: &mut RowList,
        frame: &mut Frame<'_>,
    ) -> Step<()> {
        let width = self.resolved.width;
        frame.charge(key.len() + value.len() + width * size_of::<Datum>())?;
        frame.spend(1)?;
        frame.counts_of(self.number).1 += 1;
        let out = rows.begin_row();
        let decoded = match &self.resolved.entries {
            None => self.resolved.decoder.append(value, out),
            Some(layout) => {
                let start = out.len();
                out.resize(start + width, Datum::Null);
                layout.decode(key, value, &mut out[start..])
            }
        };
        // The operators load the large values that are stored beside a row.
        if decoded.is_err() && row::is_partial(value) {
            return Err(Stop::Many);
        }
        decoded.map_err(|error| of_table(error, &self.scan.table.name).into())
    }

    fn filtered(&self, mut rows: RowList, frame: &mut Frame<'_>) -> Step<RowList> {
        if let Some(filter) = &self.scan.filter {
            frame.filter(filter, &mut rows)?;
        }
        Ok(rows)
    }

    /// Returns the row of a point lookup, given the entry that it has found.
    pub(super) fn row(
        &self,
        key: &[u8],
        value: Option<Bytes>,
        frame: &mut Frame<'_>,
    ) -> Step<RowList> {
        frame.counts_of(self.number).0 += 1;
        let Some(mut value) = value else { return Ok(RowList::default()) };
        frame.inputs.tenant.note(&self.scan.table, self.index, (key, &value));
        if self.resolved.has_pointers {
            let table = &self.scan.table;
            let index = self.index;
            let key = row::primary_key_of_entry(table, index, key, &value)?;
            value = self.get(&key, frame)?.ok_or_else(|| store::missing_row(table, index))?;
        }
        let mut rows = RowList::with_capacity(self.resolved.width, 1);
        self.decode(key, &value, &mut rows, frame)?;
        self.filtered(rows, frame)
    }

    /// If each outer row looks up one primary key, returns their stored rows. A leaseholder reads
    /// several keys faster in one step.
    pub(super) fn look_up(
        &self,
        outer: &RowList,
        frame: &mut Frame<'_>,
    ) -> Step<Option<Vec<Option<Bytes>>>> {
        let applies = self.scan.table.holds_rows(self.index) && self.scan.limit != Some(0);
        if !applies || !(2..=self.step()).contains(&outer.len()) {
            return Ok(None);
        }
        let keys = outer.iter().map(|row| frame.with_outer(row, |frame| self.point_key(frame)));
        let keys: Option<Vec<Bytes>> = keys.collect();
        keys.map(|keys| self.get_all(&keys, frame)).transpose()
    }

    /// Returns the rows of entries that pass the filter.
    fn fetch(&self, entries: &Rows, frame: &mut Frame<'_>) -> Step<RowList> {
        let mut rows = RowList::with_capacity(self.resolved.width, entries.len());
        if let Some(first) = entries.iter().next() {
            frame.inputs.tenant.note(&self.scan.table, self.index, first);
        }
        if !self.resolved.has_pointers || entries.is_empty() {
            entries
                .iter()
                .try_for_each(|(key, value)| self.decode(key, value, &mut rows, frame))?;
            return self.filtered(rows, frame);
        }
        let table = &self.scan.table;
        let index = self.index;
        let mut waits = Waits::reading(true);
        let decoder = row::PointerDecoder::new(table, index)?;
        for keys in decoder.primary_keys(entries.iter(), entries.len())?.chunks(self.step()) {
            for stored in waits.pass(self.get_all(keys, frame))?.unwrap_or_default() {
                let stored = stored.ok_or_else(|| store::missing_row(table, index))?;
                self.decode(&[], &stored, &mut rows, frame)?;
            }
        }
        self.filtered(waits.end(rows)?, frame)
    }

    /// Reads about `page` entries from the top of the stack `keys`.
    fn entries(&self, keys: &mut Vec<Keys>, page: usize, frame: &mut Frame<'_>) -> Step<Rows> {
        frame.spend(PAGE_WORK)?;
        let mut points = Vec::new();
        while points.len() < page
            && let Some(Keys::Point(key)) = keys.pop_if(|keys| matches!(keys, Keys::Point(_)))
        {
            points.push(key);
        }
        if !points.is_empty() {
            let values = self.get_entries(&points, frame)?;
            return Ok(points
                .iter()
                .zip(values)
                .filter_map(|(key, it)| Some((key, it?)))
                .collect());
        }
        let Some(Keys::Span(start, end)) = keys.pop() else { return Err(Stop::Many) };
        let (entries, rest) = self.page(start..end, page as u32, frame)?;
        keys.extend(rest.map(|rest| Keys::Span(rest.start, rest.end)));
        Ok(entries)
    }

    /// Runs the scan. See [`Frame::rows`].
    pub(super) fn rows(&self, demand: Demand, frame: &mut Frame<'_>, sink: Sink<'_>) -> Step<bool> {
        let limit = self.scan.limit.map_or(usize::MAX, |it| it.try_into().unwrap_or(usize::MAX));
        // The rows that are still wanted.
        let mut left = if let Demand::First(rows) = demand { rows.min(limit) } else { limit };
        if left > 0
            && let Some(key) = self.point_key(frame)
        {
            if let Some((_, stored)) = self.guess(&key, frame)? {
                frame.counts_of(self.number).0 += 1;
                let mut rows = RowList::with_capacity(self.resolved.width, 1);
                self.decode(&key, &stored, &mut rows, frame)?;
                return sink(self.filtered(rows, frame)?, frame);
            }
            let value = self.get(&key, frame)?;
            return sink(self.row(&key, value, frame)?, frame);
        }
        frame.counts_of(self.number).0 += 1;
        let mut keys = self.keys(frame)?;
        if !self.scan.reverse {
            keys.reverse();
        }
        let expected = if let Demand::About(rows) = demand { rows.min(left) } else { left };
        let is_whole = expected > MAX_ROWS;
        let is_exact = self.scan.filter.is_none();
        let spans = keys.iter().filter(|keys| !matches!(keys, Keys::Point(_))).count();
        if !is_whole && spans > MAX_SEPARATE_SPANS {
            return Err(Stop::Many);
        }
        let most = if is_whole && self.scan.spans.is_empty() { MAX_TABLE_ROWS } else { MAX_ROWS };
        let step = if self.resolved.has_pointers { MAX_ROWS + 1 } else { self.step() };
        // Joins usually keep every row, and each spare entry costs lookups, perhaps on other nodes.
        let is_costly = is_exact && self.resolved.has_pointers;
        let least = if is_costly { FIRST_PAGE / 4 } else { FIRST_PAGE };
        let first = expected.clamp(least, step).min(expected.max(1).saturating_mul(4));
        let mut page = frame.txn.gateway().config().page_rows(first);
        let mut read = 0;
        let mut waits = Waits::reading(is_whole);
        let mut more = true;
        while more && left > 0 && !keys.is_empty() {
            // A later pass finds a page by its size, which a blocked page must not change.
            let size = page.min(if is_exact && !is_whole { left } else { most + 1 });
            let before = keys.len();
            let Some(mut entries) = waits.pass(self.entries(&mut keys, size, frame))? else {
                continue;
            };
            if is_exact {
                entries = entries.take(left);
            }
            read += entries.len();
            if read > most {
                return Err(Stop::Many);
            }
            let is_same_span = keys.len() == before;
            page = if is_whole && !is_same_span {
                step
            } else {
                (2 * page).clamp(FIRST_PAGE, MAX_ROWS + 1)
            };
            let Some(mut rows) = waits.pass(self.fetch(&entries, frame))? else { continue };
            rows.truncate(left);
            left -= rows.len();
            more = waits.pass(sink(rows, frame))? != Some(false);
        }
        waits.end(more)
    }
}
