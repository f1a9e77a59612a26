//! LOCK TABLE. Ordinary statements hold schema leases instead of table locks, so a lock has two
//! parts.
//!
//! | Mode | Against other locks | Against statements |
//! |---|---|---|
//! | ACCESS SHARE | | uses the table, like a query |
//! | ROW SHARE, ROW EXCLUSIVE | shared advisory lock | the same |
//! | SHARE UPDATE EXCLUSIVE | that lock, plus a second, exclusive one | the same |
//! | SHARE | the first lock | a share of the schema lock, against writers |
//! | SHARE ROW EXCLUSIVE | the first lock, exclusively | the schema lock, against writers |
//! | EXCLUSIVE | the same | the schema lock, against row locks too |
//! | ACCESS EXCLUSIVE | the same | the schema lock, against readers too |
//!
//! - TABLE-LOCKS-1. No mode is weaker than in PostgreSQL. EXCLUSIVE must stop SELECT FOR UPDATE and
//!   foreign key checks (`sql_catalog_store::store::row_locks`).
//! - TABLE-LOCKS-2. A transaction waiting for a table's advisory lock holds no lease on it that
//!   could block the owner. Mutual lock waits thus appear in the lock table's deadlock detector.
//! - TABLE-LOCKS-3. Privileges are checked before any other transaction is blocked. Behind a view,
//!   those of its owner apply.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::{Descriptor, ObjectKind, TableDescriptor, TableId};
use sql_catalog::function::{AdvisoryKey, AdvisoryRequest};
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_exec::AdvisoryLocks;
use sql_parse::{LockTable, Name, TableLockMode};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use crate::context::roles::authority::denied_for;
use crate::context::transaction::OpenTxn;
use crate::context::{StatementContext, undefined};

/// How long NOWAIT waits for a schema lock, so that idle nodes can release their leases.
const NOWAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the privileges of which any one permits this lock mode.
fn privileges_for(mode: TableLockMode) -> Privileges {
    let changes = Privileges::UPDATE
        .and(Privileges::DELETE)
        .and(Privileges::TRUNCATE)
        .and(Privileges::MAINTAIN);
    match mode {
        TableLockMode::AccessShare => Privileges::SELECT.and(Privileges::MAINTAIN),
        TableLockMode::RowExclusive => changes.and(Privileges::INSERT),
        _ => changes,
    }
}

fn check_may_lock(role: &Authority, table: &TableDescriptor, mode: TableLockMode) -> SqlResult<()> {
    let has = role.privileges(&table.rights.own, Securable::Table);
    if has.among(privileges_for(mode)).is_empty() { Err(denied_for(table)) } else { Ok(()) }
}

fn not_available(table: &TableDescriptor) -> SqlError {
    let text = format!("could not obtain lock on relation \"{}\"", table.name);
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, text)
}

