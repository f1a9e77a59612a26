//! Schema leases: how a node uses a table's descriptor without reading it in every transaction.
//!
//! A lease says: no other version of this table is used by a commit in `[start, end)`. It is a row of the catalog,
//! written by the node in a transaction that also reads the descriptor and finds the table's gate open.
//!
//! A change of the table asks for it back: it closes the gate, which each node's keeper looks for a few times a second
//! (`Leases::keep`). From then on no transaction begins to use the lease. When the last one that does has ended, its row
//! goes, and the change with the last row goes on.
//!
//! Leases and changes have a level (`level`). The rules below hold for each level separately, with its epoch as the
//! version: a change ignores the leases that it does not affect.
//!
//! Invariants:
//!
//! - L1. A transaction uses a leased descriptor only if its reads are at or after `start` (or by U2 of `store::acquire`), and its commit carries a
//!   deadline no later than `end`. (Reads only move forward, so the first needs no second look.)
//! - L2. A lease is renewed only with the version that it already had; another version is another lease.
//! - L3. A schema change closes the gate, waits until no row of a lease is left that has not ended, and shuts the gate in
//!   the transaction that finds this: from then on no lease is renewed either. In its own transaction it reads that
//!   write. So its reads and its commit are later than the end of every lease on the old version. Order is by timestamps
//!   alone; no clock is compared with another's.
//! - L4. A gate is closed while its change is known to live, and that bounds the change's commit (`gate`): a change
//!   whose node dies delays others, and cannot surprise them.
//! - L5. Whoever has no lease reads the descriptor in its own transaction, where serializability protects it, after it has
//!   waited for the change that is under way (`store`). So a lease is never needed; it saves a read, and has changes wait
//!   for the transaction instead of colliding with it. Getting one may fail.
//! - L6. A row goes before its end only when nobody here uses a lease on the table, and nobody can begin to: it is out of
//!   the cache, and a row that was written again meanwhile stays.
//! - L7. As long as a transaction uses a lease, the lease is renewed: a change waits for it as for a lock.
//! - L8. Who can neither wait longer at a gate nor do without a lease gets one for itself alone, as long as the gate is not shut.
//! - L9. A lease starts no earlier than where its descriptor was read, whatever the node's clock shows: below the change that has made a
//!   version, an index of it is empty.
//! - L10. A lease that is given back ends where its row is removed, so that is no earlier than any commit that has relied on it. The node's
//!   clock does not see to this: a commit may have been pushed ahead of it, and the change would go through the rows below that one.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{DatabaseId, TablePlace};
use sql_catalog::descriptor::roles::ROLES;
use txn::db::{Db, TxnError, TxnOptions};
use txn::{Env, Timestamp};

use super::codec::{self, invalid};
use super::decoded::Decoded;
use super::gate_state::{Closed, closed_by, closed_gates};
use super::ids::Ids;
use super::keys;
use super::lease_state::{Held, Lease, LeaseRecord, Taken, epoch_of};
use super::level::Level;

/// How long a lease lasts: the longest that a schema change waits for a node that is dead or cut off.
const DURATION: Duration = Duration::from_secs(10);
/// A lease in use is renewed when less is left.
const RENEW_BELOW: Duration = Duration::from_secs(5);
/// Longest that a transaction waits for a lease before it does without.
const ACQUIRE: Duration = Duration::from_secs(1);
/// Pause between two looks for gates that were closed: about how long a change waits for a node that is idle.
const LOOK: Duration = Duration::from_millis(150);
/// Pause between two looks for what the dead have left.
const SWEEP: Duration = Duration::from_secs(5);
/// Longest that a look takes: it must not keep leases from being renewed.
const LOOK_TIMEOUT: Duration = Duration::from_millis(900);

/// A lease that may be taken behind a gate that is closed but not shut.
#[derive(Clone, Copy)]
struct Claim {
    level: Level,
    /// The epoch that a renewal must find.
    epoch: Option<u64>,
}

