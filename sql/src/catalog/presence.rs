//! Presences: how the cluster knows that a database has sessions, and how those learn that they have to go.
//!
//! A node with sessions in a database keeps one row for all of them, which says until when they may commit. The first database is never
//! dropped and needs none.
//!
//! - P1. The row is written, and written anew, only by a transaction that finds the database. Who drops or renames a database finds no row
//!   that has not ended, in the transaction that does it.
//! - P2. Whatever a session commits, it commits before the end in its node's row, and no later than that is removed (as L10 of `lease`). So
//!   nothing is written in a database after it was dropped, and nothing that was read there after that is taken for true.
//! - P3. A row that is *evicted* is not renewed: its node ends the sessions, and removes the row when they are gone.
//! - P4. A row that has ended because its node was cut off may be written again: ids are not given twice, so a database that is found at
//!   two times was there in between.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_exec::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{CommitDeadline, Db, Txn, TxnError, TxnOptions};

use super::codec::{self, invalid};
use super::decoded::Decoded;
use super::lease::Leases;
use super::{databases, keys};
use crate::activity::Activities;

/// How long a row lasts: the longest that a node which is dead keeps a database from being dropped.
const ALIVE: Duration = Duration::from_secs(10);
/// It is renewed when less is left.
const RENEW_BELOW: Duration = Duration::from_secs(7);
/// Pause between two looks at whether any session is left, and after how many of these the row is looked at.
const TICK: Duration = Duration::from_millis(100);
const TICKS: u32 = 5;
/// Longest that one look at the row takes.
const LOOK_TIMEOUT: Duration = Duration::from_secs(3);
/// Rows of one database that are looked at: one for each node, and those that the dead have left.
const MAX_ROWS: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Message)]
struct Row {
    /// Raw timestamp.
    #[prost(fixed64, tag = "1")]
    until: u64,
    #[prost(bool, tag = "2")]
    evicted: bool,
}

/// A node's presence in a database. It lasts as long as a session or a transaction holds it.
pub(crate) struct Presence {
    pub(crate) database: Database,
    key: Bytes,
    deadline: CommitDeadline,
    is_over: AtomicBool,
    /// What has been decoded of the database's catalog.
    pub(super) decoded: Decoded,
    /// The roles' descriptor as it was last asked for, and as it is seen from here.
    roles: Mutex<Option<[Arc<TableDescriptor>; 2]>>,
}

/// The presences of a node.
pub(crate) struct Presences {
    leases: Arc<Leases>,
    activities: Arc<Activities>,
    known: Mutex<BTreeMap<DatabaseId, Weak<Presence>>>,
}

