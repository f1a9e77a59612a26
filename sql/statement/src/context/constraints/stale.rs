//! Spares a deferred check at READ COMMITTED the wait for a parent that no row references any more.
//!
//! Finding the referencing rows can take a scan, so the check first tries its locks without waiting.

use sql_catalog::descriptor::Deferral;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::{Key, Link, encoded};
use crate::context::StatementContext;

/// A check of more keys locks them in batches, and waits for all.
const MAX_KEYS: usize = 8;

impl StatementContext<'_> {
    /// True if the transaction may have removed some of the references that it has recorded.
    pub(super) fn may_be_stale(&self, link: &Link, keys: usize) -> bool {
        link.key.deferral != Deferral::Never
            && keys <= MAX_KEYS
            && self.open.is_read_committed()
            && self.open.catalog.statistics.changes().any(|(table, changes)| {
                // Only inserts add to both counts.
                table == link.referring.table.id
                    && u64::try_from(changes.growth) != Ok(changes.modified)
            })
    }

    /// Locks parents up to the first that is missing or locked. Returns those of the other keys
    /// that are still referenced. `query` locks the parent of one key.
    pub(super) async fn without_stale<'k>(
        &mut self,
        link: &Link,
        (query, types): (&str, &[SqlType]),
        keys: Vec<&'k Key>,
    ) -> SqlResult<Vec<&'k Key>> {
        // A batch takes its locks in key order too.
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_cached_key(|at| encoded(keys[*at], types).ok());
        let (at_once, mut locked) = (format!("{query} skip locked"), Vec::new());
        for at in order {
            if self.look(&at_once, types, keys[at]).await?.is_empty() {
                break;
            }
            locked.push(at);
        }
        let mut rest = Vec::new();
        for (at, key) in keys.into_iter().enumerate() {
            if !locked.contains(&at) && self.still_refers(link, types, key, true).await? {
                rest.push(key);
            }
        }
        Ok(rest)
    }
}
