//! Per-session temporary schemas.
//!
//! A session's first temporary object creates a schema named `pg_temp_` plus a unique number. Its
//! tables have ordinary descriptors, leases and schema locks. The session searches it first, and it
//! is dropped when the session ends.
//!
//! - E1. The session's node renews a heartbeat row for the schema. Once that expires, any node
//!   removes the schema (`sweep`).
//! - E2. A transaction that creates an object there reads the schema's name and commits before the
//!   heartbeat expires, so no object appears in a removed schema. If its snapshot predates the
//!   schema, it reads the fence key instead, which only the removal writes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Object, ObjectKind, TableId};
use sql_catalog::system::TEMPORARY_PREFIX;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{CommitDeadline, Txn, TxnError, TxnOptions};

use crate::codec::{self, Heartbeat, invalid};
use crate::lease::Leases;
use crate::store::{SchemaLocks, TxnCatalog, relations};
use crate::{comments, keys};

/// Heartbeat lifetime.
const ALIVE: Duration = Duration::from_secs(60);
/// Heartbeat interval, and retry delay after a failure.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
const HEARTBEAT_RETRY: Duration = Duration::from_secs(2);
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
    owner: u64,
    /// A timestamp at which the schema exists.
    born: Timestamp,
    deadline: CommitDeadline,
    /// Heartbeats continue until this is dropped.
    life: Arc<()>,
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
        let until = leases.env().clock.now().saturating_add(ALIVE);
        let mut schema = TemporarySchema {
            leases: leases.clone(),
            database,
            name,
            oid,
            owner: leases.env().rng.next_u64(),
            born: Timestamp::ZERO,
            deadline: CommitDeadline::new(until),
            life: Arc::default(),
        };
        let (name, heartbeat) =
            (schema.name.clone(), Heartbeat { owner: schema.owner, until: until.raw() });
        let created = leases.db().run_dated(TxnOptions::default(), move |txn| {
            let name = name.clone();
            Box::pin(async move {
                let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
                txn.put(keys::schema(database, &name), codec::encode_object(object))?;
                txn.put(keys::temporary(database, oid), codec::encode(&heartbeat))?;
                Ok::<_, TxnError>(())
            })
        });
        let ((), committed_at) = created.await.or_sql()?;
        schema.born = leases.env().clock.reach(committed_at).await;
        let (deadline, life) = (schema.deadline.clone(), Arc::downgrade(&schema.life));
        let heartbeats = live(leases.clone(), database, oid, schema.owner, deadline, life);
        leases.env().tasks.spawn("temporary schema", Box::pin(heartbeats));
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
        self.leases.env().clock.now() < self.deadline.get()
    }

    /// Makes `txn` depend on the schema's existence before it creates an object there (E2).
    #[txn::boxed]
    pub async fn enter(&self, txn: &mut Txn) -> SqlResult<()> {
        if txn.read_ts() < self.born {
            txn.rely_on(&keys::fence(TableId(self.oid)));
        } else if txn.get(keys::schema(self.database, &self.name)).await.or_sql()?.is_none() {
            let text = "the session's temporary tables were dropped because its heartbeat expired";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        txn.commit_before(self.deadline.clone());
        Ok(())
    }
}

impl Drop for TemporarySchema {
    fn drop(&mut self) {
        let (leases, database, oid, owner) =
            (self.leases.clone(), self.database, self.oid, self.owner);
        let tasks = leases.env().tasks.clone();
        let task = async move { remove(&leases, database, oid, Some(owner)).await };
        tasks.spawn("temporary schema", Box::pin(task));
    }
}

/// Sends heartbeats until the session ends (E1).
async fn live(
    leases: Arc<Leases>,
    database: DatabaseId,
    oid: u32,
    owner: u64,
    deadline: CommitDeadline,
    life: Weak<()>,
) {
    let clock = leases.env().clock.clone();
    let mut pause = HEARTBEAT_INTERVAL;
    while clock.now() < deadline.get() {
        clock.sleep(pause).await;
        if life.strong_count() == 0 {
            return;
        }
        let until = clock.now().saturating_add(ALIVE);
        let heartbeat = Heartbeat { owner, until: until.raw() };
        pause = match crate::schema_lock::renew(&leases, &keys::temporary(database, oid), heartbeat)
            .await
        {
            Ok(true) => {
                deadline.extend(until);
                HEARTBEAT_INTERVAL
            }
            Ok(false) => return,
            Err(_) => HEARTBEAT_RETRY,
        };
    }
}

/// Removes a schema and its objects if `owner` matches or, given `None`, if it has expired.
async fn remove(leases: &Arc<Leases>, database: DatabaseId, oid: u32, owner: Option<u64>) {
    for _ in 0..MAX_TRIES {
        match remove_some(leases, database, oid, owner).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(%error, oid, "failed to remove temporary schema");
                leases.env().clock.sleep(AGAIN).await;
            }
        }
    }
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
        None => Timestamp::from_raw(heartbeat.until) <= txn.read_ts(),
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
    let (start, end) = keys::all_temporary();
    for row in txn.scan(start, end, MAX_SWEPT).await? {
        let heartbeat: Heartbeat = codec::decode(&row.value).map_err(invalid)?;
        let Some((database, oid)) = keys::temporary_in(&row.key) else { continue };
        let mark = Bytes::copy_from_slice(&row.key);
        if Timestamp::from_raw(heartbeat.until) < txn.read_ts() && leases.begin_clearing(&mark) {
            let leases = leases.clone();
            let tasks = leases.env().tasks.clone();
            let task = async move {
                remove(&leases, database, oid, None).await;
                leases.end_clearing(&mark);
            };
            tasks.spawn("temporary schema", Box::pin(task));
        }
    }
    Ok(())
}
