//! Locks and reads keys before they are written.
//!
//! - LOCK-1. An update locks its row FOR NO KEY UPDATE, which admits foreign key checks. If the row
//!   then loses the value of a key, it is locked FOR UPDATE before its batch ends.
//! - LOCK-2. The holder of FOR KEY SHARE may go on to update the row, so a wait under the weaker
//!   lock could deadlock. A statement that can restart releases its locks before that wait.
//! - LOCK-3. Any other statement that assigns to a key locks FOR UPDATE from the start, unless its
//!   join or an unlocked read of its first rows shows that its keys will stay.

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::node::MergeAction;
use sql_plan::{Expr, IndexSpan, Leaves, Node, OnConflict, node};
use sql_rows::{OrSql, Row, row};
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::Mutant;
use txn::db::{
    Access, LockStrength, RowLock, TentativeLocks, TxnError, Validate, WaitPolicy, written,
};
use txn::mvcc::Order;

use crate::context::Run;
use crate::spans::{self, Keys};
use crate::{lineage, store};

/// The lock of a write that removes no key.
pub(super) const WRITE: RowLock =
    RowLock { strength: LockStrength::NoKeyUpdate, ..RowLock::UPDATE };
/// After this many attempts, a statement follows LOCK-3 instead of LOCK-2, so that it makes
/// progress.
const MAX_YIELDING_ATTEMPTS: u32 = 3;
/// Keys per prefetch. Bounded because values are charged to the pool only after they arrive.
pub(super) const PREFETCHED_KEYS: usize = 1_000;
/// Minimum number of keys for which one span read replaces per-key locking reads.
const ABSENT_KEYS: usize = 32;
/// The same where locks cost only CPU time, and a taken key is an error.
const LOCAL_ABSENT_KEYS: usize = 8;
/// The most rows that an update reads in advance (LOCK-3).
const PREVIEWED_ROWS: usize = 256;

/// True if `count` sorted keys from `first` to `last` end in consecutive integers.
fn is_dense(count: usize, first: &[u8], last: &[u8]) -> bool {
    row::steps(first, last) == Some(count as u64 - 1)
}

/// Returns the target of a write that may update rows.
fn updated_tables(node: &Node) -> Option<(&TableDescriptor, Option<&Leaves>)> {
    match node {
        Node::Update(node::Update { table, leaves, .. })
        | Node::Merge(node::Merge { table, leaves, .. })
        | Node::Insert(node::Insert { table, leaves, on_conflict: Some(_), .. }) => {
            Some((&**table, leaves.as_deref()))
        }
        _ => None,
    }
}

/// True if a write may need the stronger lock of LOCK-1, unless only a trigger changes the key.
pub(crate) fn assigns_keys(node: &Node) -> bool {
    names_keys(node) || updated_tables(node).is_some_and(|(_, leaves)| leaves.is_some())
}

/// True if a write assigns to a key of its target, or both updates and deletes.
fn names_keys(node: &Node) -> bool {
    let Some((table, _)) = updated_tables(node) else { return false };
    let is_own_value = |at: usize, value: &Expr| match (value, node) {
        (
            Expr::Slot(slot, _),
            Node::Update(node::Update { input, .. }) | Node::Merge(node::Merge { input, .. }),
        ) => lineage::are_equated(input, at, *slot),
        _ => matches!(value, Expr::Slot(slot, _) if *slot == at),
    };
    let assigns = |set: &[(usize, Expr)]| {
        let is_set = |at: usize| {
            set.iter().any(|it| it.0 == at && !is_own_value(at, &it.1))
                || table.columns[at].generated.is_some()
        };
        store::key_columns(table).any(is_set)
    };
    match node {
        Node::Update(update) => assigns(&update.assignments),
        Node::Insert(node::Insert { on_conflict: Some(clause), .. }) => {
            clause.update.as_deref().is_some_and(assigns)
        }
        Node::Merge(merge) => merge.clauses.iter().any(|clause| match &clause.action {
            MergeAction::Update(set) => assigns(set),
            MergeAction::Delete => !locks_for_removal(node),
            MergeAction::Insert(_) | MergeAction::Nothing => false,
        }),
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

/// Returns the assignments to keys, if they can be evaluated in advance.
fn key_assignments<'s>(
    table: &TableDescriptor,
    set: &'s [(usize, Expr)],
) -> Option<Vec<&'s (usize, Expr)>> {
    let keys: Vec<usize> = store::key_columns(table).collect();
    let set: Vec<&(usize, Expr)> = set.iter().filter(|it| keys.contains(&it.0)).collect();
    let is_predictable = set.iter().all(|it| it.1.is_pure())
        && keys.iter().all(|at| table.columns[*at].generated.is_none());
    is_predictable.then_some(set)
}

