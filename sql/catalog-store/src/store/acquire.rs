//! How a transaction obtains the descriptor of a table that it reads or writes.
//!
//! - ACQUIRE-1. A transaction holds a `Structure` lease on each table that it uses, and a `Writes`
//!   lease on each table that it writes. Without a lease, it reads the descriptor.
//! - ACQUIRE-2. A lease that starts after the snapshot is used only if the table had the same
//!   structure at the snapshot, or did not exist and has no rows there. Writes that obey newer
//!   rules than the snapshot's commit after the lease's start.
//! - ACQUIRE-3. Each statement checks the privileges committed when it first uses the table. They
//!   come from the node's cache or, during a change, from a read outside the transaction.
//! - ACQUIRE-4. A new index does not wait for readers. A transaction uses a version with a further
//!   index only if its snapshot has that index, which is empty before. A writer must maintain the
//!   index, so it advances or fails. The same holds for a further child and for a changed domain.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{
    Access, Condition, Isolation, LockTimeout, Txn, TxnError, TxnHandle, TxnOptions, WaitLink,
};
use txn::version::NodeVersion;

use super::{Freshness, LockMark, Overlay, TxnCatalog, Used, concurrent_change};
use crate::deadlock::{Holder, SessionWaits, Waiter};
use crate::lease_state::Lease;
use crate::level::{Level, differ_in_domains, generation, keeps_interfaces, reads_alike};
use crate::schema_lock::{self, WaitOptions, WaitOutcome};
use crate::schema_lock_state::held_lock;
use crate::table_lock::TableLocks;
use crate::{codec, nearby, staging};

/// How often a transaction at READ COMMITTED asks for a lease.
const LEASE_ATTEMPTS: u32 = 5;

pub(super) type Found = SqlResult<Option<Descriptor>>;
pub(super) type FoundTable = SqlResult<Option<Arc<TableDescriptor>>>;

/// Decodes the result of reading a descriptor's key.
pub(super) fn decoded(read: Result<Option<bytes::Bytes>, TxnError>, node: &NodeVersion) -> Found {
    read.or_sql()?.map(|bytes| codec::read_table(&bytes, node)).transpose()
}

impl Overlay {
    /// Returns the tables that the statement only reads, and that have another version of one of the
    /// `written` table's domains.
    fn read_with_other_domains(&self, written: TableId) -> impl Iterator<Item = &Used> {
        let written = self.known_by_id(written);
        self.used.values().filter(move |used| {
            let is_read = used.lease.is_some() && used.write_lease.is_none() && !used.is_stale();
            is_read && written.is_some_and(|written| differ_in_domains(written, &used.table))
        })
    }
}

impl TxnCatalog {
    /// Returns the relation with this ID, leased or read.
    #[txn::boxed]
    pub async fn table_by_id(&mut self, txn: &mut TxnHandle, id: TableId) -> FoundTable {
        Ok(self.descriptor_by_id(txn, id).await?.and_then(Descriptor::into_relation))
    }

    /// As [`TxnCatalog::table_by_id`], for a statement that writes.
    #[txn::boxed]
    pub async fn table_for_writes(&mut self, txn: &mut TxnHandle, id: TableId) -> FoundTable {
        Ok(self.descriptor_for_writes(txn, id).await?.and_then(Descriptor::into_relation))
    }

    /// Returns the descriptor with this ID, leased or read.
    #[txn::boxed]
    pub async fn descriptor_by_id(&mut self, txn: &mut TxnHandle, id: TableId) -> Found {
        if id == ROLES && !self.overlay.is_past {
            return self.current_roles(txn).await;
        }
        if self.role_changes.publication_list == Some(id) {
            return Box::pin(self.enter_publications(txn, id)).await;
        }
        if self.role_changes.groups.contains_key(&id) {
            return Box::pin(self.current_group(txn, id)).await;
        }
        if self.was_dropped(id) {
            return Ok(None);
        }
        if self.overlay.used.get(&id).is_none_or(|used| used.is_browsed())
            && !self.adopt_cached(txn, id)
        {
            Box::pin(self.fetch(txn, id)).await?;
        }
        if self.statement.changes_schema {
            Box::pin(self.prepare_writes(txn, id)).await?;
        }
        self.refresh_privileges(txn, id).await?;
        Ok(self.known_by_id(id).cloned())
    }

