//! Temporary schemas: where a session keeps what goes with it.
//!
//! A session that makes something temporary gets a schema of its own, `pg_temp_` with a number that none had before. Its
//! tables are tables like others, with descriptors, leases and gates; only that the session looks there first, and that all of it
//! is dropped when the session has ended.
//!
//! - E1. Beside the schema there is a row that says until when its session lives, at least. The session's node renews it.
//!   When it has ended, any node removes the schema (`sweep`).
//! - E2. What makes something in the schema commits before that time, and has read the schema's name: nothing comes to be in
//!   a schema that is gone. A transaction whose snapshot is older than the schema reads its fence key instead, which only
//!   the removal writes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Object, ObjectKind, TableId};
use sql_catalog::system::TEMPORARY_PREFIX;
use sql_exec::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{CommitDeadline, Txn, TxnError, TxnOptions};

use super::codec::{self, Beat, invalid};
use super::lease::Leases;
use super::store::{Gates, TxnCatalog, relations};
use super::{comments, keys};

/// How long a session is taken for alive that says nothing.
const ALIVE: Duration = Duration::from_secs(60);
/// How often it says something, and how soon again if that fails.
const BEAT: Duration = Duration::from_secs(20);
const BEAT_AGAIN: Duration = Duration::from_secs(2);
/// Pause before a removal that failed is tried again, and how often that is.
const AGAIN: Duration = Duration::from_millis(200);
const MAX_TRIES: u32 = 20;
/// Relations that one transaction drops.
const PORTION: usize = 50;
/// Schemas that a sweep looks at.
const MAX_SWEPT: usize = 1_000;

/// A session's temporary schema. Dropped, all of it is removed in the background.
pub(crate) struct TemporarySchema {
    leases: Arc<Leases>,
    database: DatabaseId,
    name: Arc<str>,
    oid: u32,
    owner: u64,
    /// It is there at this time.
    born: Timestamp,
    deadline: CommitDeadline,
    /// The session is alive while this is there.
    life: Arc<()>,
}

impl TemporarySchema {
    /// Makes one, in a transaction of its own.
    pub(crate) async fn create(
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
        let (name, beat) = (schema.name.clone(), Beat { owner: schema.owner, until: until.raw() });
        let created = leases.db().run_dated(TxnOptions::default(), move |txn| {
            let name = name.clone();
            Box::pin(async move {
                let object = Object { kind: ObjectKind::Schema, oid, table: TableId(oid) };
                txn.put(keys::schema(database, &name), codec::encode_object(object))?;
                txn.put(keys::temporary(database, oid), codec::encode(&beat))?;
                Ok::<_, TxnError>(())
            })
        });
        let ((), committed_at) = created.await.or_sql()?;
        schema.born = leases.env().clock.reach(committed_at).await;
        let (deadline, life) = (schema.deadline.clone(), Arc::downgrade(&schema.life));
        let beats = live(leases.clone(), database, oid, schema.owner, deadline, life);
        leases.env().tasks.spawn("temporary schema", Box::pin(beats));
        Ok(schema)
    }

    /// Its name.
    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Its oid.
    pub(crate) fn oid(&self) -> u32 {
        self.oid
    }

    /// False if its session was not heard of for too long: then it is gone, or will be.
    pub(crate) fn is_alive(&self) -> bool {
        self.leases.env().clock.now() < self.deadline.get()
    }

    /// A transaction makes something in it (E2).
    pub(crate) async fn enter(&self, txn: &mut Txn) -> SqlResult<()> {
        if txn.read_ts() < self.born {
            txn.rely_on(&keys::fence(TableId(self.oid)));
        } else if txn.get(keys::schema(self.database, &self.name)).await.or_sql()?.is_none() {
            let text = "the session's temporary tables are gone: it was not heard of for too long";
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

/// Says that the session lives, until it does not (E1).
async fn live(
    leases: Arc<Leases>,
    database: DatabaseId,
    oid: u32,
    owner: u64,
    deadline: CommitDeadline,
    life: Weak<()>,
) {
    let clock = leases.env().clock.clone();
    let mut pause = BEAT;
    while clock.now() < deadline.get() {
        clock.sleep(pause).await;
        if life.strong_count() == 0 {
            return;
        }
        let until = clock.now().saturating_add(ALIVE);
        let beat = Beat { owner, until: until.raw() };
        pause = match super::gate::renew(&leases, &keys::temporary(database, oid), beat).await {
            Ok(true) => {
                deadline.extend(until);
                BEAT
            }
            Ok(false) => return,
            Err(_) => BEAT_AGAIN,
        };
    }
}

/// Removes a schema with all that is in it: its owner's, or without an owner one that nobody lives for.
async fn remove(leases: &Arc<Leases>, database: DatabaseId, oid: u32, owner: Option<u64>) {
    for _ in 0..MAX_TRIES {
        match remove_some(leases, database, oid, owner).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(%error, oid, "a temporary schema stays for a while");
                leases.env().clock.sleep(AGAIN).await;
            }
        }
    }
}

/// True if nothing is left.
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
    let beat: Beat = codec::decode(&bytes)?;
    let is_over = match owner {
        Some(owner) => beat.owner == owner,
        None => Timestamp::from_raw(beat.until) <= txn.read_ts(),
    };
    if !is_over {
        return Ok(true);
    }
    let name = format!("{TEMPORARY_PREFIX}{oid}");
    let found = relations(&mut txn, database, &name).await?;
    let (mut gates, mut catalog) = (Gates::default(), TxnCatalog::new(leases.clone(), database));
    for id in found.iter().take(PORTION) {
        let table = catalog.begin_change(&mut txn, &mut gates, *id).await?;
        catalog.drop_table(&mut txn, &table)?;
        comments::forget(&mut txn, database, id.0).await?;
    }
    let is_last = found.len() <= PORTION;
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
pub(super) async fn sweep(leases: &Arc<Leases>) -> Result<(), TxnError> {
    let mut txn = leases.db().begin(TxnOptions::default());
    let (start, end) = keys::all_temporary();
    for row in txn.scan(start, end, MAX_SWEPT).await? {
        let beat: Beat = codec::decode(&row.value).map_err(invalid)?;
        let Some((database, oid)) = keys::temporary_in(&row.key) else { continue };
        let mark = Bytes::copy_from_slice(&row.key);
        if Timestamp::from_raw(beat.until) < txn.read_ts() && leases.begin_clearing(&mark) {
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

#[cfg(test)]
mod tests;
