//! The transaction's own [`Snapshot`], for catalog queries and for schema changes.
//!
//! A query of `pg_catalog` *browses*: it sees the catalog at the transaction's read timestamp, but
//! the commit does not depend on what it saw, as in PostgreSQL. A browsed descriptor is acquired like
//! any other before a statement reads or writes its table (SCHEMA-STORE-1).
//!
//! - BROWSE-1. A new snapshot equals a scan by the transaction. It starts from the node's version,
//!   and the transaction itself reads each key that may differ: those that have changed since its
//!   read timestamp, and those that it has written. That read also detects uncertain commits.
//! - BROWSE-2. Afterwards the snapshot follows the transaction's changes of descriptors. The
//!   descriptors that the transaction has acquired take precedence over it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system::is_temporary_schema;
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Memory, Reservation};
use txn::Timestamp;
use txn::db::{Access, Condition, Isolation, TxnHandle, written};

use super::{TxnCatalog, Used};
use crate::level::Level;
use crate::node_snapshot::{NodeSnapshot, Source, Version};
use crate::snapshot::{Admit, Key, Records, Snapshot};
use crate::{ALL_ROWS, codec, databases, nearby};

/// The memory that a catalog query needs for each descriptor.
const BROWSED_BYTES: usize = 5_000;
/// The node's snapshots may take this fraction of its SQL memory, in addition to that memory.
const NODE_SHARE: usize = 4;
/// How long a browse waits for the node's refresh before it scans the catalog itself.
const BROWSE_PATIENCE: Duration = Duration::from_secs(1);
/// How long binding waits for it. In a database with regions the refresh saves remote round trips,
/// and elsewhere only local ones.
const BIND_PATIENCE: Duration = Duration::from_millis(20);
const REGIONAL_BIND_PATIENCE: Duration = Duration::from_millis(500);

/// Returns a time after which a refresh must have begun to include all commits that the running
/// statement must see.
fn start_of(txn: &TxnHandle) -> Timestamp {
    txn.read_ts().max(txn.meta().began())
}

/// Returns the earliest time at which the running statement reads.
fn oldest_ts(txn: &TxnHandle) -> Timestamp {
    txn.reads().snapshot_ts.map_or(txn.read_ts(), |ts| ts.min(txn.read_ts()))
}

impl TxnCatalog {
    /// Makes a browse reserve `memory` for the descriptors beyond the first `free`, and lets the
    /// transaction refresh the node's snapshot.
    pub fn charge_browsing(&mut self, memory: Memory, free: usize) {
        self.budget = Some((memory, free));
    }

    fn node_snapshot(&self) -> Option<&Arc<NodeSnapshot>> {
        match &self.presence {
            Some(presence) => Some(&presence.snapshot),
            None => (self.database == DatabaseId::FIRST).then_some(&self.leases.snapshot),
        }
    }

    /// Returns the node's snapshot with its source, if the transaction may refresh it. A refresh
    /// would meet the transaction's own intents, and says nothing about the past.
    fn refreshable(&self, txn: &TxnHandle) -> Option<(&Arc<NodeSnapshot>, Source)> {
        let (memory, free) = self.budget.as_ref()?;
        let has_intents = txn.writes().has_sent_writes
            && Records::of(self.database)
                .spans()
                .iter()
                .any(|span| written::may_have_written(txn, span));
        if self.overlay.is_past || has_intents {
            return None;
        }
        let source = Source {
            db: self.leases.db().clone(),
            env: self.leases.env().clone(),
            database: self.database,
            share: memory.limit() / NODE_SHARE,
            excess: free * BROWSED_BYTES,
        };
        Some((self.node_snapshot()?, source))
    }

    /// Returns the node's latest snapshot, which may be outdated or empty.
    pub fn node_view(&self) -> Snapshot {
        let latest = self.node_snapshot().and_then(|node| node.latest());
        latest.map(|version| version.snapshot.clone()).unwrap_or_default()
    }

