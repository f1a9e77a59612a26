//! The typed calls that a leaseholder serves. A gateway on the same node makes them directly, and
//! another node's request is decoded into them (`server::decode`).

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::RangeError;
use smallvec::SmallVec;

use super::{
    BatchError, Commit, ContendedLock, Draw, Drawn, LockMode, LockNumbers, ReadSeries, Scan, Span,
    TxnMeta,
};
use crate::rows::Rows;

/// The call has had no effect on a key, because it would have to wait: for a latch, a lock, a later
/// timestamp or the lease. A batch does that, and also reports any error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MustWait;

/// The transaction that makes a plain read.
pub struct ReadBy<'a> {
    /// The transaction.
    pub txn: &'a TxnMeta,
    /// Its first reading of the leaseholder's clock.
    pub observed: Option<Timestamp>,
    /// The earlier reads whose admission this one may share.
    pub series: Option<&'a mut ReadSeries>,
}

/// What a transaction does with a key that it reads without a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFor {
    /// It only uses the value.
    Value,
    /// It writes the key or relies on it, and its commit validates the read. The key must have no
    /// holder and no newer version.
    Write,
}

/// What a lock protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOn {
    /// A key that may have versions.
    Row,
    /// A key that is never written, so that it needs no lookup.
    Name,
}

/// Why a transaction releases its locks on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unlock {
    /// It needs none of them, and has sent no request that could still take one.
    Unused,
    /// It has returned to a savepoint, which undoes these locks.
    RolledBack(LockNumbers),
    /// It has ended.
    Ended,
}

/// The result of a scan.
pub struct Scanned {
    /// All rows of `covered`, in the scan's order.
    pub rows: Rows,
    /// The part of the span that was read, which is not empty.
    pub covered: Span,
}

/// The values of some keys, in their order.
pub type Values = SmallVec<[Option<Bytes>; 2]>;

/// The commit timestamp, or why the leaseholder has not committed.
pub type Committed = Result<Timestamp, BatchError>;

/// A node's transaction server.
pub trait Leaseholder: Send + Sync {
    /// Reads a key.
    fn read(
        &self,
        by: ReadBy<'_>,
        key: &Bytes,
        purpose: ReadFor,
    ) -> Result<Option<Bytes>, MustWait>;

    /// Reads ascending keys. Returns the values of the first ones, up to a range that must wait.
    fn read_many(&self, by: ReadBy<'_>, keys: &[Bytes]) -> Vec<Option<Bytes>>;

    /// Reads keys in any order within a half-open span of one range. Returns the rows that exist.
    /// The timestamp cache may record the whole span.
    fn read_rows(
        &self,
        by: ReadBy<'_>,
        span: (&Bytes, &Bytes),
        keys: &[&[u8]],
    ) -> Result<Rows, MustWait>;

    /// Reads a span of one range, without locks. It may cover less than the span even if it has
    /// not reached its limit.
    fn scan(&self, by: ReadBy<'_>, scan: Scan) -> Result<Scanned, MustWait>;

    /// Reads a span of one range as a scan with a lock mode does. If it must wait, it has still locked
    /// the keys that it has appended to `locked` (SERVER-2).
    fn scan_locking(
        &self,
        by: ReadBy<'_>,
        scan: Scan,
        locked: &mut Vec<Bytes>,
    ) -> Result<Scanned, MustWait>;

    /// Reads the ascending keys of the first one's range without a lock. A key counts as absent if a lock
    /// in `mode` would skip it.
    fn look(&self, by: ReadBy<'_>, keys: &[Bytes], mode: LockMode) -> Result<Values, MustWait>;

    /// Reads ascending keys, takes an unreplicated lock on each, and appends their values to `found`.
    /// It ends with the first key's range, or before a key that must wait. The earlier values in
    /// `found` count as locks of the same bulk operation.
    fn lock(
        &self,
        txn: &TxnMeta,
        keys: &[Bytes],
        mode: LockMode,
        on: LockOn,
        found: &mut Values,
    ) -> Result<(), MustWait>;

    /// Releases a transaction's unreplicated locks on a key.
    fn unlock(&self, txn: &TxnMeta, key: &Bytes, why: Unlock) -> Result<(), MustWait>;

    /// Draws from a stock.
    fn draw(&self, draw: &Draw) -> Result<Drawn, MustWait>;

    /// Commits in one phase on the anchor's `range`, and waits for the log. A refusal has the same
    /// meaning as that of a batch. The future may be dropped, and the outcome is then unknown.
    fn commit<'a>(
        self: Arc<Self>,
        range: RangeId,
        commit: &'a Commit,
    ) -> BoxFuture<'a, Result<Committed, RangeError>>;

    /// Returns the range of this node's replica that has a key, whoever holds its lease.
    fn local_range(&self, key: &[u8]) -> Option<Arc<RangeDescriptor>>;

    /// Returns whether this node has the lease of a key, which may have expired.
    fn has_lease(&self, key: &[u8]) -> bool;

    /// Lists the locks that requests on this node wait for, for diagnostics.
    fn contended_locks(&self) -> Vec<ContendedLock>;
}
