//! Presence records track which databases have sessions and make those sessions terminate.
//!
//! A node keeps one row per database in use, holding its sessions' commit deadline. The first
//! database cannot be dropped and needs none.
//!
//! - P1. A transaction that writes or renews the row verifies that the database exists. One that
//!   drops or renames a database verifies that no unexpired row exists.
//! - P2. A session commits before its node's row expires and no later than the row's deletion (as
//!   in L10 of `lease`). No write or read made after a drop can therefore commit.
//! - P3. An *evicted* row is not renewed. Its node terminates the sessions and then deletes it.
//! - P4. A row that expired during a partition may be rewritten. IDs are never reused, so a
//!   database found twice existed in between.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{CommitDeadline, Db, Txn, TxnError, TxnOptions};

use crate::codec::{self, invalid};
use crate::descriptor_cache::DescriptorCache;
use crate::lease::Leases;
use crate::{databases, keys};

/// Row lifetime, which bounds how long a dead node blocks DROP DATABASE.
const ALIVE: Duration = Duration::from_secs(10);
/// Remaining lifetime at which the row is renewed.
const RENEW_BELOW: Duration = Duration::from_secs(7);
/// Interval between checks for remaining sessions, and ticks between polls of the row.
const TICK: Duration = Duration::from_millis(100);
const TICKS: u32 = 5;
/// Timeout for polling the row.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum rows scanned per database: one per node, plus abandoned ones.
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
pub struct Presence {
    /// The database in use.
    pub database: Database,
    key: Bytes,
    deadline: CommitDeadline,
    is_over: AtomicBool,
    /// Cache of the database's decoded descriptors.
    pub(crate) decoded: DescriptorCache,
    /// The last requested roles descriptor and its projection onto this database.
    roles: Mutex<Option<[Descriptor; 2]>>,
}

/// A node's sessions.
pub trait LocalSessions: Send + Sync {
    /// Terminates those in `database`.
    fn terminate_in(&self, database: DatabaseId);
}

/// The presences of a node.
pub struct Presences {
    leases: Arc<Leases>,
    sessions: Arc<dyn LocalSessions>,
    known: Mutex<BTreeMap<DatabaseId, Weak<Presence>>>,
}

fn open<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless: every update leaves the state consistent.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Presence {
    /// Returns the termination error if the sessions were evicted (P3).
    pub fn lost(&self) -> Option<SqlError> {
        let text = "terminating connection due to administrator command";
        let is_over = self.is_over.load(Ordering::Relaxed);
        is_over.then(|| SqlError::new(SqlState::ADMIN_SHUTDOWN, text))
    }

    /// Bounds a commit by the row's expiration (P2).
    pub(crate) fn bind(&self, txn: &mut Txn, now: Timestamp) -> SqlResult<()> {
        if let Some(error) = self.lost() {
            return Err(error);
        }
        if now >= self.deadline.get() {
            let text = "could not serialize access: this node's database heartbeat expired";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        txn.commit_before(self.deadline.clone());
        Ok(())
    }

    /// Projects the roles descriptor onto this database.
    pub fn seen(&self, table: Descriptor) -> Descriptor {
        let Some(roles) = table.roles().filter(|roles| roles.here != self.database.id) else {
            return table;
        };
        let mut last = open(&self.roles);
        if let Some([_, seen]) = last.as_ref().filter(|[of, _]| of.ptr_eq(&table)) {
            return seen.clone();
        }
        let roles = roles.seen_from(&self.database);
        let seen = table.with_definition(ObjectDefinition::Roles(Box::new(roles)));
        *last = Some([table, seen.clone()]);
        seen
    }
}

impl Presences {
    /// Creates an empty set.
    pub fn new(leases: Arc<Leases>, sessions: Arc<dyn LocalSessions>) -> Arc<Self> {
        Arc::new(Presences { leases, sessions, known: Mutex::default() })
    }

    /// Registers a new session. Fails with 3D000 if the database was dropped since its lookup.
    pub async fn enter(self: &Arc<Self>, database: Database) -> SqlResult<Arc<Presence>> {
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
            decoded: DescriptorCache::default(),
            roles: Mutex::default(),
        });
        if !self.look(&presence, TxnOptions::default()).await.or_sql()? {
            return Err(databases::unknown(&presence.database.name));
        }
        open(&self.known).insert(presence.database.id, Arc::downgrade(&presence));
        self.leases.env().tasks.spawn("presence", Box::pin(self.clone().keep(presence.clone())));
        Ok(presence)
    }

    /// Renews the row until no session remains, terminating sessions on eviction.
    async fn keep(self: Arc<Self>, presence: Arc<Presence>) {
        let clock = &self.leases.env().clock;
        while !self.rest(&presence).await {
            if presence.lost().is_some() {
                // Repeat for sessions that had no connection yet last time.
                self.sessions.terminate_in(presence.database.id);
                continue;
            }
            let deadline = Some(clock.monotonic() + POLL_TIMEOUT);
            // On failure, retry at the next poll.
            if self.look(&presence, TxnOptions { deadline, ..TxnOptions::default() }).await
                == Ok(false)
            {
                presence.is_over.store(true, Ordering::Relaxed);
                self.sessions.terminate_in(presence.database.id);
            }
        }
        let (key, relied_until) = (presence.key.clone(), self.leases.relied_until());
        let removed = self.leases.db().run(TxnOptions::default(), move |txn| {
            let key = key.clone();
            txn.commit_after(relied_until);
            Box::pin(async move { txn.delete(key) })
        });
        if let Err(error) = removed.await {
            tracing::debug!(%error, "failed to delete database presence record");
        }
    }

    /// Waits for the next poll. If no session remains, unregisters the presence and returns true.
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

    /// Polls the row and renews it if due (P1, P4). Returns false if the sessions must terminate.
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

/// Returns whether no node has sessions in `database` (P1). Deletes expired rows and, if `evicts`,
/// evicts the rest.
#[txn::boxed]
pub async fn is_deserted(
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

/// Runs `is_deserted` in its own transaction.
#[txn::boxed]
pub async fn is_deserted_now(db: &Db, database: DatabaseId, evicts: bool) -> SqlResult<bool> {
    let asked =
        db.run(TxnOptions::default(), move |txn| Box::pin(is_deserted(txn, database, evicts)));
    asked.await.or_sql()
}