    /// Returns whether an unknown name is a reason to refresh the node's snapshot before reading the
    /// name: the node has none, or needs to know all of a statement's objects at once (`nearby`).
    pub fn refreshes_early(&self) -> bool {
        self.node_snapshot().is_some_and(|node| node.latest().is_none())
            || nearby::regions_of(self.leases.db(), self.leases.env(), self.database).is_some()
    }

    /// Tries to bring [`TxnCatalog::node_view`] up to the start of the running statement.
    #[txn::boxed]
    pub async fn refresh_node_view(&self, txn: &TxnHandle) {
        let Some((node, source)) = self.refreshable(txn) else { return };
        let patience = if source.is_nearby() {
            REGIONAL_BIND_PATIENCE
        } else if nearby::lacks_regions(&source.db, &source.env, self.database) && !self.is_near() {
            // The request for the statement's leases resolves its names in the same round trip.
            Duration::ZERO
        } else {
            BIND_PATIENCE
        };
        node.refreshed(&source, start_of(txn), patience).await;
    }

    /// Browses as much as a statement may ask for.
    #[txn::boxed]
    pub async fn load(&mut self, txn: &mut TxnHandle, what: CatalogPreload) -> SqlResult<()> {
        if what == CatalogPreload::Databases && self.overlay.databases.is_none() {
            self.overlay.databases = Some(databases::browse(txn).await?);
        }
        match what {
            CatalogPreload::Nothing => Ok(()),
            CatalogPreload::Schemas => self.load_schemas(txn).await,
            CatalogPreload::Objects | CatalogPreload::Databases => self.browse(txn).await,
        }
    }

    /// Browses the list of schemas.
    pub async fn load_schemas(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if self.overlay.schemas.is_some() {
            return Ok(());
        }
        // Every browse starts here.
        self.refresh_objects(txn).await?;
        let rows = txn.peek_span(keys::schemas(self.database), ALL_ROWS).await.or_sql()?;
        let schemas = rows.iter().filter_map(|(key, value)| {
            let name = keys::schema_in(key)?;
            Some(codec::decode_object(value).map(|object| (name, object.oid)))
        });
        self.overlay.schemas = Some(schemas.collect::<SqlResult<_>>()?);
        if txn.isolation() != Isolation::ReadCommitted {
            txn.require(Condition::Unchanged(&keys::never_written()));
        }
        Ok(())
    }

    /// Makes all descriptors, schemas and comments known. The commit does not depend on them.
    #[txn::boxed]
    pub async fn browse(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        if !self.overlay.is_whole {
            Box::pin(self.load_whole(txn)).await?;
        }
        if let Some(snapshot) =
            self.overlay.snapshot.as_mut().filter(|_| self.overlay.has_stale_comments)
        {
            let records = Records::of(self.database);
            let admit = &mut |_: &Snapshot| Ok(());
            Box::pin(snapshot.scan_comments(txn, &records, admit)).await?;
            self.overlay.has_stale_comments = false;
        }
        Ok(())
    }

    /// Moves to the present and browses, for a schema change that looks for a role's objects.
    #[txn::boxed]
    pub async fn browse_present(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        txn.catch_up().await.or_sql()?;
        self.overlay.is_whole = false;
        self.browse(txn).await
    }

    /// Makes the next browse read the comments again, after the transaction has written one.
    pub fn forget_comments(&mut self) {
        self.overlay.has_stale_comments = true;
    }

    /// Decodes a stored descriptor, unless the node has done so.
    pub(super) fn decode(
        &self,
        id: TableId,
        stored: Option<Bytes>,
    ) -> SqlResult<Option<Descriptor>> {
        let Some(stored) = stored else { return Ok(None) };
        // A change of the roles reads them several times, because no node can lease them meanwhile.
        let roles = || self.leases.roles_read.lock().unwrap_or_else(PoisonError::into_inner);
        let read = if id == ROLES { roles().clone() } else { self.node_view() };
        if let Some(known) = read.decoded_from(id, &stored) {
            return Ok(Some(known.clone()));
        }
        let object = codec::read_table(&stored, self.leases.db().version())?;
        if id == ROLES {
            roles().insert_stored(object.clone(), &stored);
        }
        Ok(Some(object))
    }