    /// As [`TxnCatalog::descriptor_by_id`], for a statement that writes.
    #[txn::boxed]
    pub async fn descriptor_for_writes(&mut self, txn: &mut TxnHandle, id: TableId) -> Found {
        self.descriptor_by_id(txn, id).await?;
        self.prepare_writes(txn, id).await?;
        Ok(self.known_by_id(id).cloned())
    }

    /// The table that defines a constraint which a write must obey. The written table may be newer
    /// than the snapshot, so the commit depends on the result even if it lacks the constraint.
    #[txn::boxed]
    pub async fn table_of_constraint(&mut self, txn: &mut TxnHandle, id: TableId) -> FoundTable {
        let table = self.descriptor_for_writes(txn, id).await?.and_then(Descriptor::into_relation);
        if self.overlay.used.get(&id).is_none_or(|used| used.lease.is_none()) {
            txn.require(Condition::Unchanged(&keys::descriptor(self.database, id)));
        }
        Ok(table)
    }

    /// Whether a change that excludes a table's writers must wait for this transaction.
    pub fn blocks_exclusion(&self, id: TableId) -> bool {
        self.holder.holdings().block(id, Level::Writes)
    }

    /// Whether no other transaction can change the descriptor that this one reads.
    pub(super) fn is_exclusive(&self, id: TableId) -> bool {
        self.overlay.is_past || self.overlay.changing.contains(&id) || self.locked.contains(&id)
    }

    pub(super) fn cached_lease(&self, id: TableId, level: Level) -> Option<Lease> {
        if self.is_exclusive(id) { None } else { self.leases.by_id(self.place(id), level) }
    }

    /// Whether the snapshot may be older than the current statement.
    pub(super) fn has_old_snapshot(&self, txn: &TxnHandle) -> bool {
        !self.statement.is_first
            && !self.overlay.is_past
            && txn.isolation() != Isolation::ReadCommitted
    }

    /// Whether the transaction may see an older definition of a table than the committed one.
    pub fn may_be_outdated(&self, txn: &TxnHandle, id: TableId) -> bool {
        let is_leased = || self.overlay.used.get(&id).is_some_and(|used| used.lease.is_some());
        self.overlay.is_past || self.has_old_snapshot(txn) && !self.is_exclusive(id) && !is_leased()
    }

    /// Whether the snapshot can move to the present unnoticed, and the committed catalog is the one
    /// that the transaction sees.
    pub(super) fn may_begin_later(&self, txn: &TxnHandle) -> bool {
        let is_free = !txn.reads().has_read || txn.isolation() == Isolation::ReadCommitted;
        is_free
            && self.overlay.changing.is_empty()
            && self.locked.is_empty()
            && !self.overlay.is_past
    }

    /// Acquires a table if the node has a lease on it that covers the snapshot.
    fn adopt_cached(&mut self, txn: &mut TxnHandle, id: TableId) -> bool {
        if self.is_exclusive(id) {
            return false;
        }
        let cached = self.leases.by_id_with_privileges(self.place(id), Level::Structure);
        let cached = cached.filter(|(lease, _)| lease.start <= txn.read_ts());
        let Some((lease, has_privileges)) = cached else { return false };
        let version = lease.table.version;
        let is_childless = generation(&lease.table) == 0;
        self.adopt(txn, lease, Some(version));
        // `refresh_privileges` would find this very version (ACQUIRE-3). A schema change may wait
        // first.
        if has_privileges
            && !self.statement.changes_schema
            && let Some(used) = self.overlay.used.get_mut(&id)
        {
            used.freshness = Freshness::Current;
            used.stays_childless = is_childless;
        }
        true
    }

    /// Acquires a table on which the node has no lease that covers the snapshot.
    async fn fetch(&mut self, txn: &mut TxnHandle, id: TableId) -> SqlResult<()> {
        if !self.is_exclusive(id) && self.fetch_with_lease(txn, id).await? {
            return Ok(());
        }
        let key = keys::descriptor(self.database, id);
        // Under the schema lock, the commit deadline protects the descriptor.
        let is_entered = self.entered.contains_key(&id);
        let read = if is_entered { txn.read(key, Access::Peek).await } else { txn.get(key).await };
        match self.decode(id, read.or_sql()?)? {
            Some(table) => self.enter(Used { freshness: Freshness::Stale, ..Used::of(table) }),
            None => self.overlay.forget_dropped(id),
        }
        Ok(())
    }

