//! Presence records track which databases have sessions and make those sessions terminate.
//!
//! A node keeps one claim (`claim`) per database in use, which bounds its sessions' commits. The
//! first database cannot be dropped and needs none.
//!
//! - PRESENCE-1. A transaction that writes the row verifies that the database exists, or that the
//!   row has no gap. One that drops or renames a database verifies that no unexpired row exists.
//! - PRESENCE-2. A session commits before its node's row expires and no later than the row's
//!   deletion (as in SCHEMA-LEASE-10). No write or read made after a drop can therefore commit.
//! - PRESENCE-3. An *evicted* row is not renewed. Its node terminates the sessions and then deletes
//!   it.
//! - PRESENCE-4. A row that expired during a partition may be rewritten. IDs are never reused, so a
//!   database found twice existed in between.
//! - PRESENCE-5. A node looks for its eviction after a notice (`lock_notices`), and with each
//!   renewal. A lost notice therefore only delays the drop.
//! - PRESENCE-6. In a database with regions, the row outlasts the node's last session by
//!   [`KEEP_WARM`], so that the next login writes nothing. A drop or rename keeps asking all nodes
//!   to release such rows.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use prost::Message;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition};
use sql_records::claim::{self, Claim, Kind, Record};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use tokio::sync::Notify;
use txn::Timestamp;
use txn::db::{Condition, Db, TxnError, TxnHandle, TxnOptions};

use crate::codec;
use crate::databases;
use crate::lease::Leases;
use crate::nearby::{self, KEEP_WARM};
use crate::node_snapshot::NodeSnapshot;

/// Interval between checks for remaining sessions, and ticks between checks for a notice.
const TICK: Duration = Duration::from_millis(100);
const TICKS: u32 = 5;
/// Timeout for polling the row.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a node renews its interest in the read leases of its databases' catalogs.
const CONTACT_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum rows scanned per database: one per node, plus abandoned ones.
const MAX_ROWS: usize = 10_000;
/// The call that asks a node to release an unused row (PRESENCE-6), its interval and its time
/// limit.
const RELEASE: &str = "sql.release-presence";
const RELEASE_INTERVAL: Duration = Duration::from_millis(250);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Message)]
struct Row {
    /// Raw timestamp.
    #[prost(fixed64, tag = "1")]
    until: u64,
    #[prost(bool, tag = "2")]
    evicted: bool,
}

impl Record for Row {
    fn expiry(&self) -> Timestamp {
        Timestamp::from_raw(self.until)
    }
}

/// A node's presence in a database. It lasts as long as a session or a transaction holds it.
pub struct Presence {
    /// The database in use.
    pub database: Database,
    claim: Arc<Claim>,
    is_over: AtomicBool,
    /// The ticks since the last session left (PRESENCE-6).
    idle_ticks: AtomicU32,
    /// See [`Presences::wake`].
    woken: Notify,
    /// The node's snapshot of the database's catalog.
    pub(crate) snapshot: Arc<NodeSnapshot>,
    /// The last requested roles descriptor and its projection onto this database.
    roles: Mutex<Option<[Descriptor; 2]>>,
}

/// A node's sessions.
pub trait LocalSessions: Send + Sync {
    /// Terminates those in `database`.
    fn terminate_in(&self, database: DatabaseId);

    /// Called after the last one has left `database`.
    fn have_left(&self, _database: DatabaseId) {}
}

/// Why the wait between two polls has ended.
#[derive(PartialEq)]
enum Wakeup {
    Timer,
    Woken,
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
    /// Returns the termination error if the sessions were evicted (PRESENCE-3).
    pub fn lost(&self) -> Option<SqlError> {
        let text = "terminating connection due to administrator command";
        let is_over = self.is_over.load(Ordering::Relaxed);
        is_over.then(|| SqlError::new(SqlState::ADMIN_SHUTDOWN, text))
    }

    /// Bounds a commit by the row's expiration (PRESENCE-2).
    pub fn bind(&self, txn: &mut TxnHandle) -> SqlResult<()> {
        if let Some(error) = self.lost() {
            return Err(error);
        }
        if !self.claim.is_alive() {
            let text = "could not serialize access: this node's database heartbeat expired";
            return Err(SqlError::new(SqlState::SERIALIZATION_FAILURE, text));
        }
        txn.require(Condition::Before(self.claim.deadline.clone()));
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
        let presences = Arc::new(Presences { leases, sessions, known: Mutex::default() });
        let weak = Arc::downgrade(&presences);
        presences.leases.db().reports().register(RELEASE, move |database| {
            if let (Some(presences), Ok(id)) = (weak.upgrade(), <[u8; 4]>::try_from(&database[..]))
            {
                presences.wake(DatabaseId(u32::from_be_bytes(id)));
            }
            Box::pin(async { Ok(Bytes::new()) })
        });
        presences
    }