    /// Returns whether the transaction lists the catalog and can change nothing, as a dump does.
    /// Its use of a table is no sign that the node will need a lease.
    pub(super) fn is_dump(&self) -> bool {
        self.overlay.is_whole
            && self.statement.is_read_only
            && self.overlay.has_listed.load(Ordering::Relaxed)
    }

    /// Returns whether a table or domain in a schema has a constraint of this name. The answer may
    /// miss a concurrent transaction's constraint, and the commit does not depend on it.
    #[txn::boxed]
    pub async fn has_constraint(
        &mut self,
        txn: &mut TxnHandle,
        schema: &str,
        name: &str,
    ) -> SqlResult<bool> {
        let key = Key::Constraint(schema, name);
        let snapshot = match self.overlay.snapshot.take() {
            Some(snapshot) => snapshot,
            // Such a schema is small, so reading it costs less than a refresh.
            None if is_temporary_schema(schema) => {
                return Ok(self.peek_schema(txn, schema).await?.iter().any(|it| key.matches(it)));
            }
            None => self.read_snapshot(txn, &mut |_| Ok(())).await?,
        };
        Ok(!self.overlay.snapshot.insert(snapshot).find(key).is_empty())
    }

    /// Reads the descriptors of one schema, outside the read set.
    async fn peek_schema(&self, txn: &mut TxnHandle, schema: &str) -> SqlResult<Vec<Descriptor>> {
        let names = keys::names_in(self.database, schema);
        let mut wanted = Vec::new();
        for (_, value) in txn.peek_span(names, ALL_ROWS).await.or_sql()?.iter() {
            let object = codec::decode_object(value)?;
            if object.kind.has_descriptor() {
                wanted.push(keys::descriptor(self.database, object.table));
            }
        }
        let stored = txn.read_many(&wanted, Access::Peek).await.or_sql()?;
        stored
            .iter()
            .flatten()
            .map(|bytes| codec::read_table(bytes, txn.gateway().version()))
            .collect()
    }

    async fn load_whole(&mut self, txn: &mut TxnHandle) -> SqlResult<()> {
        self.reserved = None;
        let mut charge = Charge::new(self.budget.clone());
        if let Some((node, source)) = self.refreshable(txn).filter(|_| self.leases.db().has_peers())
        {
            // The refresh can overlap the read of the schemas.
            node.prepare_query(&source, oldest_ts(txn), start_of(txn));
        }
        // The timestamp advances only within the uncertainty interval, so this loop ends.
        let snapshot = loop {
            let read_ts = txn.read_ts();
            self.overlay.schemas = None;
            self.load_schemas(txn).await?;
            let snapshot = self.read_snapshot(txn, &mut |it| charge.cover(it)).await?;
            if txn.read_ts() == read_ts {
                break snapshot;
            }
        };
        charge.cover(&snapshot)?;
        self.overlay.used.retain(|_, used| !used.is_browsed());
        // A lease outlives the changes that its level permits, which the snapshot may contain.
        let outdated =
            self.overlay.used.values().filter(|used| used.lease.is_some()).filter_map(|used| {
                let table =
                    snapshot.get(used.table.id).filter(|it| it.version > used.table.version)?;
                let is_usable = Level::Structure.agrees(&used.table, table);
                is_usable.then(|| Used { table: table.clone(), ..used.clone() })
            });
        Vec::from_iter(outdated).into_iter().for_each(|used| self.enter(used));
        self.overlay.snapshot = Some(snapshot);
        self.overlay.has_stale_comments = false;
        self.reserved = charge.held;
        for id in self.overlay.dropped.clone() {
            self.overlay.forget_dropped(id);
        }
        // The commit merges these changes, so the stored descriptors lack them.
        for id in Vec::from_iter(self.role_changes.groups.keys().copied()) {
            if Box::pin(self.current_group(txn, id)).await?.is_none() {
                self.overlay.forget_dropped(id);
            }
        }
        if let Some(list) = self.role_changes.publication_list {
            Box::pin(self.enter_publications(txn, list)).await?;
        }
        self.roles(txn).await?;
        self.overlay.is_whole = true;
        Ok(())
    }

