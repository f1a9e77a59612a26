//! `meridian_table_ranges`: divides a table into predicates that follow its ranges and their segments.
//!
//! - TABLE-RANGES-1. Every possible row satisfies exactly one predicate, whatever splits or writes
//!   follow.
//! - TABLE-RANGES-2. A bound is the key of a row in the transaction's snapshot. A range's own
//!   boundary could show a deleted row, or one that is newer than the role's privileges.
//! - TABLE-RANGES-3. A predicate is a union of spans of the primary index, so a query reads only
//!   its rows.

mod predicate;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, TableId};
use sql_catalog::function::{MonitorRequest, SetRows};
use sql_rows::{OrSql, Spans, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::db::Access;
use txn::mvcc::Order;

use self::predicate::{Bound, KeyColumns};
use crate::context::Run;

/// Returns a predicate, a leaseholder and its address for each part. The binder supplies `args`: the
/// table's OID, and then for each table that stores its rows the OID and whether to divide it.
pub(super) async fn rows(args: &[Datum], run: &mut Run<'_>) -> SqlResult<SetRows> {
    let unbound = || SqlError::unsupported("meridian_table_ranges in this context");
    let [Datum::Oid(id), leaves @ ..] = args else { return Err(unbound()) };
    let has_family = table(*id, run)?.has_family();
    let mut parts = Vec::<(String, u64)>::new();
    let mut oids = Vec::new();
    for leaf in leaves.chunks(2) {
        let [Datum::Oid(oid), Datum::Bool(divides)] = leaf else { return Err(unbound()) };
        let leaf = table(*oid, run)?;
        let own = has_family.then(|| format!("tableoid = {oid}::oid"));
        let columns = KeyColumns::of(&leaf, *divides);
        let starts = starts(&leaf, &columns, run).await?;
        for (at, (lower, node)) in starts.iter().enumerate() {
            let upper = starts.get(at + 1).map_or(&[][..], |(bound, _)| &bound[..]);
            let predicate = columns.between(own.as_deref(), lower, upper);
            run.ctx.eval.reserve_piece(predicate.len())?;
            parts.push((predicate, *node));
        }
        oids.push(format!("{oid}::oid"));
    }
    if has_family {
        // This covers partitions and children that are added later (TABLE-RANGES-1). Any node can
        // serve it.
        let span = row::table_span(table(*id, run)?.place());
        let node = run.txn.gateway().range_status(span.start).await.or_sql()?.lease_holder;
        let rest = format!("(tableoid NOT IN ({}))", oids.join(", "));
        parts.push((if oids.is_empty() { "true".to_owned() } else { rest }, node));
    }
    let mut nodes: Vec<u64> = parts.iter().map(|(_, node)| *node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let request = MonitorRequest::SqlAddresses(nodes.clone());
    let addresses = match run.ctx.eval.session.monitor(request).await? {
        Datum::Array(addresses) => addresses.to_vec(),
        _ => Vec::new(),
    };
    Ok(Box::new(parts.into_iter().map(move |(predicate, node)| {
        let address = nodes.binary_search(&node).ok().and_then(|at| addresses.get(at));
        let address = address.cloned().unwrap_or(Datum::Null);
        Ok(vec![Datum::text(predicate), Datum::Int8(node as i64), address])
    })))
}

fn table(oid: u32, run: &Run<'_>) -> SqlResult<Arc<TableDescriptor>> {
    let table = run.ctx.eval.catalog.table_by_id(TableId(oid))?;
    table.ok_or_else(|| SqlError::internal("a bound table is not loaded"))
}

/// Returns each part's lower bound and node, in ascending order. The first bound is empty.
async fn starts(
    table: &TableDescriptor,
    columns: &KeyColumns<'_>,
    run: &mut Run<'_>,
) -> SqlResult<Vec<(Bound, u64)>> {
    let primary = table.primary().ok_or_else(|| SqlError::internal("no primary index"))?;
    let span = Spans::of_rows(table).cover();
    if table.shards().is_some() {
        // No range of the key's values selects a shard.
        let node = run.txn.gateway().range_status(span.start).await.or_sql()?.lease_holder;
        return Ok(vec![(Bound::new(), node)]);
    }
    // The part of the index in each segment, and its leaseholder.
    let mut ranges: Vec<(Range<Bytes>, u64)> = Vec::new();
    let mut next = span.start.clone();
    while next < span.end && (ranges.is_empty() || !columns.is_empty()) {
        run.step().await?;
        let range = run.txn.gateway().range_status(next.clone()).await.or_sql()?.segment_at(&next);
        let end = range.descriptor.end.min(span.end.clone());
        ranges.push((std::mem::replace(&mut next, end.clone())..end, range.lease_holder));
    }
    if primary.bucket_count() > 0 && ranges.len() > 1 {
        divide_bucket(table, primary, &mut ranges, run).await?;
    }
    let mut starts: Vec<(Bound, u64)> = Vec::with_capacity(ranges.len());
    for (span, node) in ranges {
        if starts.is_empty() {
            starts.push((Bound::new(), node));
        } else if let Some((_, stored)) = edge(span, Order::Ascending, run).await? {
            let bound = columns.bound(&stored)?;
            run.ctx.eval.reserve_piece(bound.iter().map(predicate::Value::bytes).sum())?;
            // Ranges may differ only in key columns that the predicates cannot compare.
            if starts.last().is_some_and(|(last, _)| *last != bound) {
                starts.push((bound, node));
            }
        }
    }
    Ok(starts)
}

/// Returns the key and value of a span's first or last row.
async fn edge(
    span: Range<Bytes>,
    order: Order,
    run: &mut Run<'_>,
) -> SqlResult<Option<(Bytes, Bytes)>> {
    run.step().await?;
    if span.start >= span.end {
        return Ok(None);
    }
    let rows = run.txn.read_span((span.start, span.end), order, 1, Access::Plain).await.or_sql()?;
    Ok(rows.to_vec().pop().map(|row| (row.key, row.value)))
}

/// The ranges of a hash-sharded index do not follow the key's order, but each bucket is a sample of
/// all keys. Replaces the ranges' spans with parts of one bucket, at equal distances between its
/// first and last key.
async fn divide_bucket(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    ranges: &mut Vec<(Range<Bytes>, u64)>,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let whole = row::index_span(table.place(), index.id);
    let prefix = whole.start.len();
    let Some((first, first_row)) = edge(whole, Order::Ascending, run).await? else {
        ranges.truncate(1);
        return Ok(());
    };
    let bucket = row::prefix_span(&first[..(prefix + 1).min(first.len())]);
    let last = edge(bucket.clone(), Order::Descending, run).await?;
    let (last, last_row) = last.unwrap_or_else(|| (first.clone(), first_row.clone()));
    let leading: Vec<_> = index.key.iter().take(1).map(|(id, _)| *id).collect();
    let low = row::decode_wanted(table, &leading, &first_row)?.pop().unwrap_or(Datum::Null);
    let high = row::decode_wanted(table, &leading, &last_row)?.pop().unwrap_or(Datum::Null);
    let count = ranges.len() as i128;
    let mut start = bucket.start.clone();
    for (at, (span, _)) in (0..).zip(ranges) {
        let key = match number_between(&low, &high, at, count) {
            Some(value) => {
                let mut keys = row::boundaries(table, index, &[value])?.into_iter();
                keys.find(|key| bucket.contains(key)).unwrap_or_default()
            }
            None => bytes_between(&first, &last, at, count),
        };
        start = start.max(key);
        *span = start.clone()..bucket.end.clone();
    }
    Ok(())
}

/// Returns the value at `at / count` of the way, for different integers, dates or timestamps. Their
/// keys vary in length, so [`bytes_between`] would divide them unevenly.
fn number_between(low: &Datum, high: &Datum, at: i128, count: i128) -> Option<Datum> {
    let between = |low: i64, high: i64| {
        let low = i128::from(low);
        let high = i128::from(high);
        i64::try_from(low + (high - low) * at / count).ok().filter(|_| low != high)
    };
    Some(match (low, high) {
        (Datum::Int2(a), Datum::Int2(b)) => {
            Datum::Int2(between((*a).into(), (*b).into())?.try_into().ok()?)
        }
        (Datum::Int4(a), Datum::Int4(b)) => {
            Datum::Int4(between((*a).into(), (*b).into())?.try_into().ok()?)
        }
        (Datum::Date(a), Datum::Date(b)) => {
            Datum::Date(between((*a).into(), (*b).into())?.try_into().ok()?)
        }
        (Datum::Int8(a), Datum::Int8(b)) => Datum::Int8(between(*a, *b)?),
        (Datum::Timestamp(a), Datum::Timestamp(b)) => Datum::Timestamp(between(*a, *b)?),
        (Datum::TimestampTz(a), Datum::TimestampTz(b)) => Datum::TimestampTz(between(*a, *b)?),
        _ => return None,
    })
}

/// Interpolates the eight bytes that follow the keys' common prefix.
fn bytes_between(low: &[u8], high: &[u8], at: i128, count: i128) -> Bytes {
    let common = low.iter().zip(high).take_while(|(a, b)| a == b).count();
    let number = |key: &[u8]| {
        let byte = |at: usize| i128::from(key.get(at).copied().unwrap_or(0));
        (common..common + 8).fold(0, |number, at| (number << 8) | byte(at))
    };
    let value = number(low) + (number(high) - number(low)) * at / count;
    [&low[..common], &(value as u64).to_be_bytes()[..]].concat().into()
}
