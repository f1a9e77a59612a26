//! Evaluates the index conditions of a plan: which keys a scan reads, and which partitions.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::family::KeyRestriction;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::{Expr, IndexSpan, KeyRange, KeyValues, node};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::types::{Datum, Form, SqlType};
use txn::db::{Access, SpanEnd, TxnHandle};
use txn::mvcc::Order;

use crate::by_parent::{self, Reader, Routes};
use crate::context::Run;
use crate::route;

/// A part of an index, as keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    /// A point lookup.
    Point(Bytes),
    /// `[start, end)`, not empty.
    Span(Bytes, Bytes),
    /// One span per bucket and slot of an index, and the offset of the columns in its keys.
    Buckets(Vec<Range<Bytes>>, usize),
}

impl Keys {
    /// Returns the span that has exactly these keys, if there is one.
    pub(crate) fn span(&self) -> Option<Range<Bytes>> {
        match self {
            Keys::Point(key) => Some(key.clone()..row::after(key)),
            Keys::Span(start, end) => Some(start.clone()..end.clone()),
            Keys::Buckets(..) => None,
        }
    }

    /// Replaces a merge with its spans.
    pub(crate) fn unmerged(self) -> impl Iterator<Item = Keys> {
        let (one, many) = match self {
            Keys::Buckets(spans, _) => (None, spans),
            other => (Some(other), Vec::new()),
        };
        one.into_iter().chain(many.into_iter().map(|span| Keys::Span(span.start, span.end)))
    }
}

pub(crate) async fn ranges(
    spans: &[IndexSpan],
    key: &[SqlType],
    run: &mut Run<'_>,
) -> SqlResult<Vec<KeyRange>> {
    let mut ranges = Vec::new();
    let mut held = run.shared.pool.reserve();
    for span in spans {
        let mut values = Vec::new();
        for expr in span.exprs() {
            values.push(run.eval(expr, &[]).await?);
        }
        let more = span.ranges(values, key, &|| run.ctx.eval.zone());
        if spans.len() == 1 {
            return Ok(more);
        }
        // Many spans that each expand an array can be far larger than the statement.
        held.grow(more.len() * size_of::<KeyRange>())?;
        ranges.extend(more);
    }
    Ok(ranges)
}

/// True for the usual key types, to which no conversion depends on a setting.
pub(crate) fn is_plain_key(ty: SqlType) -> bool {
    use Form as F;
    matches!(ty.form(), F::Int2 | F::Int4 | F::Int8 | F::Text | F::Uuid | F::Bytea)
}

/// True if a key of type `ty` takes the value without a conversion, provided that it fits.
#[inline]
pub(crate) fn is_key_as_given(ty: SqlType, value: &Datum) -> bool {
    matches!(
        (ty.form(), value),
        (Form::Int2 | Form::Int4 | Form::Int8, Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_))
            | (Form::Text, Datum::Text(_))
            | (Form::Uuid, Datum::Uuid(_))
            | (Form::Bytea, Datum::Bytea(_))
    )
}

/// Returns the key of a point lookup by constants and parameters of the usual key types. All other
/// spans, including those that match nothing or fail, are left to [`keys`].
fn simple_point_key(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    spans: &[IndexSpan],
    params: &[Datum],
) -> Option<Bytes> {
    let [span] = spans else { return None };
    if !index.unique || span.prefix.len() != index.key.len() {
        return None;
    }
    let mut values = Vec::with_capacity(index.key.len());
    for (at, given) in span.prefix.iter().enumerate() {
        let value = match given {
            KeyValues::One(Expr::Const(value, _)) => value,
            KeyValues::One(Expr::Param(number, _)) => params.get(*number)?,
            _ => return None,
        };
        if !is_key_as_given(row::key_column(table, index, at).ok()?.0, value) {
            return None;
        }
        values.push(value.clone());
    }
    row::point_key(table, index, &values).ok()
}

