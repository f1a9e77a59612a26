//! Decides when a busy sequence gets a stock of values at its leaseholder (SEQUENCE-4).
//!
//! All nodes draw from that stock, so values rise in real time across nodes without a commit for each.
//! The node that filled it last returns it when the sequence goes idle, before a schema change or a
//! backup, and when it stops. The stock becomes a gap if the leaseholder fails.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::sequence::SequenceDescriptor;
use sql_settings::settings::cluster::SEQUENCE_BUSY_AFTER;
use txn::db::{Db, TxnOptions};

use crate::sequence_steps::{Request, draw, return_stock, top_up};

/// A sequence is busy after this many calls on one node without a pause. A cluster of several nodes
/// can set another number.
const BUSY_STREAK: u64 = 8;
/// In a cluster, the call that brings a stock down to this size has it refilled in the background. The
/// rest serves the calls meanwhile.
pub(crate) const LOW_STOCK: u64 = 10;
/// A crash of PostgreSQL skips as many values.
const FIRST_STOCK: u64 = 32;
/// After this many calls, the stock grows, unless the cluster has set `sequence.busy_after`.
const SUSTAINED_STREAK: u64 = 128;
const MAX_STOCK: u64 = 256;
/// The most other sequences that share a refill's commit.
const MAX_SHARING: usize = 15;

/// The size of a stock, and the pause after which it is returned.
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) size: u64,
    /// The size under sustained use.
    max_size: u64,
    idle: Duration,
    is_single_node: bool,
}

impl Policy {
    pub(crate) fn new(is_single_node: bool, definition: &SequenceDescriptor) -> Policy {
        // A failover must not use up a short sequence.
        let values = definition.max.abs_diff(definition.min) / definition.increment.unsigned_abs();
        let max_size = (values / 1_000).min(MAX_STOCK);
        let (size, idle) = match is_single_node {
            true => (FIRST_STOCK, Duration::from_millis(100)),
            false => (max_size.min(FIRST_STOCK), Duration::from_secs(2)),
        };
        Policy { size, max_size: max_size.max(size), idle, is_single_node }
    }
}

/// A node's recently used sequences.
pub(crate) struct Reserves {
    db: Db,
    env: txn::Env,
    uses: Mutex<BTreeMap<(DatabaseId, TableId), Use>>,
}

#[derive(Default)]
struct Use {
    streak: u64,
    idle_at: Duration,
    /// The last call, with the size of a full stock.
    call: Option<Request>,
    /// The node's last refill, with the resulting stamp. One task watches it while it is set.
    refill: Option<Request>,
}

impl Reserves {
    pub(crate) fn new(db: Db, env: txn::Env) -> Arc<Self> {
        SEQUENCE_BUSY_AFTER.show_default(db.settings(), BUSY_STREAK);
        Arc::new(Reserves { db, env, uses: Mutex::default() })
    }

    fn uses(&self) -> MutexGuard<'_, BTreeMap<(DatabaseId, TableId), Use>> {
        self.uses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a call, adapts the policy's size, and returns whether its sequence is busy.
    pub(crate) fn note_call(&self, request: &Request, policy: &mut Policy) -> bool {
        let key = (request.database, request.id);
        let now = self.env.clock.monotonic();
        let busy_after = SEQUENCE_BUSY_AFTER.number(&self.db.settings().values());
        let mut uses = self.uses();
        if !uses.contains_key(&key) {
            uses.retain(|_, used| now < used.idle_at || used.refill.is_some());
        }
        let used = uses.entry(key).or_default();
        used.streak = if now < used.idle_at { used.streak + 1 } else { 0 };
        used.idle_at = now + policy.idle;
        if busy_after.is_none() && used.streak >= SUSTAINED_STREAK {
            policy.size = policy.max_size;
        }
        used.call = Some(Request { ahead: policy.size, stamp: None, ..*request });
        used.streak >= busy_after.filter(|_| !policy.is_single_node).unwrap_or(BUSY_STREAK)
    }