    /// Starts a task that keeps the catalogs of the databases in use readable in this region, however
    /// long their sessions are idle.
    pub fn keep_catalogs_near(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        let clock = self.leases.env().clock.clone();
        let task = async move {
            loop {
                clock.pace(CONTACT_INTERVAL).await;
                let Some(own) = weak.upgrade() else { return };
                let mut used = vec![DatabaseId::FIRST];
                used.extend(open(&own.known).keys().copied());
                nearby::contact_catalogs(own.leases.db(), own.leases.env(), &used);
            }
        };
        self.leases.env().tasks.spawn("catalog contact", Box::pin(task));
    }

    fn unwritten(&self, database: Database) -> Arc<Presence> {
        let owner = self.leases.env().rng.next_u64();
        Arc::new(Presence {
            claim: self.leases.claims.claim(
                Kind::PRESENCE,
                keys::presence(database.id, owner),
                owner,
            ),
            database,
            is_over: AtomicBool::new(false),
            idle_ticks: AtomicU32::new(0),
            woken: Notify::new(),
            snapshot: self.leases.snapshot.for_other_database(),
            roles: Mutex::default(),
        })
    }

    /// Returns a presence without a row. The session's own node has one, and bounds the commit
    /// (PRESENCE-2).
    pub fn guest(&self, database: Database) -> Arc<Presence> {
        let presence = self.unwritten(database);
        presence.claim.deadline.extend(Timestamp::MAX);
        presence
    }

    /// Registers a new session. Fails with 3D000 if the database was dropped since its lookup.
    pub async fn enter(self: &Arc<Self>, database: Database) -> SqlResult<Arc<Presence>> {
        let known = open(&self.known).get(&database.id).and_then(Weak::upgrade);
        if let Some(known) = known.filter(|known| known.lost().is_none())
            && (&known.database.name, known.database.first_owner)
                == (&database.name, database.first_owner)
        {
            known.idle_ticks.store(0, Ordering::Relaxed);
            return Ok(known);
        }
        // The read leases, or else the leaseholder's name, arrive while the row is written.
        let db = self.leases.db();
        let env = self.leases.env();
        nearby::contact_catalogs(db, env, &[database.id]);
        if nearby::lacks_regions(db, env, database.id) {
            nearby::contact(db, env, nearby::rows_of(database.id), false);
        }
        let presence = self.unwritten(database);
        if !self.poll(&presence, TxnOptions::default()).await.or_sql()? {
            return Err(databases::unknown(&presence.database.name));
        }
        open(&self.known).insert(presence.database.id, Arc::downgrade(&presence));
        self.leases
            .env()
            .tasks
            .spawn(Kind::PRESENCE.name, Box::pin(self.clone().keep(presence.clone())));
        Ok(presence)
    }

    /// Makes this node release its row or look for its eviction now, instead of at its next tick.
    pub fn wake(&self, database: DatabaseId) {
        // Under this lock, `wait_for_poll` cannot mistake the reference for a session's.
        let known = open(&self.known);
        if let Some(presence) = known.get(&database).and_then(Weak::upgrade) {
            presence.woken.notify_one();
        }
    }

    /// Wakes all nodes that may keep an unused row (PRESENCE-6), unless the next call is not `due`
    /// yet.
    pub fn wake_others(&self, database: DatabaseId, due: &mut Duration) {
        let env = self.leases.env();
        let now = env.clock.monotonic();
        if now < *due || !self.has_regions(database) {
            return;
        }
        *due = now + RELEASE_INTERVAL;
        let reports = self.leases.db().reports().clone();
        let id = Bytes::copy_from_slice(&database.0.to_be_bytes());
        // The next call makes up for a failure.
        let task = async move { drop(reports.ask_all(RELEASE, id, RELEASE_TIMEOUT).await) };
        env.tasks.spawn("presence release", Box::pin(task));
    }

    fn has_regions(&self, database: DatabaseId) -> bool {
        nearby::regions_of(self.leases.db(), self.leases.env(), database).is_some()
    }

    /// Counts a tick without sessions, and returns whether to keep the row (PRESENCE-6).
    fn lingers(&self, presence: &Presence) -> bool {
        TICK * presence.idle_ticks.fetch_add(1, Ordering::Relaxed) < KEEP_WARM
            // A new session could not commit under an expired row.
            && presence.claim.is_alive()
            && presence.lost().is_none()
            && self.has_regions(presence.database.id)
    }