    /// Waits for a change that is under way and tries to lease the table (ACQUIRE-2).
    async fn fetch_with_lease(&mut self, txn: &mut TxnHandle, id: TableId) -> SqlResult<bool> {
        let key = keys::descriptor(self.database, id);
        let is_free = self.may_begin_later(txn);
        // Skip the lease: no change can invalidate a read-only snapshot, and a dump would have to
        // renew one lease per table.
        let keeps_snapshot = self.statement.is_read_only && !is_free;
        if keeps_snapshot && txn.read(key.clone(), Access::Peek).await.or_sql()?.is_some() {
            schema_lock::pass(
                &self.leases,
                self.place(id).cluster_id(),
                Level::Structure,
                self.wait_options(txn),
            )
            .await?;
            if !self.is_dump() {
                self.leases.want(self.place(id));
            }
            return Ok(false);
        }
        let (lease, has_waited) = self.wait_for_lease(txn, id, Level::Structure).await?;
        if has_waited {
            self.overlay.recheck_functions();
        }
        if is_free || has_waited && !keeps_snapshot {
            txn.try_catch_up().await.or_sql()?;
        }
        let Some(lease) = lease else { return Ok(false) };
        let mut seen = Some(lease.table.clone());
        if txn.read_ts() < lease.start {
            let earlier = decoded(txn.read(key, Access::Peek).await, self.leases.db().version())?;
            let was_loading = earlier.is_none()
                && staging::was_loading(self.leases.db(), &lease.table, txn.read_ts()).await?;
            let is_usable = match &earlier {
                // A newer function body may need tables that are newer than the snapshot.
                Some(table) => {
                    reads_alike(table, &lease.table) && table.routines() == lease.table.routines()
                }
                // A cached plan may lead here although the name means another table in the
                // snapshot.
                None => {
                    let named = self.peek_name(txn, &lease.table.schema, &lease.table.name).await?;
                    named.is_none_or(|object| self.was_dropped(object.table))
                }
            };
            if is_usable && !was_loading {
                seen = earlier;
            } else if keeps_snapshot
                || !txn.try_catch_up().await.or_sql()?
                || txn.read_ts() < lease.start
            {
                return if is_usable { Err(concurrent_change()) } else { Ok(false) };
            }
        }
        self.adopt(txn, lease, seen.map(|table| table.version));
        Ok(true)
    }

    /// Enters a table under its `Structure` lease, with its version at the snapshot if it existed.
    fn adopt(&mut self, txn: &mut TxnHandle, lease: Lease, snapshot_version: Option<u64>) {
        self.note_held(txn, &lease);
        let absent_at = snapshot_version.is_none().then(|| txn.read_ts());
        let used = Used::of(lease.table.clone());
        self.enter(Used {
            lease: Some(lease),
            leased_since: [self.mark, LockMark::default()],
            snapshot_version,
            absent_at,
            freshness: Freshness::Stale,
            ..used
        });
    }

    pub(super) fn note_held(&self, txn: &mut TxnHandle, lease: &Lease) {
        self.holder.holdings().leases.insert(lease.table.id.0, lease.level.into());
        txn.link_waits(WaitLink::Observer(self.holder.clone()));
    }

    /// Begins a separate transaction for catalog reads. Its waits count as those of `txn` for those
    /// who wait for its row locks, leases, schema locks or advisory locks.
    pub(super) fn begin_beside(&self, txn: &TxnHandle, options: TxnOptions) -> Txn {
        let lock_timeout = options.lock_timeout.or(Some(LockTimeout(self.lock_timeout)));
        let mut beside = self.leases.db().begin(TxnOptions { lock_timeout, ..options });
        if nearby::regions_of(self.leases.db(), self.leases.env(), self.database).is_some() {
            nearby::declare_catalog(&mut beside, self.database);
        }
        beside.link_waits(WaitLink::Observer(self.holder.clone()));
        beside.link_waits(WaitLink::Main(txn));
        beside.link_waits(WaitLink::Session(self.holder.session().clone()));
        beside
    }

    /// Returns the link between the session's advisory locks and the deadlock detector.
    pub fn session_waits(&self) -> SessionWaits {
        SessionWaits(self.holder.clone())
    }

    /// Returns the handle through which `pg_locks` lists the transaction's table locks, unless the
    /// session already has it.
    pub fn table_locks(&self) -> Option<Weak<dyn TableLocks>> {
        // Only sessions and waits refer to the holder weakly.
        if Arc::weak_count(&self.holder) > 0 {
            return None;
        }
        let locks: Weak<Holder> = Arc::downgrade(&self.holder);
        Some(locks)
    }