    /// Returns the descriptors and comments that the transaction sees (BROWSE-1).
    async fn read_snapshot(&self, txn: &mut TxnHandle, admit: Admit<'_>) -> SqlResult<Snapshot> {
        let records = Records::of(self.database);
        let refreshable = self.refreshable(txn);
        let mut derived = None;
        if let Some((node, source)) = &refreshable {
            node.note_query(source, oldest_ts(txn));
            if let Some(version) = node.refreshed(source, start_of(txn), BROWSE_PATIENCE).await {
                derived = self.derive(txn, &records, &version).await?;
            }
        }
        // No list tells which comments the transaction has written.
        let needs_comments = derived.is_none()
            || records.comments().into_iter().any(|span| written::may_have_written(txn, span));
        let mut snapshot = match derived {
            Some(snapshot) => snapshot,
            None => {
                let known = self.node_view();
                let mut snapshot = known.clone();
                snapshot.scan_descriptors(txn, &records, admit).await?;
                // The next scan then has fewer descriptors to decode.
                if let Some((node, source)) = refreshable.filter(|_| !self.is_changing())
                    && !snapshot.is_same(&known)
                {
                    node.begin_refresh(&source);
                }
                snapshot
            }
        };
        if needs_comments {
            snapshot.scan_comments(txn, &records, admit).await?;
        }
        Ok(snapshot)
    }

    /// Makes the snapshot from the node's version. Returns `None` if only a scan can make it.
    async fn derive(
        &self,
        txn: &mut TxnHandle,
        records: &Records,
        version: &Version,
    ) -> SqlResult<Option<Snapshot>> {
        let Some(mut differing) = version.changed_after(oldest_ts(txn)) else { return Ok(None) };
        let own = self.overlay.changing.iter().filter(|id| **id != ROLES);
        differing.extend(own.map(|id| keys::descriptor(self.database, *id)));
        let differing = Vec::from_iter(differing);
        let mut snapshot = version.snapshot.clone();
        if !differing.is_empty() {
            let values = txn.read_many(&differing, Access::Peek).await.or_sql()?;
            for (key, value) in differing.iter().zip(values) {
                snapshot.apply(records, key, value.as_deref(), txn.gateway().version())?;
            }
        }
        // An uncertain commit may have moved the transaction beyond the version.
        Ok((txn.read_ts() <= version.as_of).then_some(snapshot))
    }

    /// Scans all descriptors at one timestamp: the read timestamp on return.
    pub(super) async fn peek_descriptors(&self, txn: &mut TxnHandle) -> SqlResult<Snapshot> {
        let records = Records::of(self.database);
        let mut snapshot = self.node_view();
        // The timestamp advances only within the uncertainty interval, so this loop ends.
        loop {
            let read_ts = txn.read_ts();
            snapshot.scan_descriptors(txn, &records, &mut |_| Ok(())).await?;
            if txn.read_ts() == read_ts {
                return Ok(snapshot);
            }
        }
    }
}

/// The memory that a browse reserves for the rows of system tables.
struct Charge {
    budget: Option<(Memory, usize)>,
    held: Option<Reservation>,
}

impl Charge {
    fn new(budget: Option<(Memory, usize)>) -> Self {
        Charge { budget, held: None }
    }

    fn cover(&mut self, snapshot: &Snapshot) -> SqlResult<()> {
        let count = snapshot.count();
        let Some((memory, free)) = self.budget.as_ref().filter(|(_, free)| count > *free) else {
            return Ok(());
        };
        let bytes = (count - free) * BROWSED_BYTES;
        let held = self.held.get_or_insert_with(|| memory.statement(0).reserve());
        held.set(bytes).map_err(|_| {
            SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
                .detail(format!(
                    "Reading the database's {count} or more objects needs {bytes} bytes."
                ))
                .hint("Raise --sql-memory or the memory_limit. An object_limit prevents this.")
        })
    }
}
