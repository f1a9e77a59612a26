//! Copies staged entries into an index that is in use, as sorted runs of intents.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_rows::pages::Pages;
use sql_rows::{OrSql, Row, Spans, row};
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use txn::db::{TxnHandle, bulk};

use super::sorted_writer::mark_reused_keys;
use super::writer::row_of_entry;
use crate::store;

/// Writes the entries that `source` has in the span `staged` to the span `target`. The first is
/// `index` or its side span. Stops at an entry whose unique key is taken, and returns its row.
#[txn::boxed]
pub async fn copy_staged(
    (table, index): (&TableDescriptor, &IndexDescriptor),
    (staged, target): (IndexId, IndexId),
    source: &mut TxnHandle,
    txn: &mut TxnHandle,
    interrupt: &Interrupt,
) -> SqlResult<Option<Row>> {
    let is_checked = staged == index.id && index.unique && !store::is_random(table, index);
    let [from, to] = [staged, target].map(|id| row::index_prefix(table.place(), id));
    let (mut pages, (max_keys, max_bytes)) =
        (Pages::new(Spans::of_index(table, staged)), txn.gateway().config().sorted_room());
    let mut has_ended = false;
    while !has_ended {
        let mut part = Vec::new();
        let mut bytes = 0;
        while part.len() < max_keys && bytes < max_bytes {
            let Some(page) = pages.next(source).await? else {
                has_ended = true;
                break;
            };
            for entry in page.to_vec() {
                let key = Bytes::from(row::absolute(&to, &row::relative(&entry.key, &from)));
                bytes += key.len() + entry.value.len();
                part.push((key, Some(entry.value)));
            }
            interrupt.give_way().await?;
        }
        if !is_checked {
            bulk::write_sorted(txn, part).await.or_sql()?;
            continue;
        }
        if store::identifies_rows(table, index) {
            mark_reused_keys(&part, txn).await?;
        }
        let entries = part.into_iter().map(|(key, value)| (key, value.unwrap_or_default()));
        bulk::insert_sorted(txn, entries.collect()).await.or_sql()?;
        if let Some(taken) = bulk::confirm_inserts(txn).await.or_sql()?.first() {
            let key = Bytes::from(row::absolute(&from, &row::relative(&taken.key, &to)));
            return row_of_entry(table, index, (&key, &taken.value), source).await.map(Some);
        }
    }
    Ok(None)
}
