//! Locks the rows that foreign keys reference, if their primary keys follow from the references.

use std::sync::Arc;

use smallvec::SmallVec;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog_store::level::Level;
use sql_catalog_store::store::TableUse;
use sql_exec::access::{Access, AccessKey};
use sql_exec::store::parent_key;
use sql_plan::{Effects, Node, Plan};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Mutant;
use txn::db::{LockStrength, RowLock, TxnError, Unlocked, WaitPolicy};

use super::constraint_keys::Key;
use crate::context::StatementContext;
use crate::engine::SqlEngine;

/// More keys share the cost of a query, which also charges their rows to the statement's memory.
const MAX_KEYS: usize = 32;
pub(super) const KEY_SHARE: RowLock =
    RowLock { strength: LockStrength::KeyShare, ..RowLock::UPDATE };

/// Returns true after protecting the rows that all `references` name (CONSTRAINTS-2). Otherwise a
/// query must decide, as it does for a locked row unless the check `waits`.
pub(in crate::context) async fn lock(
    cx: &mut StatementContext<'_>,
    (table, key, parent): (&TableDescriptor, &ForeignKeyDescriptor, &TableDescriptor),
    references: &[&Key],
    waits: bool,
) -> SqlResult<bool> {
    let engine = cx.session.engine;
    let open = &mut *cx.open;
    if !(1..=MAX_KEYS).contains(&references.len())
        || !is_locked_by_key(engine, parent)
        || !open.catalog.staged.loads.is_empty()
    {
        return Ok(false);
    }
    let encoder = cx.session.resources.encoder();
    // The children have just been written, and usually lie with their parents.
    let tenant = parent.locator().map(|_| cx.session.resources.tenant.get()).unwrap_or_default();
    let key_of = |values: &&Key| parent_key(encoder, table, key, (parent, &tenant), values.iter());
    let keys = references.iter().map(key_of);
    let Some(mut keys) = keys.collect::<Option<SmallVec<[_; 2]>>>() else { return Ok(false) };
    keys.sort_unstable();
    keys.dedup();
    let locked = TableUse { id: parent.id, version: parent.version, level: Level::RowLocks };
    if open.catalog.may_bar_row_locks(parent.id)
        && !open.catalog.acquire_shared(&mut open.txn, &[locked])
    {
        open.catalog.prepare_row_locks(&mut open.txn, parent.id).await?;
    }
    let tables = [(parent.id, parent.version)];
    // The table may have changed during a wait for that lease.
    if open.catalog.known_by_id(parent.id).is_none_or(|it| it.version != parent.version)
        || open.catalog.may_bar_row_locks(parent.id)
        || open.catalog.note_access(&tables)
    {
        return Ok(false);
    }
    open.note_locality(engine, &tables);
    open.show_unwritten_in(&tables, false)?;
    let may_repeat = open.alone && open.restarts == 0;
    let lock = if waits { KEY_SHARE } else { RowLock { policy: WaitPolicy::Error, ..KEY_SHARE } };
    let found = match &keys[..] {
        [only]
            if may_repeat
                && open.txn.get_unlocked(only, Unlocked::Kept).or_sql()?.flatten().is_some() =>
        {
            Ok(true)
        }
        [only] => {
            open.txn.read(only.clone(), txn::db::Access::Lock(lock)).await.map(|row| row.is_some())
        }
        all => open
            .txn
            .read_many(all, txn::db::Access::Lock(lock))
            .await
            .map(|it| it.iter().all(Option::is_some)),
    };
    let are_found = !matches!(found, Err(TxnError::Locked)) && found.or_sql()?;
    if are_found {
        let index = AccessKey { table: parent.id, index: key.target_index };
        let access = Access { scans: 1, rows_read: keys.len() as u64, ..Access::default() };
        engine.monitor.count_access(cx.session.connection_id, engine.database, index, access);
    }
    Ok(are_found)
}

fn is_locked_by_key(engine: &SqlEngine, parent: &TableDescriptor) -> bool {
    !parent.is_partitioned()
        && !parent.is_reference()
        && !engine.env.mutation(Mutant::ReferredKeyUnlocked)
}

/// Predicts the tables in which an INSERT's checks will lock rows. Returns those whose descriptors
/// the node has at hand, by the foreign key's OID.
pub(in crate::context) fn of(
    engine: &SqlEngine,
    is_deferred: impl Fn(&ForeignKeyDescriptor) -> bool,
    plan: &Plan,
) -> Vec<(u32, Arc<TableDescriptor>)> {
    let mut parents = Vec::new();
    let roots = || plan.ctes.iter().chain([&plan.root]);
    // If the statement went on to lock a parent more strongly, two such statements would deadlock.
    if !plan.ctes.is_empty() && roots().any(may_lock_rows) {
        return parents;
    }
    let inserted = roots().filter_map(|root| match root {
        Node::Insert(insert) => Some(&insert.table),
        _ => None,
    });
    for key in inserted.flat_map(|table| &table.foreign_keys) {
        if !is_deferred(key)
            && let Some(parent) = engine.leases.peek(engine.database.place(key.target))
            && let Some(parent) = parent.into_relation()
            && is_locked_by_key(engine, &parent)
        {
            parents.push((key.oid, parent));
        }
    }
    parents
}

fn may_lock_rows(root: &Node) -> bool {
    let locks = |node: &Node| match node {
        Node::Scan(scan) => scan.is_locking(),
        Node::Insert(insert) => insert.on_conflict.as_ref().is_some_and(|it| it.update.is_some()),
        other => other.is_modification(),
    };
    root.effects() > Effects::Sequence || root.contains(&locks)
}