/// Returns the union of a scan's spans as disjoint keys in index order. No spans means the whole index.
pub(crate) async fn keys(
    scan: &node::Scan,
    index: &IndexDescriptor,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Keys>> {
    keys_by(scan, index, run.ctx.routes, run).await
}

/// Like [`keys`]. Without `routes`, the result also holds for rows that have changed since the snapshot.
pub(crate) async fn keys_by(
    scan: &node::Scan,
    index: &IndexDescriptor,
    routes: Option<&dyn Routes>,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Keys>> {
    let table = &*scan.table;
    let spans = scan.spans.as_slice();
    if let Some(key) = simple_point_key(table, index, spans, run.ctx.params)
        && !run.ctx.eval.interrupt.is_due()
    {
        run.ctx.eval.interrupt.spend(1)?;
        return Ok(vec![Keys::Point(key)]);
    }
    let types = (0..index.key.len()).map(|at| Ok(row::key_column(table, index, at)?.0));
    let types = types.collect::<SqlResult<Vec<_>>>()?;
    let ranges = match spans {
        [] => vec![KeyRange::default()],
        spans => ranges(spans, &types, run).await?,
    };
    // A proof that fails to evaluate proves nothing. The filter reports the error if it matters.
    let first_bucket_only = match scan.implies_predicate.as_deref() {
        Some(Expr::Const(value, _)) => *value == Datum::Bool(true),
        Some(proof) => run.eval(proof, &[]).await.is_ok_and(|value| value == Datum::Bool(true)),
        None => false,
    };
    let mut slots = match &scan.tenants[..] {
        [] => None,
        // The filter reports an error, if it meets a row.
        tenants => match self::ranges(tenants, &route::key(table)?, run).await {
            Ok(tenants) => route::slots_of(table, &tenants)?,
            Err(_) => None,
        },
    };
    if let Some(routes) = routes.filter(|_| slots.is_none() && table.shards().is_some()) {
        let guides = (routes, run.ctx.tenant);
        let reader = &mut ParentReader { may_wait: run.outer.is_empty(), txn: run.txn };
        slots = Box::pin(by_parent::slots((&scan.table, index), &ranges, guides, reader)).await?;
    }
    let route = (first_bucket_only, slots.as_deref());
    encode_all((table, index), ranges, route, (run.ctx.eval.interrupt, run.ctx.tenant))
}

/// Reads the parents of an operator's scan.
struct ParentReader<'t> {
    txn: &'t mut TxnHandle,
    /// A scan for each outer row shares its requests with the others, and must not add its own.
    may_wait: bool,
}

impl Reader for ParentReader<'_> {
    type Error = SqlError;

    fn txn(&mut self) -> &mut TxnHandle {
        self.txn
    }

    async fn values(&mut self, keys: &[Bytes]) -> SqlResult<Option<Vec<Option<Bytes>>>> {
        match self.may_wait {
            true => self.txn.read_many(keys, Access::Plain).await.or_sql().map(Some),
            false => self.txn.try_read(keys).or_sql(),
        }
    }

    async fn are_empty(&mut self, spans: &[Range<Bytes>]) -> SqlResult<Option<bool>> {
        if self.may_wait {
            let pages = self.txn.scan_spans(spans, 1).await.or_sql()?;
            return Ok(Some(pages.iter().all(|(rows, rest)| rows.is_empty() && rest.is_none())));
        }
        for span in spans {
            match self.txn.try_read(SpanEnd { span, order: Order::Ascending, limit: 1 }).or_sql()? {
                Some((rows, None)) if rows.is_empty() => {}
                page => return Ok(page.map(|_| false)),
            }
        }
        Ok(Some(true))
    }
}

