//! Expiring ownership of catalog state, which lets other nodes proceed when an owner dies.
//!
//! A *claim* is a catalog row that holds an expiry timestamp ([`Record`]). Its owner writes and
//! renews it through a [`Claim`]. Any node may remove an expired claim, with whatever it owned.
//!
//! - CLAIM-1. A claim is in force at the timestamps below its expiry. Others compare the expiry
//!   with their read timestamp, never with a clock.
//! - CLAIM-2. The owner's *deadline* is the latest expiry whose write was acknowledged. A write
//!   with an unknown outcome extends nothing.
//! - CLAIM-3. A transaction that relies on a claim commits below the deadline. It therefore
//!   precedes every transaction that finds the claim expired.
//! - CLAIM-4. A [`Heartbeat`] names its owner. A renewal checks that name and commits below the
//!   stored expiry, so the claim has no gaps, and an expired or replaced owner never regains it.
//! - CLAIM-5. Other records have one writer per key, or guard only idempotent work, and may be
//!   rewritten after they have expired. A writer that relies on CLAIM-3 must then check, in the
//!   same transaction, that what the claim protects has not changed.
//! - CLAIM-6. Cleanup may fail, repeat, or run on several nodes at once. A row that its owner fails
//!   to delete expires.
//!
//! Nodes of different releases share these rows, so keys, values and lifetimes are stored formats.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use txn::db::{CommitDeadline, Condition, Db, TxnError, TxnHandle, TxnOptions};
use txn::rows::Row;
use txn::{Env, Timestamp};

use crate::codec::{self, invalid};

/// The longest delay after a failed renewal.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The timing of one kind of claim.
#[derive(Clone, Copy)]
pub struct Kind {
    /// Names the kind's background tasks.
    pub name: &'static str,
    /// How long a write keeps the claim in force, and so how long a dead owner delays others.
    pub lifetime: Duration,
    /// The age at which the claim is renewed.
    pub interval: Duration,
}

impl Kind {
    /// A node's use of a descriptor.
    pub const SCHEMA_LEASE: Kind = Kind::new("schema lease", 10, 5);
    /// A session's right to change a descriptor.
    pub const SCHEMA_LOCK: Kind = Kind::new("schema lock", 10, 2);
    pub(crate) const JOB_RUNNER: Kind = Kind::new("job", 10, 2);
    pub(crate) const DIVISION: Kind = Kind::new("divided work", 10, 2);
    /// The indexes that a transaction fills by ingestion.
    pub const STAGING: Kind = Kind::new("staging", 60, 10);
    /// A session's temporary objects.
    pub const TEMPORARY_SCHEMA: Kind = Kind::new("temporary schema", 60, 20);
    /// A node's sessions in a database.
    pub const PRESENCE: Kind = Kind::new("presence", 10, 3);
    pub(crate) const REPLICATION_SLOT: Kind = Kind::new("replication slot", 10, 2);
    /// Renewed before each step, so that a stalled deletion expires.
    pub const PENDING_DROP: Kind = Kind::new("pending drop", 30, 0);
    /// A wait for a schema lock or a schema lease.
    pub const WAIT: Kind = Kind::new("schema wait", 4, 1);

    const fn new(name: &'static str, lifetime: u64, interval: u64) -> Kind {
        let lifetime = Duration::from_secs(lifetime);
        let interval = Duration::from_secs(interval);
        Kind { name, lifetime, interval }
    }

    /// Returns the remaining lifetime at which a renewal is due.
    pub const fn renew_below(self) -> Duration {
        self.lifetime.saturating_sub(self.interval)
    }
}

/// The stored form of a claim.
pub trait Record: Message + Default {
    /// Returns the time at which the claim ends.
    fn expiry(&self) -> Timestamp;

    /// Returns whether the claim has ended at a read timestamp (CLAIM-1).
    fn has_expired(&self, read_ts: Timestamp) -> bool {
        self.expiry() <= read_ts
    }
}

/// The record of a claim that names its owner (CLAIM-4).
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Heartbeat {
    /// Identifies the owner.
    #[prost(fixed64, tag = "1")]
    pub owner: u64,
    /// Raw timestamp.
    #[prost(fixed64, tag = "2")]
    pub until: u64,
}

impl Record for Heartbeat {
    fn expiry(&self) -> Timestamp {
        Timestamp::from_raw(self.until)
    }
}

/// A claim's row, as a transaction of its owner sees it.
#[derive(Clone)]
pub struct Term {
    /// The key of the row.
    pub key: Bytes,
    /// Identifies the owner.
    pub owner: u64,
    /// The expiry to store.
    pub until: Timestamp,
}

