//! Finds the rows of a distributed table by their declared primary key.
//!
//! The locator's entry names a row's tenant, but often lies on another node. A session usually stays with
//! one tenant for several statements, so a lookup first tries the row's key under the [`crate::route::LastTenant`].
//!
//! - LOCATE-1. A row under that key proves the entry's value, and whoever changes the entry also writes
//!   that key. Reading or locking the row therefore protects the lookup as reading the entry would.
//! - LOCATE-2. A guess is made only on this node, so a wrong one costs no round trip.

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::db::Access;
use txn::rows::Rows;

use super::{ReadMode, points};
use crate::context::Run;
use crate::{changed, store};

/// A lookup of more keys is seldom about one tenant.
const MAX_GUESSES: usize = 256;

/// Reads keys of a table's locator, and returns the entries that exist, in the order of `keys`. The caller
/// then reads their rows `how` it has said, unless that is a plain read.
pub(crate) async fn entries(
    table: &TableDescriptor,
    keys: Vec<Bytes>,
    how: ReadMode,
    run: &mut Run<'_>,
) -> SqlResult<Rows> {
    let tenant = run.ctx.tenant;
    let mut values = vec![None; keys.len()];
    match how {
        _ if keys.len() > MAX_GUESSES => {}
        ReadMode::Plain => {
            for (key, value) in keys.iter().zip(&mut values) {
                *value = tenant.guess(table, key, run.txn)?.map(|(value, _)| value);
            }
        }
        // A plain read would fail the transaction if it then waited for the row's lock.
        ReadMode::Looking(lock) | ReadMode::Locked(lock) => {
            let (guessed, rows): (Vec<_>, Vec<_>) =
                keys.iter().map_while(|key| tenant.locate(table, key)).unzip();
            let is_near =
                |key: &Bytes| !run.txn.gateway().may_be_remote(&(key.clone()..row::after(key)));
            if rows.first().is_some_and(is_near) {
                let found = run.txn.read_many(&rows, Access::Look(store::txn_lock(lock))).await;
                for ((value, guessed), row) in values.iter_mut().zip(guessed).zip(found.or_sql()?) {
                    *value = row.map(|_| guessed);
                }
            }
        }
    }
    let unknown = keys.iter().zip(&values).filter(|(_, value)| value.is_none());
    let unknown: Vec<Bytes> = unknown.map(|(key, _)| key.clone()).collect();
    if let Some(index) = table.locator().filter(|_| !unknown.is_empty()) {
        let read = points(unknown, how.of_entries(table, index), run).await?;
        // The entries have the order of their keys.
        let mut read = read.to_vec().into_iter().peekable();
        for (key, value) in keys.iter().zip(&mut values).filter(|(_, value)| value.is_none()) {
            *value = read.next_if(|entry| entry.key == *key).map(|entry| entry.value);
        }
    }
    Ok(changed::found(keys, values))
}