    pub(super) fn wait_options(&self, txn: &TxnHandle) -> WaitOptions {
        let used =
            self.overlay.used.iter().filter(|(id, used)| **id != ROLES && !used.is_browsed());
        let holds = used.map(|(id, _)| id).chain(&self.overlay.changing).copied().collect();
        let waiter = Waiter {
            txn: txn.meta().clone(),
            holdings: self.holder.holdings().clone(),
            can_restart: self.statement.is_first,
            session: self.holder.session().clone(),
            ..Waiter::default()
        };
        WaitOptions {
            limit: self.lock_timeout,
            holds,
            waiter,
            needs_lease: false,
            holder: Arc::downgrade(&self.holder),
        }
    }

    /// Takes a lease, and returns whether it had to wait for a change. Without a lease the next change
    /// can abort the transaction, so READ COMMITTED tries harder (SCHEMA-LEASE-8).
    pub(super) async fn wait_for_lease(
        &self,
        txn: &mut TxnHandle,
        id: TableId,
        level: Level,
    ) -> SqlResult<(Option<Lease>, bool)> {
        // This passes no schema lock, so it need not look for one first.
        if self.leases_together(txn) && self.cached_lease(id, Level::Structure).is_none() {
            self.lease_together(vec![id]).await;
        }
        let mut needs_lease = txn.isolation() == Isolation::ReadCommitted;
        let mut lease = self.cached_lease(id, level);
        let mut has_waited = false;
        for _ in 0..if needs_lease { LEASE_ATTEMPTS } else { 1 } {
            if lease.is_some() {
                break;
            }
            let options = WaitOptions { needs_lease, ..self.wait_options(txn) };
            match schema_lock::pass(&self.leases, self.place(id).cluster_id(), level, options)
                .await?
            {
                WaitOutcome::Open => {}
                WaitOutcome::Waited => has_waited = true,
                WaitOutcome::Awaited => {
                    needs_lease = true;
                    break;
                }
            }
            self.leases.acquire(self.place(id)).await;
            lease = self.cached_lease(id, level);
        }
        if lease.is_none() && needs_lease {
            lease = self.leases.jump_queue(self.place(id), level).await;
        }
        Ok((lease, has_waited))
    }

    /// Keeps the indexes, foreign keys and triggers of a leased table unchanged until the commit
    /// (ACQUIRE-1).
    async fn prepare_writes(&mut self, txn: &mut TxnHandle, id: TableId) -> SqlResult<()> {
        if !self.overlay.used.get(&id).is_some_and(Used::lacks_write_protection) {
            return Ok(());
        }
        let mut lease = self.cached_lease(id, Level::Writes);
        if lease.is_none() {
            self.overlay.recheck_functions();
        }
        if lease.is_none() && self.overlay.used.get(&id).is_some_and(|used| !used.is_in_use) {
            lease = Box::pin(self.queue_for(txn, id, Level::Writes)).await?;
            if !self.overlay.used.get(&id).is_some_and(Used::lacks_write_protection) {
                // The table has been dropped, or was read without a lease.
                self.holder.holdings().leases.remove(&id.0);
                return Ok(());
            }
        } else if lease.is_none() {
            lease = Box::pin(self.wait_for_lease(txn, id, Level::Writes)).await?.0;
            let admits_drop = self.overlay.used.get(&id).is_some_and(Used::admits_drop);
            if lease.is_none() && admits_drop && self.notice_drop(txn, id).await? {
                return Ok(());
            }
            if self.may_begin_later(txn) {
                txn.try_catch_up().await.or_sql()?;
            }
        }
        lease.iter().for_each(|lease| self.note_held(txn, lease));
        let Some(used) = self.overlay.used.get_mut(&id) else { return Ok(()) };
        let Some(lease) = lease else {
            used.writes_unleased = true;
            self.unleased_writes.entry(id).or_insert_with(|| used.table.clone());
            return Ok(());
        };
        if !Level::Structure.agrees(&used.table, &lease.table) {
            return Err(concurrent_change());
        }
        if !reads_alike(&used.table, &lease.table) && txn.read_ts() < lease.start {
            let has_moved = txn.try_catch_up().await.or_sql()?;
            if !has_moved || txn.read_ts() < lease.start {
                return Err(concurrent_change());
            }
        }
        let epoch = |version| Level::Writes.epoch(version);
        if used.snapshot_version.map(epoch) != Some(epoch(lease.table.version)) {
            txn.require(Condition::After(lease.start));
        }
        if used.table.version < lease.table.version {
            lease.table.types.hold();
            used.table = lease.table.clone();
        }
        (used.write_lease, used.leased_since[1]) = (Some(lease), self.mark);
        Ok(())
    }

