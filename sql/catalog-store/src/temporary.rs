//! Per-session temporary schemas.
//!
//! A session's first temporary object creates a schema named `pg_temp_` plus a unique number. Its
//! tables have ordinary descriptors, leases and schema locks. The session searches it first, and it
//! is dropped when the session ends.
//!
//! - TEMPORARY-1. The session's node renews a claim (`claim`) on the schema. Once that expires, any
//!   node removes the schema (`sweep`).
//! - TEMPORARY-2. A transaction that creates an object there reads the schema's name and commits
//!   before the heartbeat expires, so no object appears in a removed schema. If its snapshot
//!   predates the schema, it reads the cutoff key instead, which only the removal writes.
//! - TEMPORARY-3. Its relations count against the login role's share of the client's node. Drops and
//!   rollbacks are not tracked, so the schema is counted again whenever its holding has doubled.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::database::{ClusterId, DatabaseId};
use sql_catalog::descriptor::{Object, ObjectKind, TableDescriptor, TableId};
use sql_catalog::system::TEMPORARY_PREFIX;
use sql_records::claim::{self, Claim, Heartbeat, Kind, Record};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::shares::{Holding, Share};
use txn::Timestamp;
use txn::db::{Access, CommitDeadline, Condition, TxnError, TxnHandle, TxnOptions};

use crate::codec::{self, invalid};
use crate::comments;
use crate::lease::Leases;
use crate::store::{SchemaLocks, TxnCatalog, relations};

/// Retry delay and attempt limit for removal.
const AGAIN: Duration = Duration::from_millis(200);
const MAX_TRIES: u32 = 20;
/// Relations that one transaction drops.
const BATCH_ROWS: usize = 50;
/// Maximum number of schemas per sweep.
const MAX_SWEPT: usize = 1_000;
/// The least number of new relations between two counts (TEMPORARY-3).
const COUNT_INTERVAL: u64 = 32;

/// A session's temporary schema. Dropping it removes the schema in the background.
pub struct TemporarySchema {
    leases: Arc<Leases>,
    database: DatabaseId,
    name: Arc<str>,
    oid: u32,
    /// Absent on a host, because the gateway has it (`docs/internals/calls.md`).
    claim: Option<Arc<Claim>>,
    /// When the claim expires.
    deadline: CommitDeadline,
    /// A timestamp at which the schema exists.
    born: Timestamp,
    /// The number of its relations, and the number at which they are counted again (TEMPORARY-3).
    counted: Mutex<(u64, u64)>,
    /// Covers them, on the gateway.
    held: Mutex<Option<Holding>>,
}

impl TemporarySchema {
    /// Creates the schema in a separate transaction.
    #[txn::boxed]
    pub async fn create(
        leases: &Arc<Leases>,
        database: DatabaseId,
        oid: u32,
    ) -> SqlResult<TemporarySchema> {
        let owner = leases.env().rng.next_u64();
        let claim =
            leases.claims.claim(Kind::TEMPORARY_SCHEMA, keys::temporary(database, oid), owner);
        let deadline = claim.deadline.clone();
        let mut schema = Self::of_gateway(leases, database, oid, Timestamp::ZERO, deadline);
        // If the write is cancelled or in doubt, dropping the schema removes what it may have created.
        schema.claim = Some(claim.clone());
        let key = keys::schema(database, &schema.name);
        let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
        schema.born = claim.create(key, codec::encode_object(object)).await.or_sql()?;
        Ok(schema)
    }

    /// Returns a host's handle of the schema that its gateway has created. Dropping it removes nothing.
    pub fn of_gateway(
        leases: &Arc<Leases>,
        database: DatabaseId,
        oid: u32,
        born: Timestamp,
        deadline: CommitDeadline,
    ) -> TemporarySchema {
        let name = format!("{TEMPORARY_PREFIX}{oid}").into();
        let (counted, held) = (Mutex::new((0, COUNT_INTERVAL)), Mutex::default());
        let leases = leases.clone();
        TemporarySchema { leases, database, name, oid, claim: None, deadline, born, counted, held }
    }

    /// Returns a timestamp at which the schema exists.
    pub fn born(&self) -> Timestamp {
        self.born
    }

    /// Returns the time until which the schema is sure to exist.
    pub fn deadline(&self) -> &CommitDeadline {
        &self.deadline
    }

    /// Returns the schema's name.
    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the schema's OID.
    pub fn oid(&self) -> u32 {
        self.oid
    }

    /// Returns false if the heartbeat expired, in which case the schema will be removed.
    pub fn is_alive(&self) -> bool {
        self.leases.env().clock.now() < self.deadline.get()
    }

