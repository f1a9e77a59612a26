//! Locks and reads keys before they are written.
//!
//! - L1. An update locks its row FOR NO KEY UPDATE, which admits foreign key checks. If the row then
//!   loses the value of a key, it is locked FOR UPDATE before its batch ends.
//! - L2. The holder of FOR KEY SHARE may go on to update the row, so a wait under the weaker lock
//!   could deadlock. A statement that can restart releases its locks before that wait.

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_plan::node::MergeAction;
use sql_plan::{Expr, Node};
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::Mutant;
use txn::db::{LockStrength, RowLock, TentativeLocks, TxnError, WaitPolicy};
use txn::mvcc::Order;

use crate::context::Run;
use crate::store;

/// The lock of a write that removes no key.
pub(super) const WRITE: RowLock =
    RowLock { strength: LockStrength::NoKeyUpdate, ..RowLock::UPDATE };
/// After this many attempts, a statement keeps its locks despite L2, so that it makes progress.
const MAX_YIELDING_ATTEMPTS: u32 = 3;
/// Keys per prefetch. Bounded because values are charged to the pool only after they arrive.
pub(super) const PREFETCHED_KEYS: usize = 1_000;
/// Minimum number of keys for which one span read replaces per-key locking reads.
const ABSENT_KEYS: usize = 32;

/// True if `count` sorted keys from `first` to `last` end in consecutive integers.
fn is_dense(count: usize, first: &[u8], last: &[u8]) -> bool {
    row::steps(first, last) == Some(count as u64 - 1)
}

/// True if a write may need the stronger lock of L1, unless only a trigger changes the key.
pub(crate) fn assigns_keys(node: &Node) -> bool {
    let assigns = |table: &TableDescriptor, set: &[(usize, Expr)]| {
        let is_set = |at| set.iter().any(|it| it.0 == at) || table.columns[at].generated.is_some();
        table.has_family() || store::key_columns(table).any(is_set)
    };
    match node {
        Node::Update(update) => assigns(&update.table, &update.assignments),
        Node::Insert(insert) => (insert.on_conflict.as_ref().and_then(|it| it.update.as_ref()))
            .is_some_and(|set| assigns(&insert.table, set)),
        Node::Merge(_) => !locks_for_removal(node),
        _ => false,
    }
}

/// True if a write has no update, so that its input locks rows FOR UPDATE.
pub(super) fn locks_for_removal(node: &Node) -> bool {
    match node {
        Node::Merge(it) => !it.clauses.iter().any(|it| matches!(it.action, MergeAction::Update(_))),
        node => matches!(node, Node::Delete(_)),
    }
}

impl Run<'_> {
    /// Enforces L1 and L2 for the rows that have lost a key since the last call.
    pub(super) async fn lock_rekeyed(&mut self) -> SqlResult<()> {
        if self.shared.rekeyed.is_empty() {
            return Ok(());
        }
        let keys = std::mem::take(&mut self.shared.rekeyed);
        let start =
            self.shared.start.filter(|_| self.txn.failed_attempts() < MAX_YIELDING_ATTEMPTS);
        let Some(start) = start else {
            return self.txn.get_many_for_update(&keys).await.or_sql().map(drop);
        };
        let at_once = RowLock { policy: WaitPolicy::Error, ..RowLock::UPDATE };
        match self.txn.get_many_locked(&keys, at_once).await {
            Err(TxnError::Locked) => {}
            done => return done.or_sql().map(drop),
        }
        self.shared.pending.abandon(self.txn);
        self.txn.rollback_to(start).or_sql()?;
        self.txn.released().await;
        self.txn.get_many_for_update(&keys).await.or_sql()?;
        Err(store::restart_error())
    }

    /// Records which of the rows about to be updated or deleted were written by an earlier flush.
    pub(super) async fn find_written(&mut self, keys: &[Bytes]) -> SqlResult<()> {
        if self.shared.pending.has_written_through() && !keys.is_empty() {
            let written = self.txn.written_since_pin(keys).await.or_sql()?;
            self.shared.pending.know_written(written);
        }
        Ok(())
    }

    /// Locks and reads keys, including the statement's flushed writes.
    pub(super) async fn lock_newest(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
        tentative: Option<&mut TentativeLocks>,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        if self.txn.mutation(Mutant::UniqueKeyUnlocked) {
            return self.txn.get_many(keys).await;
        }
        let has_flushed = self.shared.pending.has_written_through();
        if let ([key], None, false) = (keys, &tentative, has_flushed) {
            return self.txn.get_locked(key.clone(), lock).await.map(|value| vec![value]);
        }
        let (values, written) = self.txn.lock_newest(keys, lock, tentative).await?;
        if has_flushed {
            self.shared.pending.know_written(written);
        }
        Ok(values)
    }

    /// Locks a key that is about to be written and returns its current value.
    pub(super) async fn locked(&mut self, key: &Bytes) -> SqlResult<Option<Bytes>> {
        let value = match self.shared.pending.known(key) {
            Some(value) => value.clone(),
            None => self
                .lock_newest(std::slice::from_ref(key), WRITE, None)
                .await
                .or_sql()?
                .pop()
                .flatten(),
        };
        if value.is_some() {
            self.shared.found_key = (!self.shared.pending.contains(key)).then(|| key.clone());
        }
        Ok(value)
    }

    /// True if one span read proves that none of the keys exists. Applies to dense, sorted keys, as
    /// in a bulk load, and takes no locks. If another transaction writes one of them, this one gets
    /// a serialization failure and takes the locks on retry.
    pub(super) async fn are_absent(&mut self, keys: &[Bytes]) -> SqlResult<bool> {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok(false) };
        if !self.ctx.may_repeat
            || keys.len() < ABSENT_KEYS
            || self.shared.pending.has_written_through()
            || !keys.is_sorted_by(|a, b| a < b)
            || !is_dense(keys.len(), first, last)
        {
            return Ok(false);
        }
        let span = (first.clone(), row::after(last));
        let before = self.txn.rely(true);
        let found = self.txn.scan_rows(span, Order::Ascending, 1, None).await;
        self.txn.rely(before);
        Ok(found.or_sql()?.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use sql_values::types::{Datum, SqlType};

    use super::is_dense;
    use sql_rows::row;

    #[test]
    fn keys_are_dense_if_no_other_could_be_between_them() {
        let key = |head: &str, tail: i64| {
            let mut key = head.as_bytes().to_vec();
            row::encode_key_datum(&mut key, SqlType::Int8, &Datum::Int8(tail), false).unwrap();
            key
        };
        assert!(is_dense(3, &key("t", 254), &key("t", 256)));
        assert!(is_dense(1_001, &key("t", 1_000), &key("t", 2_000)));
        assert!(!is_dense(3, &key("t", 254), &key("t", 257)));
        assert!(!is_dense(3, &key("t", 254), &key("u", 256)));
        assert!(!is_dense(3, &key("t", 254), &key("tt", 256)));
        assert!(!is_dense(3, &key("t", 191), &key("t", 193)), "of other lengths");
    }
}
