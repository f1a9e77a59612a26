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
//!   predates the schema, it reads the fence key instead, which only the removal writes.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Object, ObjectKind, TableId};
use sql_catalog::system::TEMPORARY_PREFIX;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{Txn, TxnError, TxnOptions};

use crate::claim::{self, Claim, Heartbeat, Kind, Record};
use crate::codec::{self, invalid};
use crate::lease::Leases;
use crate::store::{SchemaLocks, TxnCatalog, relations};
use crate::{comments, keys};

/// Retry delay and attempt limit for removal.
const AGAIN: Duration = Duration::from_millis(200);
const MAX_TRIES: u32 = 20;
/// Relations that one transaction drops.
const BATCH_ROWS: usize = 50;
/// Maximum number of schemas per sweep.
const MAX_SWEPT: usize = 1_000;

/// A session's temporary schema. Dropping it removes the schema in the background.
pub struct TemporarySchema {
    leases: Arc<Leases>,
    database: DatabaseId,
    name: Arc<str>,
    oid: u32,
    claim: Arc<Claim>,
    /// A timestamp at which the schema exists.
    born: Timestamp,
}

impl TemporarySchema {
    /// Creates the schema in a separate transaction.
    #[txn::boxed]
    pub async fn create(
        leases: &Arc<Leases>,
        database: DatabaseId,
        oid: u32,
    ) -> SqlResult<TemporarySchema> {
        let name: Arc<str> = format!("{TEMPORARY_PREFIX}{oid}").into();
        let owner = leases.env().rng.next_u64();
        let claim =
            leases.claims.claim(Kind::TEMPORARY_SCHEMA, keys::temporary(database, oid), owner);
        let key = keys::schema(database, &name);
        // If the write is cancelled or in doubt, dropping this removes what it may have created.
        let mut schema = TemporarySchema {
            leases: leases.clone(),
            database,
            name,
            oid,
            claim,
            born: Timestamp::ZERO,
        };
        let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
        schema.born = schema.claim.create(key, codec::encode_object(object)).await.or_sql()?;
        Ok(schema)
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
        self.claim.is_alive()
    }

    /// Makes `txn` depend on the schema's existence before it creates an object there
    /// (TEMPORARY-2).
    #[txn::boxed]
    pub async fn enter(&self, txn: &mut Txn) -> SqlResult<()> {
        if txn.read_ts() < self.born {
            txn.rely_on(&keys::fence(TableId(self.oid)));
        } else if txn.get(keys::schema(self.database, &self.name)).await.or_sql()?.is_none() {
            let text = "the session's temporary tables were dropped because its heartbeat expired";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        txn.commit_before(self.claim.deadline.clone());
        Ok(())
    }
}

impl Drop for TemporarySchema {
    fn drop(&mut self) {
        let cleanup = remove(self.leases.clone(), self.database, self.oid, Some(self.claim.owner));
        self.leases.claims.clean_up(Kind::TEMPORARY_SCHEMA, Box::pin(cleanup));
    }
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
    let Some(bytes) = txn.get_for_update(keys::temporary(database, oid)).await.or_sql()? else {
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
    let (mut schema_locks, mut catalog) =
        (SchemaLocks::default(), TxnCatalog::new(leases.clone(), database));
    for id in found.iter().take(BATCH_ROWS) {
        let table = catalog.begin_change(&mut txn, &mut schema_locks, *id).await?;
        catalog.drop_table(&mut txn, &table)?;
        comments::forget(&mut txn, database, id.0).await?;
    }
    let is_last = found.len() <= BATCH_ROWS;
    if is_last {
        txn.delete(keys::schema(database, &name)).or_sql()?;
        txn.delete(keys::fence(TableId(oid))).or_sql()?;
        txn.delete(keys::temporary(database, oid)).or_sql()?;
    }
    catalog.bind_commit(&mut txn).await?;
    let result = txn.commit().await;
    catalog.commit_settled(result.as_ref().ok().copied());
    result.or_sql()?;
    Ok(is_last)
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