fn are_pure(spans: &[IndexSpan]) -> bool {
    spans.iter().all(|span| span.exprs().into_iter().all(Expr::is_pure))
}

impl Run<'_> {
    /// Returns the savepoint to which the statement may release its locks (LOCK-2).
    fn restart_point(&self) -> Option<txn::db::Savepoint> {
        self.shared.start.filter(|_| {
            !self.shared.has_output && self.txn.attempt().failures < MAX_YIELDING_ATTEMPTS
        })
    }

    /// True if LOCK-3 applies to a write.
    pub(super) fn must_choose_lock(&self, node: &Node) -> bool {
        self.shared.may_assign_keys && self.restart_point().is_none() && names_keys(node)
    }

    /// Enforces LOCK-3, before the write reads its input.
    pub(super) async fn choose_lock(&mut self, node: &Node) -> SqlResult<()> {
        if let Node::Update(update) = node
            && self.will_keep_keys(update).await?
        {
            return Ok(());
        }
        if let Some((table, leaves)) = updated_tables(node) {
            let leaves = leaves.into_iter().flat_map(|it| &it.all).map(|leaf| leaf.table.id);
            self.shared.strongly_locked.extend(leaves.chain([table.id]));
        }
        Ok(())
    }

    /// Predicts whether an update assigns its rows' keys the values that they have.
    async fn will_keep_keys(&mut self, update: &node::Update) -> SqlResult<bool> {
        let Some(set) = key_assignments(&update.table, &update.assignments) else {
            return Ok(false);
        };
        let mut inputs = vec![&*update.input];
        let mut rows = 0;
        while rows < PREVIEWED_ROWS
            && let Some(input) = inputs.pop()
        {
            let (below, exprs) = match input {
                Node::Append(append) if append.choice.iter().all(|it| are_pure(&it.spans)) => {
                    let chosen = spans::inputs(append, self).await?;
                    inputs.extend(chosen.into_iter().map(|at| &append.inputs[at]));
                    continue;
                }
                Node::Project(it) if it.exprs.iter().all(Expr::is_pure) => {
                    (&*it.input, Some(&it.exprs[..]))
                }
                other => (other, None),
            };
            let Node::Scan(scan) = below else { return Ok(false) };
            let Some(found) = self.preview(scan, exprs, &set).await? else { return Ok(false) };
            rows += found;
        }
        Ok(rows > 0)
    }

    /// Reads the first rows of a scan, from which `exprs` compute those of the update. Returns their
    /// number, or `None` if a key may change.
    async fn preview(
        &mut self,
        scan: &node::Scan,
        exprs: Option<&[Expr]>,
        set: &[&(usize, Expr)],
    ) -> SqlResult<Option<usize>> {
        let table = &*scan.table;
        let index = table.index(scan.index).filter(|it| are_pure(&scan.spans) && it.is_ordered());
        let Some(index) = index else { return Ok(None) };
        let mut keys = Vec::new();
        let mut is_whole = true;
        for (at, found) in spans::keys(scan, index, self).await?.into_iter().enumerate() {
            match found {
                Keys::Point(key) if at < PREVIEWED_ROWS => keys.push(key),
                // The update itself reads several spans in one request.
                Keys::Span(start, end) if at == 0 => {
                    let page =
                        self.txn.peek_span((start, end), PREVIEWED_ROWS + 1).await.or_sql()?;
                    keys.extend(page.iter().map(|(key, _)| Bytes::copy_from_slice(key)));
                    is_whole = keys.len() <= PREVIEWED_ROWS;
                }
                _ => is_whole = false,
            }
        }
        let filter = scan.filter.as_ref().filter(|it| it.is_pure());
        let mut has_match = false;
        for (_, stored) in self.peek_rows(table, index, &keys).await? {
            let Ok(old) = self.decode(table, Some(&scan.columns), &stored).await else {
                return Ok(None);
            };
            if let Some(filter) = filter
                && matches!(self.holds(filter, &old).await, Ok(false))
            {
                continue;
            }
            let mut computed = Vec::new();
            for expr in exprs.unwrap_or_default() {
                let Ok(value) = self.eval(expr, &old).await else { return Ok(None) };
                computed.push(value);
            }
            if !self.keeps_values(set, if exprs.is_some() { &computed } else { &old }).await {
                return Ok(None);
            }
            has_match = true;
        }
        Ok((is_whole || has_match).then_some(keys.len()))
    }

    /// Enforces LOCK-3 for one batch of an upsert.
    pub(super) async fn choose_upsert_lock(
        &mut self,
        table: &TableDescriptor,
        clause: &OnConflict,
        rows: &[Row],
    ) -> SqlResult<()> {
        let set = clause.update.as_deref().and_then(|set| key_assignments(table, set));
        let index = clause.index.and_then(|id| table.index(id)).filter(|it| it.is_ordered());
        let (Some(set), Some(index)) = (set, index) else { return Ok(()) };
        let mut keys = Vec::new();
        let mut proposed = Vec::new();
        for row in rows {
            if let Ok(Some(key)) = self.ctx.encoder.exclusive_key(table, index, row) {
                keys.push(key);
                proposed.push(row);
            }
        }
        self.shared.strongly_locked.retain(|id| *id != table.id);
        for (at, stored) in self.peek_rows(table, index, &keys).await? {
            let keeps_keys = match self.decode(table, None, &stored).await {
                Ok(old) => self.keeps_values(&set, &[old, proposed[at].clone()].concat()).await,
                Err(_) => false,
            };
            if !keeps_keys {
                self.shared.strongly_locked.push(table.id);
                break;
            }
        }
        Ok(())
    }

    /// Returns the rows behind keys of an index, each with the position of its key.
    async fn peek_rows(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        keys: &[Bytes],
    ) -> SqlResult<Vec<(usize, Bytes)>> {
        let values = self.txn.read_many(keys, Access::Look(WRITE)).await.or_sql()?;
        let found: Vec<(usize, Bytes)> =
            values.into_iter().enumerate().filter_map(|(at, it)| Some((at, it?))).collect();
        if table.holds_rows(index) {
            return Ok(found);
        }
        let mut owners = Vec::new();
        for (at, value) in &found {
            owners.push(row::primary_key_of_entry(table, index, &keys[*at], value)?);
        }
        let rows = self.txn.read_many(&owners, Access::Look(WRITE)).await.or_sql()?;
        Ok(found.iter().zip(rows).filter_map(|((at, _), row)| Some((*at, row?))).collect())
    }

    /// True if the assignments leave the row at the start of `over` as it is.
    async fn keeps_values(&mut self, set: &[&(usize, Expr)], over: &[Datum]) -> bool {
        for (at, value) in set {
            // The write may skip the row, so only the write itself may report an error.
            if !self.eval(value, over).await.is_ok_and(|new| over.get(*at) == Some(&new)) {
                return false;
            }
        }
        true
    }

    /// Enforces LOCK-1 and LOCK-2 for the rows that have lost a key since the last call.
    pub(super) async fn lock_rekeyed(&mut self) -> SqlResult<()> {
        if self.shared.rekeyed.is_empty() {
            return Ok(());
        }
        let keys = std::mem::take(&mut self.shared.rekeyed);
        let Some(start) = self.restart_point() else {
            return self.txn.read_many(&keys, Access::FOR_UPDATE).await.or_sql().map(drop);
        };
        let at_once = RowLock { policy: WaitPolicy::Error, ..RowLock::UPDATE };
        match self.txn.read_many(&keys, Access::Lock(at_once)).await {
            Err(TxnError::Locked) => {}
            done => return done.or_sql().map(drop),
        }
        self.shared.pending.abandon(self.txn);
        self.txn.rollback_to(start).or_sql()?;
        self.txn.released().await;
        self.txn.read_many(&keys, Access::FOR_UPDATE).await.or_sql()?;
        Err(store::restart_error())
    }

    /// Records which of the rows about to be updated or deleted were written by an earlier flush.
    pub(super) async fn find_written(&mut self, keys: &[Bytes]) -> SqlResult<()> {
        if self.shared.pending.has_written_through() && !keys.is_empty() {
            let written = written::written_since_pin(self.txn, keys).await.or_sql()?;
            self.shared.pending.know_written(written);
        }
        Ok(())
    }

    /// Locks and reads keys, including the statement's flushed writes.
    pub(super) async fn lock_newest(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
        mut tentative: Option<&mut TentativeLocks>,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        if self.txn.gateway().mutation(Mutant::UniqueKeyUnlocked) {
            return self.txn.read_many(keys, Access::Plain).await;
        }
        // These may be the rows of an upsert (LOCK-3).
        let is_raised = lock.strength == WRITE.strength && !self.shared.strongly_locked.is_empty();
        let lock =
            if is_raised { RowLock { strength: LockStrength::Update, ..lock } } else { lock };
        // The rest of the statement must not see a writer that it has waited for (`changed::locking`).
        if self.shared.has_ctes && self.txn.reads().has_snapshot && lock.policy == WaitPolicy::Block
        {
            let at_once = RowLock { policy: WaitPolicy::Error, ..lock };
            match self.request_locks(keys, at_once, tentative.as_deref_mut()).await {
                Err(TxnError::Locked) => drop(self.txn.read_many(keys, Access::Look(lock)).await?),
                values => return values,
            }
        }
        self.request_locks(keys, lock, tentative).await
    }

    async fn request_locks(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
        tentative: Option<&mut TentativeLocks>,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        let has_flushed = self.shared.pending.has_written_through();
        if let ([key], None, false) = (keys, &tentative, has_flushed) {
            return self.txn.read(key.clone(), Access::Lock(lock)).await.map(|value| vec![value]);
        }
        let (values, written) = self.txn.lock_newest(keys, lock, tentative).await?;
        if has_flushed {
            self.shared.pending.know_written(written);
        }
        Ok(values)
    }

    /// Locks a key that is about to be written and returns its current value.
    pub(super) async fn locked(&mut self, key: &Bytes) -> SqlResult<Option<Bytes>> {
        self.locked_as(key, WRITE).await
    }

    /// Like [`Run::locked`], with the given lock.
    pub(super) async fn locked_as(
        &mut self,
        key: &Bytes,
        lock: RowLock,
    ) -> SqlResult<Option<Bytes>> {
        let value = match self.shared.pending.known(key) {
            Some(value) => value.clone(),
            None => self
                .lock_newest(std::slice::from_ref(key), lock, None)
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
    pub(super) async fn are_absent(&mut self, keys: &[Bytes], must_be: bool) -> SqlResult<bool> {
        let [first, .., last] = keys else { return Ok(false) };
        let is_enough = keys.len() >= self.txn.gateway().config().page_rows(ABSENT_KEYS)
            || must_be && keys.len() >= LOCAL_ABSENT_KEYS && self.txn.gateway().is_only_node();
        if !self.ctx.may_repeat
            || !is_enough
            || self.shared.pending.has_written_through()
            || !keys.is_sorted_by(|a, b| a < b)
            || !is_dense(keys.len(), first, last)
        {
            return Ok(false);
        }
        let span = (first.clone(), row::after(last));
        let found = self
            .txn
            .with(Validate::AtCommit)
            .read_span(span, Order::Ascending, 1, Access::Plain)
            .await;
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