#[derive(Default)]
struct State {
    held: Held,
    /// Tables for which a lease is being taken or renewed in the background.
    busy: BTreeSet<TableId>,
    /// The keeper runs.
    is_kept: bool,
    /// Whose deletion is under way (`debris`).
    clearing: BTreeSet<Bytes>,
    /// The latest time at which a transaction of the node has relied on what it holds (L10).
    relied_until: Timestamp,
}

/// What a node that uses tables does every [`SWEEP`] beside keeping its leases.
pub type Sweep = fn(&Arc<Leases>) -> BoxFuture<'_, ()>;

/// A node's leases. One for all its sessions.
pub struct Leases {
    db: Db,
    env: Env,
    /// Whose lease rows these are. Random, so that a restarted node does not take the commits that its former
    /// life left on the network for its own.
    holder: u64,
    ids: Ids,
    sweep: Sweep,
    state: Mutex<State>,
    /// What has been decoded of the catalog.
    pub(super) decoded: Decoded,
}

impl Leases {
    /// None yet.
    pub fn new(db: Db, env: Env, sweep: Sweep) -> Arc<Self> {
        let holder = env.rng.next_u64();
        let (state, decoded) = (Mutex::default(), Decoded::default());
        Arc::new(Leases { db, env, holder, ids: Ids::default(), sweep, state, decoded })
    }

    pub(super) fn db(&self) -> &Db {
        &self.db
    }

    /// The node's ids, beside its leases.
    pub(super) fn ids(&self) -> &Ids {
        &self.ids
    }

