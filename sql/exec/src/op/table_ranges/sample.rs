//! Divides one bucket or slot at equal distances between its first and last key.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::db::Access;
use txn::mvcc::Order;

use crate::context::Run;

/// The keys that share everything before their columns.
pub(super) struct Sample {
    span: Range<Bytes>,
    /// The first and the last key, each with its leading column.
    ends: [(Bytes, Datum); 2],
    /// How that column is encoded.
    column: (SqlType, bool),
}

/// Returns the first bucket of an index's `span` that has rows, or all of it if it has no buckets.
pub(super) async fn of(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    span: Range<Bytes>,
    run: &mut Run<'_>,
) -> SqlResult<Option<Sample>> {
    let prefix = span.start.len() + usize::from(index.bucket_count() > 0);
    let Some(first) = edge(span, Order::Ascending, run).await? else { return Ok(None) };
    let span = row::prefix_span(&first.0[..prefix.min(first.0.len())]);
    let last = edge(span.clone(), Order::Descending, run).await?.unwrap_or_else(|| first.clone());
    let leading: Vec<_> = index.key.iter().take(1).map(|(id, _)| *id).collect();
    let end = |(key, stored): (Bytes, Bytes)| -> SqlResult<_> {
        Ok((key, row::decode_wanted(table, &leading, &stored)?.pop().unwrap_or(Datum::Null)))
    };
    let column = row::key_column(table, index, 0)?;
    Ok(Some(Sample { span, ends: [end(first)?, end(last)?], column }))
}

impl Sample {
    /// Returns the keys from `at / count` of the way on.
    pub(super) fn rest_from(&self, at: usize, count: usize) -> SqlResult<Range<Bytes>> {
        let [(first, low), (last, high)] = &self.ends;
        let start = match number_between(low, high, at as i128, count as i128) {
            Some(value) => {
                let mut key = self.span.start.to_vec();
                row::encode_key_datum(&mut key, self.column.0, &value, self.column.1)?;
                key.into()
            }
            None => bytes_between(first, last, at as i128, count as i128),
        };
        Ok(start..self.span.end.clone())
    }
}

/// Returns the key and value of a span's first or last row.
pub(super) async fn edge(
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