    /// Waits for a wider lease on a table that has only been looked up, and acquires it again.
    ///
    /// The transaction holds no lease on the table meanwhile. The change that it waits for may go on
    /// to alter the structure, and would otherwise wait for it in turn.
    pub(super) async fn queue_for(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
        level: Level,
    ) -> SqlResult<Option<Lease>> {
        let admits_drop = self.overlay.used.get(&id).is_some_and(Used::admits_drop);
        self.holder.holdings().leases.remove(&id.0);
        self.overlay.forget(id);
        let lease = self.wait_for_lease(txn, id, level).await?.0;
        if lease.is_none() && admits_drop && self.notice_drop(txn, id).await? {
            return Ok(None);
        }
        lease.iter().for_each(|lease| self.note_held(txn, lease));
        self.fetch(txn, id).await?;
        self.refresh_privileges(txn, id).await?;
        Ok(lease)
    }

    /// Brings the privileges of a table up to date, once per statement (ACQUIRE-3).
    pub(super) async fn refresh_privileges(
        &mut self,
        txn: &mut TxnHandle,
        id: TableId,
    ) -> SqlResult<()> {
        let Some(used) = self.overlay.used.get(&id).filter(|used| used.is_stale()) else {
            return Ok(());
        };
        let is_leased = used.lease.is_some();
        let mut current = None;
        let mut stays_childless = false;
        if is_leased || self.has_old_snapshot(txn) && !self.is_exclusive(id) {
            current = self.leases.by_id(self.place(id), Level::Privileges).map(|it| it.table);
            stays_childless = current.as_ref().is_some_and(|table| generation(table) == 0);
            if current.is_none() {
                current = Box::pin(self.read_committed_descriptor(txn, id)).await?;
            }
        }
        if current.is_none() && self.overlay.used.get(&id).is_some_and(Used::admits_drop) {
            return Box::pin(self.note_drop(txn, id)).await;
        }
        let mut is_usable = false;
        let mut in_snapshot = None;
        if let (true, Some(used), Some(current)) = (is_leased, self.overlay.used.get(&id), &current)
        {
            is_usable = reads_alike(&used.table, current);
            if !is_usable && Level::Structure.agrees(&used.table, current) {
                if used.write_lease.is_some() {
                    // The transaction may be about to insert into a new partition.
                    txn.try_catch_up().await.or_sql()?;
                }
                // The lease has outlived the creation of an index, which the snapshot may contain.
                let read =
                    Box::pin(txn.read(keys::descriptor(self.database, id), Access::Peek)).await;
                in_snapshot = decoded(read, txn.gateway().version())?;
                is_usable = in_snapshot.as_ref().is_some_and(|it| reads_alike(it, current));
            }
        }
        let Some(used) = self.overlay.used.get_mut(&id) else { return Ok(()) };
        used.freshness = Freshness::Current;
        used.stays_childless |= stays_childless;
        // The snapshot may lie between two changes, and needs the children that the first added.
        if let Some(seen) = in_snapshot.filter(|seen| seen.version > used.table.version) {
            used.table = seen;
        }
        match current.filter(|current| current.version != used.table.version) {
            Some(current) if is_usable => {
                current.types.hold();
                used.table = current;
            }
            // A grant on the new definition must not reveal what the old one showed.
            Some(current)
                if !Level::Structure.agrees(&used.table, &current)
                    || !keeps_interfaces(used.table.routines(), current.routines()) =>
            {
                used.table.rights.intersect(&current.rights, current.securable());
            }
            Some(current) => used.table.rights.clone_from(&current.rights),
            None => {}
        }
        Ok(())
    }

    /// Brings the leased descriptors up to date, and returns whether any has a new version.
    #[txn::boxed]
    pub async fn refresh_leased(&mut self, txn: &mut TxnHandle) -> SqlResult<bool> {
        let leased =
            self.overlay.used.iter().filter(|(id, used)| **id != ROLES && used.lease.is_some());
        let versions: Vec<_> = leased.map(|(id, used)| (*id, used.table.version)).collect();
        let mut has_changed = self.acquire_outdated_glances(txn).await?;
        for (id, version) in versions {
            self.refresh_privileges(txn, id).await?;
            has_changed |= self.known_by_id(id).is_none_or(|table| table.version != version);
        }
        Ok(has_changed)
    }

