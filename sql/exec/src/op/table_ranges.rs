//! `meridian_table_ranges`: divides a table into predicates that follow its ranges and their segments.
//!
//! - TABLE-RANGES-1. Every possible row satisfies exactly one predicate, whatever splits or writes
//!   follow.
//! - TABLE-RANGES-2. A bound is the key of a row in the transaction's snapshot. A range's own
//!   boundary could show a deleted row, or one that is newer than the role's privileges.
//! - TABLE-RANGES-3. A predicate is a union of spans of the primary index, so a query reads only
//!   its rows.

mod predicate;
mod sample;
mod shards;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, TableId};
use sql_catalog::function::{MonitorRequest, SetRows};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::mvcc::Order;

use self::predicate::{Bound, KeyColumns};
use self::sample::edge;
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
    let ranges = match table.shards() {
        Some(_) => shards::parts(table, primary, !columns.is_empty(), run).await?,
        None => parts(table, primary, !columns.is_empty(), run).await?,
    };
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

/// Returns the part of the index in each segment, and its leaseholder.
async fn parts(
    table: &TableDescriptor,
    primary: &IndexDescriptor,
    divides: bool,
    run: &mut Run<'_>,
) -> SqlResult<Vec<(Range<Bytes>, u64)>> {
    let span = row::index_span(table.place(), primary.id);
    let mut ranges = Vec::new();
    let mut next = span.start.clone();
    while next < span.end && (ranges.is_empty() || divides) {
        run.step().await?;
        let range = run.txn.gateway().range_status(next.clone()).await.or_sql()?.segment_at(&next);
        let end = range.descriptor.end.min(span.end.clone());
        ranges.push((std::mem::replace(&mut next, end.clone())..end, range.lease_holder));
    }
    if primary.bucket_count() > 0 && ranges.len() > 1 {
        divide_bucket(table, primary, &mut ranges, run).await?;
    }
    Ok(ranges)
}

/// The ranges of a hash-sharded index do not follow the key's order, but each bucket is a sample of
/// all keys. Replaces the ranges' spans with parts of one bucket.
async fn divide_bucket(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    ranges: &mut Vec<(Range<Bytes>, u64)>,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let whole = row::index_span(table.place(), index.id);
    let Some(sample) = sample::of(table, index, whole, run).await? else {
        ranges.truncate(1);
        return Ok(());
    };
    let count = ranges.len();
    let mut start = Bytes::new();
    for (at, (span, _)) in ranges.iter_mut().enumerate() {
        let rest = sample.rest_from(at, count)?;
        start = start.max(rest.start);
        *span = start.clone()..rest.end;
    }
    Ok(())
}