    pub(super) fn env(&self) -> &Env {
        &self.env
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it is held, and every change is complete in itself.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The table of this name, if a cached lease shows that it had the name at `read_ts`.
    pub(super) fn id_of(
        &self,
        database: DatabaseId,
        schema: &str,
        name: &str,
        read_ts: Timestamp,
    ) -> Option<TableId> {
        let held = &self.state().held;
        let id = held.names.get(&(database, schema.to_owned(), name.to_owned()))?;
        let Taken { table, start, end, .. } = held.cached.get(id)?;
        let has_name = table.schema == schema && table.name == name;
        (has_name && (*start..*end).contains(&read_ts)).then_some(*id)
    }

    /// Begins to use the cached lease on a table, if there is one at this level.
    pub(super) fn by_id(self: &Arc<Self>, table: TablePlace, level: Level) -> Option<Lease> {
        let lease = {
            let held = &self.state().held;
            let cached =
                held.cached.get(&table.id).filter(|cached| cached.shared >= Some(level))?;
            if cached.table.database != table.database && table.id != ROLES {
                return None;
            }
            held.begin_use(cached, level)?
        };
        let now = self.env.clock.now();
        if now.saturating_add(RENEW_BELOW) >= lease.end {
            self.want(table);
        }
        // A quarter of the renewal time must be left, or the deadline would kill more than the lease saves.
        (now.saturating_add(RENEW_BELOW / 4) < lease.end).then_some(lease)
    }

    /// The end until which a commit may rely on this version, which is moved on if little is left. That it lapsed in
    /// between is no harm: versions only grow, so one that is current at two times was so between.
    pub(super) async fn extended(self: &Arc<Self>, lease: &Lease) -> Option<Timestamp> {
        let end = self.end_of(lease);
        let enough = self.env.clock.now().saturating_add(RENEW_BELOW / 4);
        if end.is_some_and(|end| end > enough) {
            return end;
        }
        let (_, level, epoch) = epoch_of(&lease.table, lease.level);
        let claim = Claim { level, epoch: Some(epoch) };
        // Without one the commit is bound to the lease that it began with, and fails if that has ended.
        Box::pin(self.take_or_renew(lease.table.place(), Some(claim))).await;
        self.end_of(lease)
    }

    /// The latest end of a lease on this version.
    fn end_of(&self, lease: &Lease) -> Option<Timestamp> {
        self.state().held.uses.get(&epoch_of(&lease.table, lease.level)).map(|uses| uses.end)
    }

    /// Takes or renews a lease in the background, unless that is under way.
    pub(super) fn want(self: &Arc<Self>, table: TablePlace) {
        self.in_background(table, None);
    }

    /// Takes a lease, and waits for it a little.
    pub(super) async fn acquire(self: &Arc<Self>, table: TablePlace) {
        self.want(table);
        let give_up = self.env.clock.monotonic() + ACQUIRE;
        while self.state().busy.contains(&table.id) && self.env.clock.monotonic() < give_up {
            self.env.clock.sleep(Duration::from_millis(1)).await;
        }
    }

    /// A lease by L8.
    pub(super) async fn jump_queue(
        self: &Arc<Self>,
        table: TablePlace,
        level: Level,
    ) -> Option<Lease> {
        let taken = self.take(table, Some(Claim { level, epoch: None })).await.ok()??;
        self.install(&taken, level)
    }

    fn in_background(self: &Arc<Self>, table: TablePlace, claim: Option<Claim>) {
        if !self.state().busy.insert(table.id) {
            return;
        }
        let leases = self.clone();
        let task = async move {
            leases.take_or_renew(table, claim).await;
            leases.state().busy.remove(&table.id);
        };
        self.env.tasks.spawn("schema lease", Box::pin(task));
    }

    async fn take_or_renew(self: &Arc<Self>, table: TablePlace, claim: Option<Claim>) {
        match self.take(table, claim).await {
            Ok(Some(taken)) => drop(self.install(&taken, taken.level)),
            Ok(None) if claim.is_none() => self.state().held.withdraw(table.id, Level::Structure),
            // That it fails is no harm: a lease only saves a read.
            Ok(None) | Err(_) => {}
        }
    }

    /// Reads the gate and the descriptor, and writes the widest lease that the gate allows, in one
    /// transaction.
    async fn take(
        &self,
        TablePlace { database, id }: TablePlace,
        claim: Option<Claim>,
    ) -> Result<Option<Taken>, TxnError> {
        let end = self.env.clock.now().saturating_add(DURATION);
        let own = keys::lease(id, self.holder);
        let found = self.db.run(TxnOptions::default(), move |txn| {
            let own = own.clone();
            Box::pin(async move {
                let gate = closed_by(txn, id).await?;
                let shared = gate.map_or(Some(Level::Privileges), |gate| gate.level.unaffected());
                let level = shared.max(claim.map(|claim| claim.level));
                let is_allowed = |level: &Level| gate.is_none_or(|gate| !gate.is_shut_for(*level));
                let Some(level) = level.filter(is_allowed) else { return Ok::<_, TxnError>(None) };
                let Some(bytes) = txn.get(keys::descriptor(database, id)).await? else {
                    return Ok(None);
                };
                let table = codec::decode_table(&bytes).map_err(invalid)?;
                if let Some(Claim { level, epoch: Some(epoch) }) = claim
                    && level.epoch(table.version) != epoch
                {
                    return Ok(None);
                }
                // Another attempt of this node may have got ahead: the row speaks for the latest end.
                let written = match txn.get(own.clone()).await? {
                    Some(bytes) => codec::decode::<LeaseRecord>(&bytes).map_err(invalid)?,
                    None => LeaseRecord::default(),
                };
                let record = LeaseRecord { version: table.version, ..written }
                    .with_ends(|at, old| if at <= level { old.max(end) } else { old });
                txn.put(own, codec::encode(&record))?;
                Ok(Some((table, level, shared, txn.read_ts())))
            })
        });
        let Some((table, level, shared, read_at)) = found.await? else { return Ok(None) };
        // The version was current where it was read, and is until `end`. By L9.
        let start = self.env.clock.reach(read_at).await;
        Ok(Some(Taken { table: Arc::new(table), level, start, end, shared }))
    }

    fn install(self: &Arc<Self>, taken: &Taken, level: Level) -> Option<Lease> {
        let (lease, begin) = {
            let mut state = self.state();
            state.held.install(taken.clone());
            (state.held.begin_use(taken, level), !std::mem::replace(&mut state.is_kept, true))
        };
        if begin {
            self.env.tasks.spawn("schema lease keeper", Box::pin(self.clone().keep()));
        }
        lease
    }

    /// Gives back what changes ask for, and renews what is used (L7), until there is nothing to keep.
    async fn keep(self: Arc<Self>) {
        let mut swept = self.env.clock.monotonic();
        loop {
            self.env.clock.pace(LOOK).await;
            let now = self.env.clock.now();
            {
                let mut state = self.state();
                state.held.forget(now);
                if state.held.uses.is_empty() {
                    state.is_kept = false;
                    return;
                }
            }
            // Without an answer there is the next look; the change waits for the leases' end at the longest.
            for (id, gate) in self.closed().await.unwrap_or_default() {
                self.give_back(id, gate.level).await;
            }
            let ending = self.state().held.in_use_and_ending(now, now.saturating_add(RENEW_BELOW));
            for (table, level, epoch) in ending {
                self.in_background(table, Some(Claim { level, epoch: Some(epoch) }));
            }
            let time = self.env.clock.monotonic();
            if time.saturating_sub(swept) >= SWEEP {
                swept = time;
                (self.sweep)(&self).await;
            }
        }
    }

    /// True if nobody here was at it.
    pub(super) fn begin_clearing(&self, prefix: &Bytes) -> bool {
        self.state().clearing.insert(prefix.clone())
    }

    pub(super) fn end_clearing(&self, prefix: &Bytes) {
        self.state().clearing.remove(prefix);
    }

    /// Tables whose gate is closed.
    async fn closed(&self) -> Result<Vec<(TableId, Closed)>, TxnError> {
        let deadline = Some(self.env.clock.monotonic() + LOOK_TIMEOUT);
        let mut txn = self.db.begin(TxnOptions { deadline, ..TxnOptions::default() });
        closed_gates(&mut txn).await
    }

    /// Stops handing out the leases that a change at this level waits for, and releases those that no
    /// transaction uses (L6).
    pub(super) async fn give_back(&self, id: TableId, change: Level) {
        let now = self.env.clock.now();
        let unused = {
            let held = &mut self.state().held;
            held.withdraw(id, change);
            Level::ALL.map(|level| held.unused(id, level, now).filter(|_| level >= change))
        };
        if unused.iter().all(Option::is_none) {
            return;
        }
        let (own, relied_until) = (keys::lease(id, self.holder), self.relied_until());
        let removed = self.db.run(TxnOptions::default(), move |txn| {
            let own = own.clone();
            Box::pin(async move {
                let Some(bytes) = txn.get(own.clone()).await? else { return Ok::<_, TxnError>(()) };
                let row: LeaseRecord = codec::decode(&bytes).map_err(invalid)?;
                let left = row.with_ends(|level, end| match Some(end) <= unused[level as usize] {
                    true => Timestamp::ZERO,
                    false => end,
                });
                match left.blocks_until(Level::Structure) == Timestamp::ZERO {
                    true => txn.delete(own)?,
                    false => txn.put(own, codec::encode(&left))?,
                }
                txn.commit_after(relied_until);
                Ok(())
            })
        });
        if removed.await.is_ok() {
            for (level, end) in Level::ALL.into_iter().zip(unused) {
                let Some(end) = end else { continue };
                self.state().held.forget_unused(id, level, end);
            }
        }
    }

    /// A transaction that still has its leases needs them to have lasted until this time: that of its commit, usually.
    pub(super) fn relied_on_at(&self, at: Timestamp) {
        let mut state = self.state();
        state.relied_until = state.relied_until.max(at);
    }

    /// What a row that lets the node's sessions commit must not be removed before (L10).
    pub(super) fn relied_until(&self) -> Timestamp {
        self.state().relied_until
    }

    /// A commit that relies on the table's lease, which its transaction still has, may arrive until its end.
    pub(super) fn doubt(&self, lease: &Lease) {
        let mut state = self.state();
        let uses = state.held.uses.entry(epoch_of(&lease.table, lease.level)).or_default();
        uses.in_doubt = uses.in_doubt.max(lease.end);
    }
}

#[cfg(test)]
mod tests;