impl Term {
    /// Stores the record.
    pub fn put(&self, txn: &mut TxnHandle, record: &impl Record) -> Result<(), TxnError> {
        txn.put(self.key.clone(), codec::encode(record))
    }

    /// Stores a [`Heartbeat`] as the record.
    pub fn put_heartbeat(&self, txn: &mut TxnHandle) -> Result<(), TxnError> {
        self.put(txn, &Heartbeat { owner: self.owner, until: self.until.raw() })
    }

    /// Reads the heartbeat, unless another owner has replaced it.
    pub async fn own_heartbeat(&self, txn: &mut TxnHandle) -> Result<Option<Heartbeat>, TxnError> {
        let found = codec::get::<Heartbeat>(txn, self.key.clone()).await?;
        Ok(found.filter(|found| found.owner == self.owner))
    }
}

/// The owner's handle on a claim. Heartbeats end when it is dropped.
pub struct Claim {
    node: Arc<Claims>,
    kind: Kind,
    key: Bytes,
    /// Identifies the owner.
    pub owner: u64,
    /// Bounds the commits that rely on the claim (CLAIM-2, CLAIM-3).
    pub deadline: CommitDeadline,
}

impl Claim {
    /// Returns false once the deadline has passed on the local clock. Only a hint: CLAIM-3 is the
    /// guard.
    pub fn is_alive(&self) -> bool {
        self.node.env.clock.now() < self.deadline.get()
    }

    /// Returns whether the claim is old enough for a renewal.
    pub fn is_due(&self) -> bool {
        self.deadline.get() <= self.node.env.clock.now().saturating_add(self.kind.renew_below())
    }

    /// Returns the row with this expiry.
    pub fn term(&self, until: Timestamp) -> Term {
        Term { key: self.key.clone(), owner: self.owner, until }
    }

    /// Takes or renews the claim in a transaction of its own. `body` stores the record, or writes
    /// nothing and returns `None` to refuse. Returns its result and the commit timestamp.
    pub async fn write<T>(
        &self,
        options: TxnOptions,
        mut body: impl for<'t> FnMut(
            &'t mut TxnHandle,
            Term,
        ) -> BoxFuture<'t, Result<Option<T>, TxnError>>,
    ) -> Result<(Option<T>, Timestamp), TxnError> {
        let until = self.node.env.clock.now().saturating_add(self.kind.lifetime);
        let term = self.term(until);
        let written = self.node.db.run_dated(options, move |txn| body(txn, term.clone())).await?;
        if written.0.is_some() {
            self.deadline.extend(until);
        }
        Ok(written)
    }

    /// Creates a heartbeat that has no rival, together with the row that it protects, and keeps it
    /// alive. Returns a local time at which both exist.
    pub async fn create(self: &Arc<Self>, key: Bytes, value: Bytes) -> Result<Timestamp, TxnError> {
        let at = self.create_once(key, value).await?;
        self.keep_alive();
        Ok(self.node.env.clock.reach(at).await)
    }

    /// Like [`Claim::create`], but neither renews the heartbeat nor waits for the local clock.
    pub async fn create_once(&self, key: Bytes, value: Bytes) -> Result<Timestamp, TxnError> {
        let written = self.write(TxnOptions::default(), move |txn, term| {
            let put = txn.put(key.clone(), value.clone());
            Box::pin(std::future::ready(put.and_then(|()| term.put_heartbeat(txn)).map(Some)))
        });
        Ok(written.await?.1)
    }

    /// Renews a heartbeat. Returns false if it has expired or has another owner (CLAIM-4).
    async fn renew(&self) -> Result<bool, TxnError> {
        // This leaves time for a second attempt, and lets a long claim outlast a slow cluster.
        let options = self.node.with_timeout(self.kind.lifetime * 2 / 5);
        let renewed = self.write(options, |txn, term| {
            Box::pin(async move {
                let Some(last) = term.own_heartbeat(txn).await? else { return Ok(None) };
                txn.require(Condition::Before(CommitDeadline::new(last.expiry())));
                term.put_heartbeat(txn).map(Some)
            })
        });
        match renewed.await {
            Err(TxnError::DeadlineExceeded) => Ok(false),
            renewed => renewed.map(|(written, _)| written.is_some()),
        }
    }

    /// Renews a written heartbeat until the claim is lost or dropped.
    pub fn heartbeats(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        let weak = Arc::downgrade(self);
        let deadline = self.deadline.clone();
        let clock = self.node.env.clock.clone();
        let interval = self.kind.interval;
        Box::pin(async move {
            let mut pause = interval;
            while clock.now() < deadline.get() {
                clock.sleep(pause).await;
                let Some(claim) = weak.upgrade() else { return };
                pause = match claim.renew().await {
                    Ok(true) => interval,
                    Ok(false) => return,
                    Err(_) => MAX_RETRY_DELAY.min(interval / 4),
                };
            }
        })
    }

    /// Runs [`Claim::heartbeats`] in the background.
    pub fn keep_alive(self: &Arc<Self>) {
        self.node.env.tasks.spawn(self.kind.name, self.heartbeats());
    }

    /// Runs a transaction that deletes the claim, in the background (CLAIM-6).
    pub fn release(
        &self,
        options: TxnOptions,
        mut body: impl for<'t> FnMut(&'t mut TxnHandle, Term) -> BoxFuture<'t, Result<(), TxnError>>
        + Send
        + 'static,
    ) {
        let db = self.node.db.clone();
        let term = self.term(Timestamp::ZERO);
        let cleanup = async move { db.run(options, move |txn| body(txn, term.clone())).await };
        self.node.clean_up(self.kind, Box::pin(cleanup));
    }
}