    /// Makes `txn` depend on the schema's existence before it creates an object there
    /// (TEMPORARY-2).
    #[txn::boxed]
    pub async fn enter(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        if txn.read_ts() < self.born {
            txn.require(Condition::Unchanged(&cutoff(self.oid)));
        } else if txn.get(keys::schema(self.database, &self.name)).await.or_sql()?.is_none() {
            let text = "the session's temporary tables were dropped because its heartbeat expired";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        txn.require(Condition::Before(self.deadline.clone()));
        Ok(())
    }

    /// Returns a bound on the number of its relations, unless a count is due (TEMPORARY-3).
    pub fn estimate(&self) -> Option<u64> {
        let (count, due) = *lock(&self.counted);
        (count < due).then_some(count)
    }

    /// Counts its relations.
    #[txn::boxed]
    pub async fn count(&self, txn: &mut TxnHandle) -> SqlResult<u64> {
        let count = relations(txn, self.database, &self.name).await?.len() as u64;
        *lock(&self.counted) = (count, 2 * count + COUNT_INTERVAL);
        Ok(count)
    }

    /// Notes that it gets another relation.
    pub fn count_one_more(&self) {
        lock(&self.counted).0 += 1;
    }

    /// Notes that another node may have created relations.
    pub fn forget_count(&self) {
        *lock(&self.counted) = (0, 0);
    }

    /// Charges `share` for this many relations. Returns false if it lacks the room.
    pub fn hold(&self, share: &Share, count: u64) -> bool {
        debug_assert!(self.claim.is_some(), "a host's copy of a session may end before the schema");
        lock(&self.held).get_or_insert_with(|| share.holding()).set(count).is_ok()
    }
}

impl Drop for TemporarySchema {
    fn drop(&mut self) {
        let Some(claim) = &self.claim else { return };
        let cleanup = remove(self.leases.clone(), self.database, self.oid, Some(claim.owner));
        self.leases.claims.clean_up(Kind::TEMPORARY_SCHEMA, Box::pin(cleanup));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes a schema and its objects if `owner` matches or, given `None`, if it has expired.
async fn remove(
    leases: Arc<Leases>,
    database: DatabaseId,
    oid: u32,
    owner: Option<u64>,
) -> Result<(), TxnError> {
    let mut result = Ok(false);
    for _ in 0..MAX_TRIES {
        result = remove_some(&leases, database, oid, owner).await;
        match result {
            Ok(true) => break,
            Ok(false) => {}
            Err(_) => leases.env().clock.sleep(AGAIN).await,
        }
    }
    result.map(drop).map_err(invalid)
}

/// Removes one batch. Returns true when finished.
async fn remove_some(
    leases: &Arc<Leases>,
    database: DatabaseId,
    oid: u32,
    owner: Option<u64>,
) -> SqlResult<bool> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let Some(bytes) =
        txn.read(keys::temporary(database, oid), Access::FOR_UPDATE).await.or_sql()?
    else {
        return Ok(true);
    };
    let heartbeat: Heartbeat = codec::decode(&bytes)?;
    let is_over = match owner {
        Some(owner) => heartbeat.owner == owner,
        None => heartbeat.has_expired(txn.read_ts()),
    };
    if !is_over {
        return Ok(true);
    }
    let name = format!("{TEMPORARY_PREFIX}{oid}");
    let found = relations(&mut txn, database, &name).await?;
    let mut schema_locks = SchemaLocks::default();
    let mut catalog = TxnCatalog::new(leases.clone(), database);
    for id in found.iter().take(BATCH_ROWS) {
        leave_permanent_parents(&mut catalog, &mut txn, &mut schema_locks, *id).await?;
        let table = catalog.begin_change(&mut txn, &mut schema_locks, *id).await?;
        catalog.drop_table(&mut txn, &table)?;
        comments::forget(&mut txn, database, id.0).await?;
    }
    let is_last = found.len() <= BATCH_ROWS;
    if is_last {
        txn.delete(keys::schema(database, &name)).or_sql()?;
        txn.delete(cutoff(oid)).or_sql()?;
        txn.delete(keys::temporary(database, oid)).or_sql()?;
    }
    catalog.bind_commit(&mut txn).await?;
    let result = txn.commit().await;
    catalog.commit_settled(result.as_ref().ok().copied());
    result.or_sql()?;
    Ok(is_last)
}

/// Takes a table out of the children of its permanent parents, which no query could read if they
/// named a dropped table (FAMILY-1). Queries lease a parent first, so this locks it first too.
async fn leave_permanent_parents(
    catalog: &mut TxnCatalog,
    txn: &mut TxnHandle,
    schema_locks: &mut SchemaLocks,
    child: TableId,
) -> SqlResult<()> {
    let database = catalog.database();
    let Some(table) = peek_table(txn, database, child).await? else { return Ok(()) };
    for &id in &table.family.parents {
        // A temporary parent goes with the schema, and may have gone already.
        if peek_table(txn, database, id).await?.is_none_or(|parent| parent.is_temporary()) {
            continue;
        }
        let old = catalog.begin_change(txn, schema_locks, id).await?;
        if let Some(parent) = old.relation() {
            let mut new = TableDescriptor::clone(parent);
            new.family.children.retain(|other| other.table != child);
            catalog.update(txn, &old, new)?;
        }
    }
    Ok(())
}

/// Reads a table's descriptor without a lease, and without depending on it.
async fn peek_table(
    txn: &mut TxnHandle,
    database: DatabaseId,
    id: TableId,
) -> SqlResult<Option<Arc<TableDescriptor>>> {
    let Some(bytes) = txn.read(keys::descriptor(database, id), Access::Peek).await.or_sql()? else {
        return Ok(None);
    };
    Ok(codec::read_table(&bytes, txn.gateway().version())?.relation().cloned())
}

/// Removes, in the background, the schemas of sessions whose nodes have died.
pub(crate) async fn sweep(leases: &Arc<Leases>) -> Result<(), TxnError> {
    let mut txn = leases.db().begin(TxnOptions::default());
    for (key, _) in claim::expired::<Heartbeat>(&mut txn, keys::all_temporary(), MAX_SWEPT).await? {
        let Some((database, oid)) = keys::temporary_in(&key) else { continue };
        let cleanup = remove(leases.clone(), database, oid, None);
        leases.claims.reclaim(Kind::TEMPORARY_SCHEMA, key, Box::pin(cleanup));
    }
    Ok(())
}

/// Returns the cutoff of a temporary schema. A copy has none of its template's, so the OID suffices.
fn cutoff(schema: u32) -> bytes::Bytes {
    keys::cutoff(ClusterId::original(TableId(schema)))
}