impl StatementContext<'_> {
    /// LOCK TABLE.
    #[txn::boxed]
    pub async fn lock_tables(&mut self, lock: &LockTable) -> SqlResult<()> {
        if self.open.past().is_some() {
            // A historical snapshot needs no lock.
            for (name, _) in &lock.tables {
                self.find_table(name).await?.ok_or_else(|| undefined(name))?;
            }
            return Ok(());
        }
        self.current_role = self.current_role().await?;
        if self.current_role.bound.is_some() {
            for (name, _) in &lock.tables {
                Box::pin(self.check_lockable(name, lock.mode)).await?;
            }
        }
        let mut seen = BTreeSet::new();
        for (name, only) in &lock.tables {
            let Some(named) = self.find_lockable(name, lock.mode).await? else { continue };
            // Each table comes with the role that needs a privilege on it. A superuser needs none,
            // and nobody needs one on the children of a table.
            let mut left = vec![(named, self.current_role.bound.clone())];
            while let Some((id, role)) = left.pop() {
                let Some(table) = self.read_lockable(id, role, lock.mode).await? else { continue };
                if seen.insert(id) {
                    self.lock_table(&table, lock).await.map_err(|error| match error.state {
                        SqlState::LOCK_NOT_AVAILABLE if lock.nowait => not_available(&table),
                        _ => error,
                    })?;
                }
                // Use the descriptor read under the lock.
                let table =
                    self.open.catalog.known_by_id(id).and_then(Descriptor::relation).cloned();
                let table = table.ok_or_else(|| undefined(name))?;
                let reader = self.reader_behind(&table).await?;
                let children = table
                    .family
                    .children
                    .iter()
                    .map(|child| (child.table, None))
                    .filter(|_| !only || id != named);
                let behind = table
                    .view()
                    .into_iter()
                    .flat_map(|view| &view.names)
                    .map(|name| (name.table, reader.clone()));
                left.extend(children.chain(behind).rev().filter(|(id, _)| !seen.contains(id)));
            }
        }
        Ok(())
    }

    /// Checks the privileges on a relation and on those behind it, before any is locked
    /// (TABLE-LOCKS-3).
    async fn check_lockable(&mut self, name: &Name, mode: TableLockMode) -> SqlResult<()> {
        let Some(named) = self.find_lockable(name, mode).await? else { return Ok(()) };
        let mut left = vec![(named, self.current_role.bound.clone())];
        let mut seen = BTreeSet::new();
        while let Some((id, role)) = left.pop() {
            let Some(table) = self.read_lockable(id, role, mode).await? else { continue };
            if let Some(view) = table.view().filter(|_| seen.insert(id)) {
                let reader = self.reader_behind(&table).await?;
                left.extend(view.names.iter().map(|name| (name.table, reader.clone())));
            }
        }
        Ok(())
    }

    /// Returns the current descriptor of a table or view, after checking the privilege of `role`.
    async fn read_lockable(
        &mut self,
        id: TableId,
        role: Option<Arc<Authority>>,
        mode: TableLockMode,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let OpenTxn { txn, catalog, .. } = &mut *self.open;
        let Some(Descriptor::Relation(table)) = catalog.read_current(txn, id).await? else {
            return Ok(None);
        };
        if !matches!(table.object_kind(), ObjectKind::Table | ObjectKind::View) {
            return Ok(None);
        }
        if let Some(role) = role {
            check_may_lock(&role, &table, mode)?;
        }
        Ok(Some(table))
    }

    /// Resolves a table or view. Returns `None` for a system table, which is never written.
    async fn find_lockable(
        &mut self,
        name: &Name,
        mode: TableLockMode,
    ) -> SqlResult<Option<TableId>> {
        name.within(self.session.database)?;
        for schema in self.schemas_for(name).await? {
            if system::is_virtual_schema(&schema) {
                match self.session.settings.present().version.table(&schema, &name.name) {
                    Some(_) if mode == TableLockMode::AccessShare => return Ok(None),
                    Some(_) => return Err(SqlError::unsupported("a lock on a system table")),
                    None => continue,
                }
            }
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            let Some(object) = catalog.resolve_current(txn, &schema, &name.name).await? else {
                continue;
            };
            let kinds = match object.kind {
                ObjectKind::Table | ObjectKind::View => return Ok(Some(object.table)),
                ObjectKind::Index => "indexes",
                ObjectKind::Sequence => "sequences",
                ObjectKind::MaterializedView => "materialized views",
                _ => continue,
            };
            let error = SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("cannot lock relation \"{}\"", name.name),
            );
            return Err(error.detail(format!("This operation is not supported for {kinds}.")));
        }
        Err(undefined(name))
    }

    /// Returns the role whose privileges apply to the tables behind a view, unless it is a
    /// superuser.
    async fn reader_behind(
        &mut self,
        table: &TableDescriptor,
    ) -> SqlResult<Option<Arc<Authority>>> {
        match table.view() {
            None => Ok(None),
            Some(view) if view.is_invokers() => Ok(self.current_role.bound.clone()),
            Some(_) => self.bounds_of(table.rights.own.owner).await,
        }
    }

    async fn lock_table(&mut self, table: &TableDescriptor, lock: &LockTable) -> SqlResult<()> {
        let id = table.id;
        let open = &mut *self.open;
        let is_strong = lock.mode >= TableLockMode::Share;
        let has_something = open.catalog.known().next().is_some() || open.txn.reads().has_read;
        let timeout = self.session.settings.present().lock_timeout;
        let locks = open.advisory(&self.session, timeout);
        let wanted = [
            (lock.mode > TableLockMode::AccessShare)
                .then_some((AdvisoryKey::Table(id.0), lock.mode <= TableLockMode::Share)),
            (lock.mode == TableLockMode::ShareUpdateExclusive)
                .then_some((AdvisoryKey::TableUpkeep(id.0), false)),
        ];
        for (key, shared) in wanted.into_iter().flatten() {
            let request = |wait| AdvisoryRequest::Lock { key, shared, of_transaction: true, wait };
            if locks.ask(&mut open.txn, request(false)).await? == Datum::Bool(true) {
                continue;
            }
            if lock.nowait {
                return Err(not_available(table));
            }
            // The advisory lock's owner may still be draining, and so wait for this transaction. A
            // request for a lease can pass it, and a writer's lease excludes the strong modes too.
            if shared && !is_strong && has_something && lock.mode >= TableLockMode::RowExclusive {
                open.catalog.table_for_writes(&mut open.txn, id).await?;
                if open.catalog.blocks_exclusion(id) {
                    locks.ask(&mut open.txn, request(false)).await?;
                    continue;
                }
            }
            open.catalog.do_without_lease(&mut open.txn, id);
            locks.ask(&mut open.txn, request(true)).await?;
        }
        open.catalog.set_lock_timeout(if lock.nowait { Some(NOWAIT_TIMEOUT) } else { timeout });
        if lock.mode == TableLockMode::Share {
            open.catalog.share_lock(&mut open.txn, self.schema_locks, id).await?;
            open.has_locked_table = true;
        } else if is_strong {
            let level = match lock.mode {
                TableLockMode::ShareRowExclusive => Level::Writes,
                TableLockMode::Exclusive => Level::RowLocks,
                _ => Level::Structure,
            };
            open.catalog.keep_others_from(&mut open.txn, self.schema_locks, id, level).await?;
            open.has_locked_table = true;
        } else if lock.mode >= TableLockMode::RowExclusive {
            open.catalog.end_sharing(&mut open.txn, id).await?;
            open.catalog.table_for_writes(&mut open.txn, id).await?;
        } else {
            open.catalog.table_by_id(&mut open.txn, id).await?;
        }
        Ok(())
    }
}