type Cleanup = BoxFuture<'static, Result<(), TxnError>>;

/// Creates a node's claims, and runs its cleanups.
pub struct Claims {
    /// The node's access to the cluster.
    pub db: Db,
    /// The node's clock and tasks.
    pub env: Env,
    /// The keys of the claims that this node is cleaning up.
    reclaiming: Mutex<BTreeSet<Bytes>>,
}

impl Claims {
    /// Creates the one instance of a node.
    pub fn new(db: Db, env: Env) -> Arc<Self> {
        Arc::new(Claims { db, env, reclaiming: Mutex::default() })
    }

    /// Returns a claim that is not in force until [`Claim::write`] succeeds.
    pub fn claim(self: &Arc<Self>, kind: Kind, key: Bytes, owner: u64) -> Arc<Claim> {
        let deadline = CommitDeadline::new(Timestamp::ZERO);
        Arc::new(Claim { node: self.clone(), kind, key, owner, deadline })
    }

    /// Returns the options of a transaction that gives up after `timeout`.
    pub fn with_timeout(&self, timeout: Duration) -> TxnOptions {
        TxnOptions { deadline: Some(self.env.clock.monotonic() + timeout), ..TxnOptions::default() }
    }

    /// Runs `cleanup` in the background. A sweep finishes the work if it fails (CLAIM-6).
    pub fn clean_up(&self, kind: Kind, cleanup: Cleanup) {
        let task = async move {
            if let Err(error) = cleanup.await {
                tracing::debug!(%error, task = kind.name, "failed to clean up a claim");
            }
        };
        self.env.tasks.spawn(kind.name, Box::pin(task));
    }

    /// Like [`Claims::clean_up`], unless this node is already reclaiming `key`.
    pub fn reclaim(self: &Arc<Self>, kind: Kind, key: Bytes, cleanup: Cleanup) {
        if !self.reclaiming().insert(key.clone()) {
            return;
        }
        let node = self.clone();
        let cleanup = async move {
            let result = cleanup.await;
            node.reclaiming().remove(&key);
            result
        };
        self.clean_up(kind, Box::pin(cleanup));
    }

    fn reclaiming(&self) -> MutexGuard<'_, BTreeSet<Bytes>> {
        self.reclaiming.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the expired claims among the first `limit` of a span, for the caller to clean up.
pub async fn expired<R: Record>(
    txn: &mut TxnHandle,
    (start, end): (Bytes, Bytes),
    limit: usize,
) -> Result<Vec<(Bytes, R)>, TxnError> {
    let mut claims = decode::<R>(txn.scan(start, end, limit).await?)?;
    claims.retain(|(_, record)| record.has_expired(txn.read_ts()));
    Ok(claims)
}

/// Deletes the expired claims among `rows`, which own nothing else, and returns the others.
pub fn sweep<R: Record>(txn: &mut TxnHandle, rows: Vec<Row>) -> Result<Vec<(Bytes, R)>, TxnError> {
    let mut claims = decode::<R>(rows)?;
    let read_ts = txn.read_ts();
    for (key, _) in claims.extract_if(.., |(_, record)| record.has_expired(read_ts)) {
        txn.delete(key)?;
    }
    Ok(claims)
}

fn decode<R: Record>(rows: Vec<Row>) -> Result<Vec<(Bytes, R)>, TxnError> {
    rows.into_iter().map(|row| Ok((row.key, codec::decode(&row.value).map_err(invalid)?))).collect()
}