    /// Returns the size of a sequence's stock at its last call, or zero unless this node has filled it.
    pub(crate) fn filled_size(&self, request: &Request) -> u64 {
        let uses = self.uses();
        let used = uses.get(&(request.database, request.id)).filter(|used| used.refill.is_some());
        used.and_then(|used| used.call).map_or(0, |call| call.ahead)
    }

    /// Returns the last calls of the other sequences that are in use in a request's database.
    fn others_in_use(&self, request: &Request) -> Vec<Request> {
        let uses = self.uses();
        let now = self.env.clock.monotonic();
        let database = request.database;
        let all = uses.range((database, TableId(0))..=(database, TableId(u32::MAX)));
        let recent = all.filter(|((_, id), used)| *id != request.id && now < used.idle_at);
        let mut recent: Vec<&Use> = recent.map(|(_, used)| used).collect();
        recent.sort_by_key(|used| std::cmp::Reverse(used.idle_at));
        recent.into_iter().filter_map(|used| used.call).take(MAX_SHARING).collect()
    }

    /// Refills the stock of the state with the request's stamp, in the background. Other stocks share
    /// the commit, so that a transaction's share of a log entry does not grow with its sequences.
    pub(crate) fn extend(self: &Arc<Self>, request: Request, policy: Policy) {
        let mut all = self.others_in_use(&request);
        all.insert(0, Request { ahead: policy.size, ..request });
        let own = self.clone();
        let task = async move {
            let filled = own
                .db
                .run(TxnOptions::default(), move |txn| Box::pin(top_up(txn, all.clone())))
                .await;
            // After a failure, the call that finds the stock empty fills it.
            filled.into_iter().flatten().for_each(|request| own.watch(request, policy));
        };
        self.env.tasks.spawn("sequence stock", Box::pin(task));
    }

    /// Returns the stock of the state with the request's stamp once no node draws from it.
    pub(crate) fn watch(self: &Arc<Self>, request: Request, policy: Policy) {
        let own = self.clone();
        let key = (request.database, request.id);
        let mut uses = self.uses();
        let used = uses.entry(key).or_default();
        // `note_call` has counted only the first call of the statement that needed this refill.
        used.streak += request.size.saturating_sub(1);
        match &mut used.refill {
            Some(last) => {
                // Refills can be reported out of order.
                let order = |it: &Request| (it.known.map(|known| known.version), it.stamp);
                *last = std::cmp::max_by_key(*last, request, order);
                return;
            }
            unset => *unset = Some(request),
        }
        drop(uses);
        let task = async move { own.return_when_idle(key, policy).await };
        self.env.tasks.spawn("unused sequence values", Box::pin(task));
    }

    /// Ends when the node's last refill is returned, used up or replaced by another node's.
    async fn return_when_idle(&self, key: (DatabaseId, TableId), policy: Policy) {
        let mut previous = None;
        loop {
            self.env.clock.sleep(policy.idle).await;
            let Some(request) = self.uses().get(&key).and_then(|used| used.refill) else { return };
            let mut txn = self.db.begin(TxnOptions::default());
            let found = draw(&mut txn, request, 0).await.ok().flatten();
            if let Some(found) = found.filter(|it| Some(it.stamp) == request.stamp && it.left > 0) {
                let position = (found.stamp, found.left);
                if previous.replace(position) != Some(position) {
                    continue;
                }
                self.give_back(request).await;
            }
            if let Some(used) = self.uses().get_mut(&key)
                && used.refill.take_if(|last| last.stamp == request.stamp).is_some()
            {
                return;
            }
        }
    }

    async fn give_back(&self, request: Request) {
        let returned = self.db.run(TxnOptions::default(), move |txn| return_stock(txn, request));
        // A failure leaves a gap at worst.
        let _ = Box::pin(returned).await;
    }

    /// Returns all stocks that this node has filled.
    pub(crate) async fn give_all_back(&self) {
        let all: Vec<Request> = self.uses().values().filter_map(|used| used.refill).collect();
        futures::future::join_all(all.into_iter().map(|request| self.give_back(request))).await;
    }
}