fn open<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Every change is complete in itself.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Presence {
    /// Why its sessions have to end, if they have (P3).
    pub(crate) fn lost(&self) -> Option<SqlError> {
        let text = "terminating connection due to administrator command";
        let is_over = self.is_over.load(Ordering::Relaxed);
        is_over.then(|| SqlError::new(SqlState::ADMIN_SHUTDOWN, text))
    }

    /// A transaction of one of its sessions is about to commit (P2).
    pub(super) fn bind(&self, txn: &mut Txn, now: Timestamp) -> SqlResult<()> {
        if let Some(error) = self.lost() {
            return Err(error);
        }
        if now >= self.deadline.get() {
            let text =
                "could not serialize access: the cluster did not hear of this node for too long";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        txn.commit_before(self.deadline.clone());
        Ok(())
    }

    /// The roles' descriptor as its sessions see it.
    pub(crate) fn seen(&self, table: Arc<TableDescriptor>) -> Arc<TableDescriptor> {
        let Some(roles) = table.roles.as_ref().filter(|roles| roles.here != self.database.id)
        else {
            return table;
        };
        let mut last = open(&self.roles);
        if let Some([_, seen]) = last.as_ref().filter(|[of, _]| Arc::ptr_eq(of, &table)) {
            return seen.clone();
        }
        let roles = Some(roles.seen_from(&self.database));
        let seen = Arc::new(TableDescriptor { roles, ..(*table).clone() });
        *last = Some([table, seen.clone()]);
        seen
    }
}

impl Presences {
    /// None yet.
    pub(crate) fn new(leases: Arc<Leases>, activities: Arc<Activities>) -> Arc<Self> {
        Arc::new(Presences { leases, activities, known: Mutex::default() })
    }

    /// For a session that begins in a database which was just found; 3D000 if that is gone since.
    pub(crate) async fn enter(self: &Arc<Self>, database: Database) -> SqlResult<Arc<Presence>> {
        let known = open(&self.known).get(&database.id).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.lost().is_none())
            && (&known.database.name, known.database.first_owner)
                == (&database.name, database.first_owner)
        {
            return Ok(known);
        }
        let presence = Arc::new(Presence {
            key: keys::presence(database.id, self.leases.env().rng.next_u64()),
            database,
            deadline: CommitDeadline::new(Timestamp::ZERO),
            is_over: AtomicBool::new(false),
            decoded: Decoded::default(),
            roles: Mutex::default(),
        });
        if !self.look(&presence, TxnOptions::default()).await.or_sql()? {
            return Err(databases::unknown(&presence.database.name));
        }
        open(&self.known).insert(presence.database.id, Arc::downgrade(&presence));
        self.leases.env().tasks.spawn("presence", Box::pin(self.clone().keep(presence.clone())));
        Ok(presence)
    }

    /// Renews the row, and ends the sessions when they have to go; until none is left.
    async fn keep(self: Arc<Self>, presence: Arc<Presence>) {
        let clock = &self.leases.env().clock;
        while !self.rest(&presence).await {
            if presence.lost().is_some() {
                // Also those that had no connection yet, the time before.
                self.activities.end_all_in(presence.database.id);
                continue;
            }
            let deadline = Some(clock.monotonic() + LOOK_TIMEOUT);
            // Without an answer there is the next look.
            if self.look(&presence, TxnOptions { deadline, ..TxnOptions::default() }).await
                == Ok(false)
            {
                presence.is_over.store(true, Ordering::Relaxed);
                self.activities.end_all_in(presence.database.id);
            }
        }
        let (key, relied_until) = (presence.key.clone(), self.leases.relied_until());
        let removed = self.leases.db().run(TxnOptions::default(), move |txn| {
            let key = key.clone();
            txn.commit_after(relied_until);
            Box::pin(async move { txn.delete(key) })
        });
        if let Err(error) = removed.await {
            tracing::debug!(%error, "a database is taken to have sessions for a while");
        }
    }

    /// Waits until the next look is due. True if the keeper alone is left: then nobody can enter any more.
    async fn rest(&self, presence: &Arc<Presence>) -> bool {
        for _ in 0..TICKS {
            self.leases.env().clock.pace(TICK).await;
            let mut known = open(&self.known);
            if Arc::strong_count(presence) == 1 {
                known.retain(|_, other| other.as_ptr() != Arc::as_ptr(presence));
                return true;
            }
        }
        false
    }

    /// Looks at the row, and writes it if that is due (P1, P4). False if the sessions have to go.
    async fn look(&self, presence: &Arc<Presence>, options: TxnOptions) -> Result<bool, TxnError> {
        let now = self.leases.env().clock.now();
        let is_due = presence.deadline.get() <= now.saturating_add(RENEW_BELOW);
        let until = now.saturating_add(ALIVE);
        let (key, database) = (presence.key.clone(), presence.database.clone());
        let looked = self.leases.db().run(options, move |txn| {
            let (key, id, name) = (key.clone(), database.id, database.name.clone());
            Box::pin(async move {
                let row = txn.get(key.clone()).await?;
                let row = row.map(|row| codec::decode::<Row>(&row)).transpose().map_err(invalid)?;
                if row.is_some_and(|row| row.evicted) {
                    return Ok::<_, TxnError>(false);
                }
                if is_due {
                    if databases::find(txn, &name).await?.is_none_or(|found| found.id != id) {
                        return Ok(false);
                    }
                    txn.put(key, codec::encode(&Row { until: until.raw(), evicted: false }))?;
                }
                Ok(true)
            })
        });
        let stays = looked.await?;
        if stays && is_due {
            presence.deadline.extend(until);
        }
        Ok(stays)
    }
}

/// True iff no node has sessions in a database (P1). Rows that have ended go; the others are evicted if that is asked for.
pub(crate) async fn is_deserted(
    txn: &mut Txn,
    database: DatabaseId,
    evicts: bool,
) -> Result<bool, TxnError> {
    let (start, end) = keys::presences(database);
    let rows = txn.scan(start, end, MAX_ROWS).await?;
    let mut is_deserted = rows.len() < MAX_ROWS;
    for entry in rows {
        let row: Row = codec::decode(&entry.value).map_err(invalid)?;
        if Timestamp::from_raw(row.until) < txn.read_ts() {
            txn.delete(entry.key)?;
            continue;
        }
        is_deserted = false;
        if evicts && !row.evicted {
            txn.put(entry.key, codec::encode(&Row { evicted: true, ..row }))?;
        }
    }
    Ok(is_deserted)
}

/// The same, in a transaction of its own.
pub(crate) async fn is_deserted_now(
    db: &Db,
    database: DatabaseId,
    evicts: bool,
) -> SqlResult<bool> {
    let asked =
        db.run(TxnOptions::default(), move |txn| Box::pin(is_deserted(txn, database, evicts)));
    asked.await.or_sql()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::World;

    /// P2: the last session leaves after a commit that was pushed ahead of its node's clock.
    #[tokio::test(start_paused = true)]
    async fn a_database_is_not_deserted_below_its_last_commit() {
        let (world, id) = (World::new().await, DatabaseId(7));
        let database = Database::new(id, "other");
        let mut txn = world.db.begin(TxnOptions::default());
        databases::put(&mut txn, &database).unwrap();
        txn.commit().await.unwrap();
        let presences = Presences::new(world.here.clone(), Arc::default());
        let presence = presences.enter(database).await.unwrap();
        let committed = world.here.env().clock.now().saturating_add(TICK * 4);
        world.here.relied_on_at(committed);
        drop(presence);
        world.sleep(TICK * 10).await;
        assert!(is_deserted_now(&world.db, id, false).await.unwrap());
        let mut before = world.db.begin(TxnOptions::default());
        before.look_back(committed.prev().unwrap()).unwrap();
        assert_eq!(is_deserted(&mut before, id, false).await, Ok(false));
    }
}
