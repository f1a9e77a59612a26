//! The scans of a short query, with their key encoders and column decoders resolved.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::{KeyBound, KeyRange, KeyValues, node};
use sql_rows::row::{self, EntryLayout, KeyEncoder, RowDecoder};
use sql_rows::{OrSql, of_table};
use sql_values::error::SqlError;
use sql_values::types::{Datum, SqlType, Zone};
use txn::db::TxnError;
use txn::mvcc::Order;
use txn::rows::Rows;

use super::frame::{Frame, Step, Stop};
use super::rows::RowList;
use crate::read::{FIRST_LOOKUPS, has_small_rows};
use crate::spans::{self, Keys};
use crate::store;

/// The most index entries that a scan of a short query reads.
pub(crate) const MAX_ROWS: usize = 256;
/// The same for a scan without conditions or a limit, whose table is seldom small.
const MAX_TABLE_ROWS: usize = 16;
/// The first page of a scan whose limit does not say how many entries it needs.
const FIRST_PAGE: usize = 16;
/// The most spans that a scan reads with a request each.
const MAX_SEPARATE_SPANS: usize = 4;
/// Bytes that each key or span counts for, so that lookups without a result are bounded too.
const LOOKUP_BYTES: usize = 64;

enum Decoder {
    /// The index holds the rows.
    Rows(RowDecoder),
    /// The entries point to the rows.
    Pointers(RowDecoder),
    /// The entries have all wanted columns.
    Entries(EntryLayout),
}

/// A scan without locks.
pub(super) struct IndexRead {
    pub(super) scan: node::Scan,
    /// Its place in [`Frame::counts`].
    number: usize,
    key: KeyEncoder,
    /// The scan looks up one key of a unique index.
    pub(super) is_point: bool,
    decoder: Decoder,
    /// The most rows to request before their sizes are known.
    step: usize,
}

/// How many rows the consumer of a scan needs.
#[derive(Clone, Copy)]
pub(super) enum Demand {
    All,
    /// The first rows, up to this number.
    First(usize),
    /// An unknown number of the first rows.
    Some,
}

/// The unread part of a scan.
pub(super) struct Cursor {
    /// A stack.
    keys: Vec<Keys>,
    page: usize,
    /// The number of rows that are still wanted.
    left: usize,
    /// The number of entries that may still be read.
    budget: usize,
}

impl Cursor {
    pub(super) fn is_done(&self) -> bool {
        self.keys.is_empty() || self.left == 0
    }
}

impl IndexRead {
    pub(super) fn new(scan: node::Scan, number: usize) -> Option<Self> {
        let (table, index) = (&*scan.table, scan.table.index(scan.index)?);
        let decoder = if table.holds_rows(index) {
            Decoder::Rows(RowDecoder::new(table, &scan.columns))
        } else if scan.is_index_only() {
            Decoder::Entries(EntryLayout::new(table, index, &scan.columns).ok()?)
        } else {
            Decoder::Pointers(RowDecoder::new(table, &scan.columns))
        };
        let is_point =
            index.unique && matches!(&scan.spans[..], [span] if span.is_point(index.key.len()));
        let is_small = matches!(decoder, Decoder::Entries(_)) || has_small_rows(table);
        let step = if is_small { MAX_ROWS + 1 } else { FIRST_LOOKUPS };
        let key = KeyEncoder::new(table, index).ok()?;
        Some(IndexRead { scan, number, key, is_point, decoder, step })
    }

    pub(super) fn width(&self) -> usize {
        self.scan.columns.len()
    }

    /// True if the conversion of a value to a key may need the session's time zone.
    pub(super) fn needs_zone(&self) -> bool {
        let used = self.scan.spans.iter().map(|it| it.prefix.len() + it.bounds.len().min(1)).max();
        self.key.types().iter().take(used.unwrap_or(0)).any(|ty| !spans::is_plain_key(*ty))
    }

    fn index(&self) -> Step<(&TableDescriptor, &IndexDescriptor)> {
        Ok((&self.scan.table, crate::read::index_of(&self.scan)?))
    }

    fn named(&self, error: SqlError) -> Stop {
        of_table(error, &self.scan.table.name).into()
    }

    fn checked<T>(&self, read: Result<T, TxnError>) -> Step<T> {
        read.or_sql().map_err(|error| self.named(error))
    }

    /// Returns the key of a point lookup whose values need no conversion.
    pub(super) fn point_key(&self, frame: &mut Frame<'_>) -> Step<Option<Bytes>> {
        let Some(span) = self.scan.spans.first().filter(|_| self.is_point) else { return Ok(None) };
        let mut key = self.key.begin();
        for (at, (given, ty)) in span.prefix.iter().zip(self.key.types()).enumerate() {
            let value = frame.value(&given.exprs()[0], &[])?;
            if !spans::is_key_as_given(*ty, &value) || self.key.push(&mut key, at, &value).is_err()
            {
                return Ok(None);
            }
        }
        Ok(Some(self.key.finish(key, self.index()?.1)))
    }