/// Returns the union of ranges as disjoint keys in index order. With `first_bucket_only`, a partial
/// index is read only for the rows that satisfy its predicate. The wanted rows lie in `slots`, if given.
pub(crate) fn encode_all(
    (table, index): (&TableDescriptor, &IndexDescriptor),
    ranges: Vec<KeyRange>,
    (first_bucket_only, slots): (bool, Option<&[Slot]>),
    (interrupt, session): (&Interrupt, &route::LastTenant),
) -> SqlResult<Vec<Keys>> {
    let is_point = |equal: &[Datum]| {
        index.unique && equal.len() == index.key.len() && !equal.iter().any(Datum::is_null)
    };
    if let [only] = ranges.as_slice()
        && is_point(&only.equal)
    {
        return Ok(vec![Keys::Point(row::point_key(table, index, &only.equal)?)]);
    }
    let mut parts: Vec<(Range<Bytes>, Vec<Datum>)> = Vec::with_capacity(ranges.len());
    for range in ranges {
        interrupt.spend(1)?;
        parts.extend(encode(table, index, &range)?.map(|span| (span, range.equal)));
    }
    parts.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start).then_with(|| b.end.cmp(&a.end)));
    parts.dedup_by(|(next, _), (kept, equal)| {
        let overlaps = next.start < kept.end;
        if overlaps && next.end > kept.end {
            kept.end = next.end.clone();
            equal.clear();
        }
        overlaps
    });
    let keys = parts.into_iter().map(|(span, equal)| {
        if is_point(&equal) {
            return row::point_key(table, index, &equal).map(Keys::Point);
        }
        let shards = table.shards_for(index);
        if index.bucket_count() == 0 && shards.is_none() {
            return Ok(Keys::Span(span.start, span.end));
        }
        let mut spans = match index.bucket_count() {
            0 => vec![span],
            _ => row::in_buckets(table, index, &span, equal.len() == index.key.len()),
        };
        if first_bucket_only && index.predicate_buckets {
            spans.truncate(1);
        }
        if let Some((shards, _)) = shards {
            let is_routed = slots.is_some();
            let slots =
                route::slots_of_range((table, index, shards), &equal, first_bucket_only, slots)?;
            if !is_routed && slots.len() > 1 {
                session.note_read_all();
            }
            interrupt.spend(slots.len() as u32)?;
            let within = |slot: Slot| spans.iter().map(move |span| row::span_in_slot(span, slot));
            spans = slots.into_iter().flat_map(within).collect();
        }
        Ok(match spans.as_slice() {
            [only] => Keys::Span(only.start.clone(), only.end.clone()),
            _ => Keys::Buckets(spans, row::columns_offset(table, index)),
        })
    });
    keys.filter(|keys| !matches!(keys, Ok(Keys::Buckets(spans, _)) if spans.is_empty())).collect()
}

/// Encodes a range without its bucket. Returns `None` if it is empty.
fn encode(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    range: &KeyRange,
) -> SqlResult<Option<Range<Bytes>>> {
    let lower = range.lower.as_ref().map(|(value, inclusive)| (value, *inclusive));
    let upper = range.upper.as_ref().map(|(value, inclusive)| (value, *inclusive));
    if range.not_null && lower.is_none() && upper.is_none() {
        return row::not_null_span(table, index, &range.equal).map(Some);
    }
    row::bounded_span(table, index, &range.equal, lower, upper)
}

/// Returns the inputs of an Append that can have rows, in order.
pub(crate) async fn inputs(node: &node::Append, run: &mut Run<'_>) -> SqlResult<Vec<usize>> {
    let all = 0..node.inputs.len();
    let Some(choice) = node.choice.as_ref().filter(|choice| !choice.spans.is_empty()) else {
        return Ok(all.collect());
    };
    let ranges = ranges(&choice.spans, &choice.key_types(), run).await?;
    Ok(inputs_within(choice, ranges))
}

/// Returns the inputs whose partitions may have keys in the ranges.
pub(crate) fn inputs_within(choice: &node::Choice, ranges: Vec<KeyRange>) -> Vec<usize> {
    let asked: Vec<KeyRestriction> = ranges.into_iter().map(KeyRestriction::from).collect();
    let family = &choice.table.family;
    let may_have =
        |input: &usize| asked.iter().any(|asked| family.may_have(choice.places[*input], asked));
    (0..choice.places.len()).filter(may_have).collect()
}

/// Returns the index that a scan reads.
pub(crate) fn index_of(scan: &node::Scan) -> SqlResult<&IndexDescriptor> {
    scan.table.index(scan.index).ok_or_else(|| SqlError::internal("no such index"))
}

/// Returns the part of a span that a scan in this order reads after the key `last`.
pub(crate) fn rest_after(span: &Range<Bytes>, last: Bytes, order: Order) -> Range<Bytes> {
    match order {
        Order::Ascending => row::after(&last)..span.end.clone(),
        Order::Descending => span.start.clone()..last,
    }
}