    /// The latest committed version of a descriptor that this transaction has not changed.
    #[txn::boxed]
    pub async fn committed_descriptor(&self, txn: &TxnHandle, id: TableId) -> Found {
        match self.leases.by_id(self.place(id), Level::Privileges) {
            Some(lease) => Ok(Some(lease.table)),
            None => Box::pin(self.read_committed_descriptor(txn, id)).await,
        }
    }

    pub(super) async fn read_committed_descriptor(&self, txn: &TxnHandle, id: TableId) -> Found {
        let mut beside = self.begin_beside(txn, TxnOptions::default());
        let stored =
            beside.read(keys::descriptor(self.database, id), Access::Peek).await.or_sql()?;
        let table = self.decode(id, stored)?;
        if self.is_dump() {
            return Ok(table);
        }
        if table.is_some() && self.leases_together(txn) {
            self.leases.want_together(self.database, &[id]);
        } else if table.is_some()
            && held_lock(&mut beside, self.place(id).cluster_id()).await == Ok(None)
        {
            self.leases.want(self.place(id));
        }
        Ok(table)
    }

    /// Fails with 40001 if a domain has changed since the statement acquired a table that it reads.
    /// That table's row type would admit values that a write to `written` does not check again.
    async fn check_domains(&self, txn: &TxnHandle, written: TableId) -> SqlResult<()> {
        let read: Vec<_> =
            self.read_with_other_domains(written).map(|it| it.table.clone()).collect();
        for table in read {
            let current = self.committed_descriptor(txn, table.id).await?;
            if current.is_some_and(|current| differ_in_domains(&current, &table)) {
                return Err(concurrent_change());
            }
        }
        Ok(())
    }

    /// Makes the commit depend on the unleased table versions that a statement writes with, at
    /// every isolation level (SCHEMA-STORE-1). Fails with 40001 if LOCK TABLE has cut off one of the
    /// `written` tables (SCHEMA-LOCK-7).
    pub async fn rely_on(
        &mut self,
        txn: &mut TxnHandle,
        tables: &[(TableId, u64)],
        written: &BTreeSet<TableId>,
    ) -> SqlResult<()> {
        for &(id, version) in tables.iter().filter(|(id, _)| *id != ROLES) {
            let is_written = written.contains(&id);
            if is_written && self.is_shared(id) {
                self.end_sharing(txn, id).await?;
            }
            // The plan does without this table (GLANCE-2).
            if !is_written && self.overlay.used.get(&id).is_some_and(|used| used.is_glanced()) {
                continue;
            }
            let is_exposed =
                |used: &Used| used.is_browsed() || is_written && used.lacks_write_protection();
            let is_browsed = || self.browsed().is_some_and(|it| it.get(id).is_some());
            if self.overlay.used.get(&id).map_or_else(is_browsed, is_exposed) {
                let (table, level) = match is_written {
                    true => (self.descriptor_for_writes(txn, id).await?, Level::Writes),
                    false => (Box::pin(self.descriptor_by_id(txn, id)).await?, Level::Structure),
                };
                if table.is_none_or(|table| level.epoch(table.version) != level.epoch(version)) {
                    return Err(concurrent_change());
                }
            }
            if is_written && self.read_with_other_domains(id).next().is_some() {
                Box::pin(self.check_domains(txn, id)).await?;
            }
            let cut_off = self.place(id).cluster_id();
            let Some(used) = self.overlay.used.get_mut(&id) else { continue };
            used.is_in_use = true;
            if self.overlay.changing.contains(&id) {
                continue;
            }
            if used.lease.is_none() {
                txn.require(Condition::Unchanged(&keys::descriptor(self.database, id)));
            }
            // No other cutoff is valid while this session holds the schema lock.
            if !is_written || used.write_lease.is_some() || self.locked.contains(&id) {
                continue;
            }
            if !used.is_not_cut_off
                && Box::pin(schema_lock::is_cut_off(txn, cut_off)).await.or_sql()?
            {
                let text =
                    format!("could not serialize access: \"{}\" has been locked", used.table.name);
                return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
            }
            used.is_not_cut_off = true;
            txn.require(Condition::Unchanged(&keys::cutoff(cut_off)));
        }
        Ok(())
    }
}
