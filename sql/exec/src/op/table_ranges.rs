//! `meridian_table_ranges`: divides a table into predicates that follow its ranges.
//!
//! - T1. Every possible row satisfies exactly one predicate, whatever splits or writes follow.
//! - T2. A bound is the key of a row in the transaction's snapshot. A range's own boundary could
//!   show a deleted row, or one that is newer than the role's privileges.

use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor, TableId};
use sql_catalog::function::SetRows;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, Form, TextFormat};
use txn::mvcc::Order;

use crate::context::Run;

/// Returns a predicate and a leaseholder for each part. The binder supplies `args`.
pub(super) async fn rows(args: &[Datum], run: &mut Run<'_>) -> SqlResult<SetRows> {
    let [Datum::Oid(id), Datum::Bool(shows_keys)] = args else {
        return Err(SqlError::unsupported("meridian_table_ranges in this context"));
    };
    let table = run.ctx.eval.catalog.table_by_id(TableId(*id))?;
    let table = table.ok_or_else(|| SqlError::internal("a bound table is not loaded"))?;
    let columns = if *shows_keys { dividing_columns(&table) } else { Vec::new() };
    let ids: Vec<ColumnId> = columns.iter().map(|column| column.id).collect();
    let span = row::index_span(table.place(), table.primary_id());
    let first = run.txn.range_status(span.start).await.or_sql()?;
    // Each part's lower bound and node. The first has no bound.
    let mut parts: Vec<(Vec<String>, u64)> = vec![(Vec::new(), first.lease_holder)];
    let mut next = first.descriptor.end;
    while !columns.is_empty() && next < span.end {
        run.step().await?;
        let range = run.txn.range_status(next.clone()).await.or_sql()?;
        let end = range.descriptor.end.min(span.end.clone());
        let found = run.txn.scan_rows((next, end.clone()), Order::Ascending, 1, None).await;
        next = end;
        let Some(stored) = found.or_sql()?.to_vec().pop() else { continue };
        let values = row::decode_wanted(&table, &ids, &stored.value)?;
        let bound: Vec<String> = values.iter().zip(&columns).map(|(v, c)| literal(v, c)).collect();
        run.ctx.eval.reserve_piece(4 * bound.iter().map(String::len).sum::<usize>())?;
        if parts.last().is_none_or(|(last, _)| *last != bound) {
            parts.push((bound, range.lease_holder));
        }
    }
    let names: Vec<String> = columns.iter().map(|it| quoted_identifier(&it.name)).collect();
    Ok(Box::new((0..parts.len()).map(move |at| {
        let (lower, node) = &parts[at];
        let upper = parts.get(at + 1).map_or(&[][..], |(bound, _)| &bound[..]);
        Ok(vec![Datum::text(predicate(&names, lower, upper)), Datum::Int8(*node as i64)])
    })))
}

/// Returns the leading key columns whose literals mean the same in every session.
fn dividing_columns(table: &TableDescriptor) -> Vec<&ColumnDescriptor> {
    // Buckets are not in key order, and a child table may have NULL in these columns.
    let primary = table.primary().filter(|index| index.bucket_count() == 0 && !table.has_family());
    let is_usable = |column: &&ColumnDescriptor| {
        !column.hidden
            && matches!(
                column.ty.form(),
                Form::Bool
                    | Form::Int2
                    | Form::Int4
                    | Form::Int8
                    | Form::Numeric
                    | Form::Text
                    | Form::Padded
                    | Form::Bytea
                    | Form::Uuid
                    | Form::Date
                    | Form::Timestamp
                    | Form::TimestampTz
            )
    };
    let key = primary.into_iter().flat_map(|index| &index.key);
    key.map_while(|(id, _)| table.columns.get(table.position(*id)?).filter(is_usable)).collect()
}

fn literal(value: &Datum, column: &ColumnDescriptor) -> String {
    let text = value.to_text(column.ty, &TextFormat::UTC).replace('\'', "''");
    match text.contains('\\') {
        true => format!("E'{}'", text.replace('\\', "\\\\")),
        false => format!("'{text}'"),
    }
}

/// Formats `lower <= key < upper`. An empty bound is absent.
fn predicate(names: &[String], lower: &[String], upper: &[String]) -> String {
    let side = |bound: &[String], sign: &str, leading: &str| match bound {
        [] => None,
        [only] => Some(format!("{} {sign} {only}", names[0])),
        // The condition on the first column is redundant, but limits the scan.
        [first, ..] => Some(format!(
            "{} {leading} {first} AND ({}) {sign} ({})",
            names[0],
            names.join(", "),
            bound.join(", ")
        )),
    };
    let sides: Vec<String> =
        [side(lower, ">=", ">="), side(upper, "<", "<=")].into_iter().flatten().collect();
    if sides.is_empty() { "true".to_owned() } else { sides.join(" AND ") }
}
