//! A leaseholder on the gateway's node whose commits a test can watch and disturb.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use kv::api::{Routing, SendError};
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{RangeError, RangeErrorReason};
use txn::api::{
    Commit, Committed, ContendedLock, Draw, Drawn, Leaseholder, LockMode, LockOn, MustWait, ReadBy,
    ReadFor, Scan, Scanned, TxnMeta, Unlock, Values,
};
use txn::rows::Rows;

use crate::LocalCluster;

impl LocalCluster {
    /// Returns this node's leaseholder. Unlike the server's own, it lists each commit in
    /// [`LocalCluster::sent`], and lets it meet the faults of [`LocalCluster::meet`].
    pub fn watched_leaseholder(self: &Arc<Self>) -> Weak<dyn Leaseholder> {
        Arc::<Self>::downgrade(self)
    }

    fn leaseholder(&self) -> Arc<dyn Leaseholder> {
        self.server().local_server().upgrade().expect("the cluster keeps its server")
    }
}

impl Leaseholder for LocalCluster {
    fn commit<'a>(
        self: Arc<Self>,
        _: RangeId,
        commit: &'a Commit,
    ) -> BoxFuture<'a, Result<Committed, RangeError>> {
        let (range, batch) = (self.range_of(&commit.txn.anchor), Arc::new(commit.to_batch()));
        let deadline = self.env.clock.monotonic() + Duration::from_secs(3_600);
        let refusal = |reason: RangeErrorReason| RangeError {
            reason: reason as i32,
            ..RangeError::default()
        };
        let sent = Routing::send(&*self, range, batch, false, deadline);
        sent.map(move |answer| match answer {
            Ok((answer, _)) => {
                let record = answer.responses.last().and_then(|last| last.record.as_ref());
                let ts = Timestamp::from_raw(record.map_or(0, |record| record.commit_ts));
                Ok(answer.error.map_or(Ok(ts), Err))
            }
            Err(SendError::Unknown) => Err(refusal(RangeErrorReason::Unknown)),
            Err(_) => Err(refusal(RangeErrorReason::Unavailable)),
        })
        .boxed()
    }

    fn read(
        &self,
        by: ReadBy<'_>,
        key: &Bytes,
        purpose: ReadFor,
    ) -> Result<Option<Bytes>, MustWait> {
        self.leaseholder().read(by, key, purpose)
    }

    fn read_many(&self, by: ReadBy<'_>, keys: &[Bytes]) -> Vec<Option<Bytes>> {
        self.leaseholder().read_many(by, keys)
    }

    fn read_rows(
        &self,
        by: ReadBy<'_>,
        span: (&Bytes, &Bytes),
        keys: &[&[u8]],
    ) -> Result<Rows, MustWait> {
        self.leaseholder().read_rows(by, span, keys)
    }

    fn scan(&self, by: ReadBy<'_>, scan: Scan) -> Result<Scanned, MustWait> {
        self.leaseholder().scan(by, scan)
    }

    fn lock(
        &self,
        txn: &TxnMeta,
        keys: &[Bytes],
        mode: LockMode,
        on: LockOn,
        found: &mut Values,
    ) -> Result<(), MustWait> {
        self.leaseholder().lock(txn, keys, mode, on, found)
    }

    fn scan_locking(
        &self,
        by: ReadBy<'_>,
        scan: Scan,
        locked: &mut Vec<Bytes>,
    ) -> Result<Scanned, MustWait> {
        self.leaseholder().scan_locking(by, scan, locked)
    }

    fn look(&self, by: ReadBy<'_>, keys: &[Bytes], mode: LockMode) -> Result<Values, MustWait> {
        self.leaseholder().look(by, keys, mode)
    }

    fn unlock(&self, txn: &TxnMeta, key: &Bytes, why: Unlock) -> Result<(), MustWait> {
        self.leaseholder().unlock(txn, key, why)
    }

    fn draw(&self, draw: &Draw) -> Result<Drawn, MustWait> {
        self.leaseholder().draw(draw)
    }

    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>> {
        self.leaseholder().local_range(key)
    }

    fn has_lease(&self, key: &[u8]) -> bool {
        self.leaseholder().has_lease(key)
    }

    fn contended_locks(&self) -> Vec<ContendedLock> {
        self.leaseholder().contended_locks()
    }
}
