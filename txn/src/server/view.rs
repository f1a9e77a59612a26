//! The right to read a snapshot, and the only constructor of MVCC readers. A reader needs a
//! [`View`], whose parts only this module can make, so no read path can leave out a check.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv::api::{Access, Eval, RangeSnapshot};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::mutant::Mutant;
use kv::rpc::RangeError;

use super::{ServerState, read_lease};
use crate::api::{BatchRequest, ReadSeries, TxnMeta};
use crate::mvcc::{Intent, Owners, Reader, Uncertainty};

static NO_INTENTS: BTreeMap<Bytes, Intent> = BTreeMap::new();
pub(super) static NO_OWNERS: Owners = Owners { finished: BTreeMap::new(), pushed: BTreeMap::new() };

/// An evaluation under this node's lease, of a range whose replicated locks are loaded.
pub(super) struct Leased {
    eval: Eval,
    pub(super) has_intents: bool,
}

impl Leased {
    pub(super) fn into_eval(self) -> Eval {
        self.eval
    }

    /// Ends a plain read, and leaves its admission to the next one of a series.
    pub(super) fn pause(self, series: Option<&mut ReadSeries>) {
        if let Some(series) = series {
            series.last = Some((self.eval.pause(), self.has_intents));
        }
    }
}

impl Deref for Leased {
    type Target = Eval;
    fn deref(&self) -> &Eval {
        &self.eval
    }
}

/// Any replica's snapshot, at a closed timestamp or else under read leases.
pub(super) struct Followed {
    snapshot: RangeSnapshot,
    pub(super) is_closed: bool,
}

#[derive(Clone, Copy)]
pub(super) enum View<'a> {
    /// With the transaction's reading of this node's clock. Reads must enter the timestamp cache.
    Leased(&'a Leased, Option<Timestamp>),
    Followed(&'a Followed),
}

impl ServerState {
    /// Returns `None` if a request could miss an earlier lease's lock (SERVER-REPLICATED-1).
    pub(super) fn admit(&self, eval: Eval) -> Option<Leased> {
        let is_loaded = !self.unloaded.has(&eval.descriptor);
        is_loaded.then(|| Leased { has_intents: self.may_have_intents(&eval.descriptor), eval })
    }

    /// Admits a read of a local range, if possible as the last one of its series (FAST-READ-4).
    pub(super) fn admit_here(
        &self,
        access: &Access<'_>,
        series: Option<&mut ReadSeries>,
    ) -> Option<Leased> {
        if let Some((read, has_intents)) = series.and_then(|series| series.last.take())
            && let Some(eval) = self.ranges.resume_here(read, access)
        {
            if has_intents {
                self.intents.count_reads(eval.descriptor.id(), 1);
            }
            return Some(Leased { eval, has_intents });
        }
        let Some(eval) = self.ranges.begin_here(access) else {
            self.has_missed_lease.store(true, Ordering::Relaxed);
            return None;
        };
        self.admit(eval)
    }

    /// Returns true if a direct read of `key` need not be tried, which saves its latch or its entry
    /// in the timestamp cache. A node that has served all its reads skips the lookup.
    pub(super) fn is_served_elsewhere(&self, key: &[u8], series: Option<&ReadSeries>) -> bool {
        let last = series.and_then(|series| series.last.as_ref());
        self.has_missed_lease.load(Ordering::Relaxed)
            && last.is_none_or(|(read, _)| !read.descriptor.contains_key(key))
            && !self.ranges.may_serve(key)
    }

    /// Returns a snapshot that needs no lease, for reads back to `oldest`, if this replica has one.
    pub(super) fn follow(
        &self,
        range: RangeId,
        (request, txn): (&BatchRequest, &TxnMeta),
        span: (&[u8], &[u8]),
        oldest: Timestamp,
    ) -> Result<Option<Followed>, RangeError> {
        let ts = Timestamp::from_raw(txn.read_ts);
        if request.of_past
            && let Some(snapshot) = self.ranges.look_back(range, span, ts)?
        {
            return Ok(Some(Followed { snapshot, is_closed: true }));
        }
        let snapshot = read_lease::view(self, range, (request, txn), span, oldest)?;
        Ok(snapshot.map(|snapshot| Followed { snapshot, is_closed: false }))
    }

    /// Returns the batch's reading of this node's clock. That of another node says nothing here.
    pub(super) fn observed(&self, request: &BatchRequest) -> Option<Timestamp> {
        let is_any = self.env.mutation(Mutant::ClockOfAnotherNode);
        let own = request.observed.iter().find(|it| it.node_id == self.env.node_id.0 || is_any);
        own.map(|observed| Timestamp::from_raw(observed.ts))
    }

    /// Returns a plain reader at the transaction's read timestamp.
    #[inline]
    pub(super) fn reader<'a>(&self, view: View<'a>, txn: &'a TxnMeta) -> Reader<'a> {
        let global_limit = Timestamp::from_raw(txn.global_limit);
        let within = |local_limit| Uncertainty { global_limit, local_limit };
        let uncertainty = match view {
            View::Followed(Followed { is_closed: true, .. }) => Uncertainty::NONE,
            _ if self.env.mutation(Mutant::IgnoreUncertainty) => Uncertainty::NONE,
            View::Leased(_, Some(ts)) if self.env.mutation(Mutant::ObservedBeforeLease) => {
                within(ts)
            }
            // This node's writes after `ts` were not acknowledged when the transaction began. That
            // says nothing about an earlier leaseholder's, which are all below the lease's start.
            View::Leased(eval, Some(ts)) => within(global_limit.min(ts.max(eval.lease.start_ts()))),
            // A follower's clock says nothing about the leaseholder's writes.
            View::Leased(_, None) | View::Followed(_) => within(global_limit),
        };
        let (snapshot, has_intents) = match view {
            View::Leased(leased, _) => (&leased.snapshot, leased.has_intents),
            View::Followed(followed) => (&followed.snapshot, true),
        };
        Reader {
            snapshot,
            has_intents,
            overlay: &NO_INTENTS,
            txn_id: &txn.id,
            sequence: txn.sequence,
            ignored: &txn.ignored,
            owners: &NO_OWNERS,
            read_ts: Timestamp::from_raw(txn.read_ts),
            uncertainty,
            dead: &[],
            dead_min: self.dead_min,
            lock: None,
        }
    }
}