    /// Returns the keys of a single span whose values need no conversion, intersection or bucket.
    /// All other scans, including those that fail, are left to [`IndexRead::keys`].
    fn plain_span(&self, frame: &mut Frame<'_>) -> Option<Vec<Keys>> {
        let ([span], (table, index)) = (&self.scan.spans[..], self.index().ok()?) else {
            return None;
        };
        (index.bucket_count() == 0 && !self.needs_zone()).then_some(())?;
        let next = self.key.types().get(span.prefix.len())?;
        let (mut equal, mut bounds) = (Vec::with_capacity(span.prefix.len()), [None, None]);
        for (given, ty) in span.prefix.iter().zip(self.key.types()) {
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
                (next, &value),
                (SqlType::Int2, Datum::Int2(_))
                    | (SqlType::Int4, Datum::Int4(_))
                    | (SqlType::Int8, Datum::Int8(_))
                    | (SqlType::Text, Datum::Text(_))
                    | (SqlType::Uuid, Datum::Uuid(_))
            );
            (is_exact && place.replace((value, is_inclusive)).is_none()).then_some(())?;
        }
        let [lower, upper] = bounds.each_ref().map(|it| it.as_ref().map(|it| (&it.0, it.1)));
        let found = row::bounded_span(table, index, &equal, lower, upper).ok()?;
        Some(found.into_iter().map(|span| Keys::Span(span.start, span.end)).collect())
    }

    /// Returns the keys of one execution, in index order.
    fn keys(&self, frame: &mut Frame<'_>) -> Step<Vec<Keys>> {
        if let Some(keys) = self.plain_span(frame) {
            return Ok(keys);
        }
        let mut ranges = Vec::new();
        if self.scan.spans.is_empty() {
            ranges.push(KeyRange::default());
        }
        for span in &self.scan.spans {
            let values = span.exprs().into_iter().map(|expr| frame.value(expr, &[]));
            let values = values.collect::<Step<Vec<_>>>()?;
            if values.iter().any(|it| matches!(it, Datum::Array(items) if items.len() > MAX_ROWS)) {
                return Err(Stop::Many);
            }
            let zone = || frame.inputs.context.map_or(Zone::UTC, |context| context.eval.zone());
            let more = span.ranges(values, self.key.types(), &zone);
            if ranges.is_empty() {
                ranges = more
            } else {
                ranges.extend(more)
            }
            if ranges.len() > MAX_ROWS {
                return Err(Stop::Many);
            }
        }
        let is_proven = match &self.scan.implies_predicate {
            Some(proof) => frame.holds(proof, &[])?,
            None => false,
        };
        let keys = spans::encode_all(self.index()?, ranges, is_proven, frame.inputs.interrupt);
        keys.map_err(Stop::of_call)
    }

    /// Reads the row of a point lookup.
    pub(super) async fn point(&self, key: Bytes, frame: &mut Frame<'_>) -> Step<RowList> {
        frame.counts[self.number].0 += 1;
        let mut rows = RowList::with_capacity(self.width(), 1);
        let stored = match &self.decoder {
            Decoder::Rows(_) => self.checked(frame.txn.get(key).await)?,
            Decoder::Pointers(_) => match self.checked(frame.txn.get(key.clone()).await)? {
                Some(pointer) => {
                    let (table, index) = self.index()?;
                    let key = row::primary_key_of_entry(table, index, &key, &pointer)?;
                    let found = self.checked(frame.txn.get(key).await)?;
                    Some(found.ok_or_else(|| store::missing_row(table, index))?)
                }
                None => None,
            },
            Decoder::Entries(_) => {
                if let Some(value) = self.checked(frame.txn.get(key.clone()).await)? {
                    self.decode(&key, &value, &mut rows, frame)?;
                }
                None
            }
        };
        if let Some(stored) = stored {
            self.decode(&[], &stored, &mut rows, frame)?;
        }
        if let Some(filter) = &self.scan.filter
            && !rows.is_empty()
            && !frame.holds(filter, rows.row(0))?
        {
            rows.truncate(0);
        }
        Ok(rows)
    }

    /// Appends the columns of a stored row or, for an index-only scan, of an entry.
    fn decode(
        &self,
        key: &[u8],
        value: &[u8],
        rows: &mut RowList,
        frame: &mut Frame<'_>,
    ) -> Step<()> {
        frame.charge(key.len() + value.len() + self.width() * size_of::<Datum>())?;
        frame.spend(1 + self.width())?;
        frame.counts[self.number].1 += 1;
        let out = rows.begin_row();
        let decoded = match &self.decoder {
            Decoder::Rows(decoder) | Decoder::Pointers(decoder) => decoder.append(value, out),
            Decoder::Entries(layout) => {
                let start = out.len();
                out.resize(start + self.width(), Datum::Null);
                layout.decode(key, value, &mut out[start..])
            }
        };
        decoded.map_err(|error| self.named(error))
    }

    async fn get_all(&self, keys: &[Bytes], frame: &mut Frame<'_>) -> Step<Vec<Option<Bytes>>> {
        self.checked(match keys {
            [key] => frame.txn.get(key.clone()).await.map(|value| vec![value]),
            keys => frame.txn.get_many(keys).await,
        })
    }

    /// Appends one row for each entry.
    async fn fetch(&self, entries: &Rows, rows: &mut RowList, frame: &mut Frame<'_>) -> Step<()> {
        if !matches!(self.decoder, Decoder::Pointers(_)) {
            return entries
                .iter()
                .try_for_each(|(key, value)| self.decode(key, value, rows, frame));
        }
        let (table, index) = self.index()?;
        let decoder = row::PointerDecoder::new(table, index)?;
        let keys = decoder.primary_keys(entries.iter(), entries.len())?;
        for keys in keys.chunks(self.step) {
            for stored in self.get_all(keys, frame).await? {
                let stored = stored.ok_or_else(|| store::missing_row(table, index))?;
                self.decode(&[], &stored, rows, frame)?;
            }
        }
        Ok(())
    }

    /// Begins a scan that is read in pages.
    pub(super) fn open(&self, demand: Demand, frame: &mut Frame<'_>) -> Step<Cursor> {
        frame.counts[self.number].0 += 1;
        let mut keys = self.keys(frame)?;
        if !self.scan.reverse {
            keys.reverse();
        }
        let limit = self.scan.limit.map_or(usize::MAX, |it| it.try_into().unwrap_or(usize::MAX));
        let left = if let Demand::First(rows) = demand { rows.min(limit) } else { limit };
        let is_whole = match demand {
            Demand::All => left > MAX_ROWS,
            Demand::First(_) => left > MAX_ROWS && self.scan.filter.is_none(),
            Demand::Some => false,
        };
        let is_exact = left <= MAX_ROWS && self.scan.filter.is_none();
        let page = if is_whole || is_exact { self.step } else { FIRST_PAGE };
        let budget = if is_whole && self.scan.spans.is_empty() { MAX_TABLE_ROWS } else { MAX_ROWS };
        Ok(Cursor { keys, page, left, budget })
    }

    /// Reads the next page, and returns its rows that pass the filter.
    pub(super) async fn page(&self, cursor: &mut Cursor, frame: &mut Frame<'_>) -> Step<RowList> {
        let mut page = cursor.page.min(cursor.budget + 1);
        if self.scan.filter.is_none() {
            page = page.min(cursor.left);
        }
        let is_point = |keys: &&Keys| matches!(keys, Keys::Point(_));
        let points = cursor.keys.iter().rev().take_while(is_point).take(page).count();
        let is_unlimited = cursor.left > MAX_ROWS && cursor.page > FIRST_PAGE;
        let together = match cursor.keys.len() {
            spans @ 2.. if points == 0 && is_unlimited && !self.scan.reverse => spans,
            spans if points == 0 && spans > MAX_SEPARATE_SPANS => return Err(Stop::Many),
            _ => points,
        };
        let mut rows = if together > 0 {
            let first = cursor.keys.len() - together;
            let keys = cursor.keys.drain(first..).rev().map(|keys| (0, keys)).collect();
            Box::pin(self.read_all(keys, false, frame)).await?.0
        } else {
            let Some(Keys::Span(start, end)) = cursor.keys.pop() else { return Err(Stop::Many) };
            let order = if self.scan.reverse { Order::Descending } else { Order::Ascending };
            let read = frame.txn.scan_rows((start.clone(), end.clone()), order, page, None).await;
            let entries = self.checked(read)?;
            cursor.budget = cursor.budget.checked_sub(entries.len()).ok_or(Stop::Many)?;
            let is_exact = self.scan.filter.is_none() && entries.len() == cursor.left;
            if let Some(last) = entries.last_key().filter(|_| entries.len() == page && !is_exact) {
                let (start, end) = match order {
                    Order::Ascending => (row::after(last), end),
                    Order::Descending => (start, Bytes::copy_from_slice(last)),
                };
                cursor.keys.extend((start < end).then_some(Keys::Span(start, end)));
            }
            let mut rows = RowList::with_capacity(self.width(), entries.len());
            self.fetch(&entries, &mut rows, frame).await?;
            if let Some(filter) = &self.scan.filter {
                frame.filter(filter, &mut rows, &mut []).await?;
            }
            rows
        };
        cursor.page = cursor.page.saturating_mul(2);
        rows.truncate(cursor.left);
        cursor.left -= rows.len();
        Ok(rows)
    }

    /// Runs the scan for each outer row, with shared requests. Returns the rows that pass the filter,
    /// and the position of each one's outer row. If `needs_one`, it may omit all but the first.
    pub(super) async fn look_up(
        &self,
        outer: &RowList,
        needs_one: bool,
        frame: &mut Frame<'_>,
    ) -> Step<(RowList, Vec<usize>)> {
        let (mut keys, level) = (Vec::new(), frame.outer.len());
        frame.outer.push(Vec::with_capacity(outer.width()));
        for (owner, row) in outer.iter().enumerate() {
            frame.outer[level].clear();
            frame.outer[level].extend_from_slice(row);
            match self.point_key(frame)? {
                // One key has no request to share.
                Some(key) if outer.len() == 1 => {
                    frame.outer.truncate(level);
                    frame.charge(LOOKUP_BYTES)?;
                    let rows = self.point(key, frame).await?;
                    let owners = vec![owner; rows.len()];
                    return Ok((rows, owners));
                }
                Some(key) => keys.push((owner, Keys::Point(key))),
                None => keys.extend(self.keys(frame)?.into_iter().map(|keys| (owner, keys))),
            }
            if keys.len() > MAX_ROWS {
                return Err(Stop::Many);
            }
        }
        frame.outer.truncate(level);
        frame.counts[self.number].0 += outer.len() as u64;
        self.read_all(keys, needs_one && self.scan.filter.is_none(), frame).await
    }

    /// Reads keys and whole spans, in the given order. Returns the rows that pass the filter, and
    /// the owner of each. If `needs_one`, it reads only the first entry of a span.
    async fn read_all(
        &self,
        keys: Vec<(usize, Keys)>,
        needs_one: bool,
        frame: &mut Frame<'_>,
    ) -> Step<(RowList, Vec<usize>)> {
        frame.charge(keys.len() * LOOKUP_BYTES)?;
        let mut rows = RowList::with_capacity(self.width(), keys.len());
        let mut owners = Vec::with_capacity(keys.len());
        let mut entries = txn::rows::RowsBuilder::default();
        let point = |(_, keys): &(usize, Keys)| match keys {
            Keys::Point(key) => Some(key.clone()),
            Keys::Span(..) | Keys::Buckets(..) => None,
        };
        if let Some(points) = keys.iter().map(point).collect::<Option<Vec<_>>>() {
            for (points, keys) in points.chunks(self.step).zip(keys.chunks(self.step)) {
                for (at, value) in self.get_all(points, frame).await?.into_iter().enumerate() {
                    let Some(value) = value else { continue };
                    owners.push(keys[at].0);
                    match self.decoder {
                        Decoder::Pointers(_) => entries.push(&points[at], &value),
                        _ => self.decode(&points[at], &value, &mut rows, frame)?,
                    }
                }
            }
        } else {
            let span = |(_, keys): &(usize, Keys)| match keys {
                Keys::Point(key) => Ok(key.clone()..row::after(key)),
                Keys::Span(start, end) => Ok(start.clone()..end.clone()),
                Keys::Buckets(..) => Err(Stop::Many),
            };
            let spans = keys.iter().map(span).collect::<Step<Vec<_>>>()?;
            let first = if needs_one { 1 } else { FIRST_LOOKUPS };
            let pages = self.checked(frame.txn.scan_spans(&spans, first).await)?;
            for ((owner, _), (mut page, mut rest)) in keys.iter().zip(pages) {
                loop {
                    let is_enough = needs_one && !page.is_empty();
                    frame.charge(page.bytes())?;
                    entries.append(page);
                    if entries.len() > MAX_ROWS {
                        return Err(Stop::Many);
                    }
                    let Some(span) = rest.filter(|_| !is_enough) else { break };
                    let most = if needs_one { 1 } else { self.step };
                    let read = self.checked(frame.txn.scan_spans(&[span], most).await)?;
                    (page, rest) = read.into_iter().next().unwrap_or_default();
                }
                owners.resize(entries.len(), *owner);
            }
        }
        if !entries.is_empty() {
            self.fetch(&entries.finish(), &mut rows, frame).await?;
        }
        if let Some(filter) = &self.scan.filter {
            frame.filter(filter, &mut rows, &mut owners).await?;
            owners.truncate(rows.len());
        }
        Ok((rows, owners))
    }
}