    /// Renews the row until no session remains, terminating sessions on eviction.
    async fn keep(self: Arc<Self>, presence: Arc<Presence>) {
        let mut notices_seen = self.leases.lock_notices.count();
        while let Some(wakeup) = self.wait_for_poll(&presence).await {
            if presence.lost().is_some() {
                // Repeat for sessions that had no connection yet last time.
                self.sessions.terminate_in(presence.database.id);
                continue;
            }
            let notices = self.leases.lock_notices.count();
            let is_called = notices.is_none() || notices != notices_seen;
            notices_seen = notices;
            // A shared renewal is refused for an evicted row (PRESENCE-5).
            let must_poll = match presence.claim.is_due() {
                true => !self.share_renewal(&presence).await,
                false => is_called || wakeup == Wakeup::Woken,
            };
            if !must_poll {
                continue;
            }
            // On failure, retry at the next notice or renewal.
            if self.poll(&presence, self.leases.claims.with_timeout(POLL_TIMEOUT)).await
                == Ok(false)
            {
                presence.is_over.store(true, Ordering::Relaxed);
                self.sessions.terminate_in(presence.database.id);
            }
        }
        self.sessions.have_left(presence.database.id);
        let relied_until = self.leases.relied_until();
        presence.claim.release(TxnOptions::default(), move |txn, term| {
            txn.require(Condition::After(relied_until));
            Box::pin(std::future::ready(txn.delete(term.key)))
        });
    }

    /// Waits for the next poll. If no session remains, unregisters the presence and returns `None`.
    async fn wait_for_poll(&self, presence: &Arc<Presence>) -> Option<Wakeup> {
        for _ in 0..TICKS {
            let woken = pin!(presence.woken.notified());
            let tick = self.leases.env().clock.pace(TICK);
            let is_woken = matches!(select(woken, tick).await, Either::Left(_));
            let mut known = open(&self.known);
            if Arc::strong_count(presence) == 1 && (is_woken || !self.lingers(presence)) {
                known.retain(|_, other| other.as_ptr() != Arc::as_ptr(presence));
                return None;
            }
            if is_woken {
                return Some(Wakeup::Woken);
            }
        }
        Some(Wakeup::Timer)
    }

    /// Returns whether the row has been renewed together with other claims (`renewals`).
    async fn share_renewal(&self, Presence { claim, database, .. }: &Presence) -> bool {
        let until = self.leases.env().clock.now().saturating_add(Kind::PRESENCE.lifetime);
        let rows = [claim.deadline.get(), until].map(|at| Row { until: at.raw(), evicted: false });
        let key = keys::presence(database.id, claim.owner);
        let is_renewed = self.leases.renewals.renew(key, rows, None).await;
        if is_renewed {
            claim.deadline.extend(until);
        }
        is_renewed
    }

    /// Polls the row and renews it if due (PRESENCE-1, PRESENCE-4). Returns false if the sessions
    /// must terminate.
    async fn poll(&self, presence: &Presence, options: TxnOptions) -> Result<bool, TxnError> {
        let Presence { claim, database, .. } = presence;
        if !claim.is_due() {
            let key = keys::presence(database.id, claim.owner);
            return Ok(!is_evicted(&mut self.leases.db().begin(options), key).await?);
        }
        let id = database.id;
        let name = database.name.clone();
        let renewed = claim.write(options, move |txn, term| {
            let name = name.clone();
            Box::pin(async move {
                if is_evicted(txn, term.key.clone()).await?
                    || databases::find(txn, &name).await?.is_none_or(|found| found.id != id)
                {
                    return Ok(None);
                }
                term.put(txn, &Row { until: term.until.raw(), evicted: false }).map(Some)
            })
        });
        Ok(renewed.await?.0.is_some())
    }
}

async fn is_evicted(txn: &mut TxnHandle, key: Bytes) -> Result<bool, TxnError> {
    Ok(codec::get::<Row>(txn, key).await?.is_some_and(|row| row.evicted))
}

/// Returns whether no node has sessions in `database` (PRESENCE-1). Deletes expired rows and, if
/// `evicts`, evicts the rest.
#[txn::boxed]
pub async fn is_unused(
    txn: &mut TxnHandle,
    database: DatabaseId,
    evicts: bool,
) -> Result<bool, TxnError> {
    let (start, end) = keys::presences(database);
    let rows = txn.scan(start, end, MAX_ROWS).await?;
    let is_complete = rows.len() < MAX_ROWS;
    let live = claim::sweep::<Row>(txn, rows)?;
    for (key, row) in live.iter().filter(|(_, row)| evicts && !row.evicted) {
        txn.put(key.clone(), codec::encode(&Row { evicted: true, ..*row }))?;
    }
    Ok(is_complete && live.is_empty())
}

/// Makes all nodes look for their eviction, unless the next notice is not `due` yet (PRESENCE-5).
pub fn announce_eviction(leases: &Leases, due: &mut Duration) {
    // The rows name no nodes.
    leases.lock_notices.send(&[0], due);
}

/// Runs `is_unused` in its own transaction.
#[txn::boxed]
pub async fn is_unused_now(db: &Db, database: DatabaseId, evicts: bool) -> SqlResult<bool> {
    let asked =
        db.run(TxnOptions::default(), move |txn| Box::pin(is_unused(txn, database, evicts)));
    asked.await.or_sql()
}
