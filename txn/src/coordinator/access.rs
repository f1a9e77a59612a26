//! The reads of a statement. Each names its keys and its [`Access`].

use std::ops::Range;

use bytes::Bytes;

use super::error::TxnError;
use super::policy::Validate;
use super::read::SpanPage;
use super::row_lock::RowLock;
use super::{Isolation, TxnHandle, bound};
use crate::api::{MAX_KEY_BYTES, ReadFor, Row};
use crate::mvcc::Order;
use crate::rows::Rows;

/// What a read does besides returning its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It joins the read set.
    Plain,
    /// Nothing. Its rows need not be valid at the commit, or consistent across pages.
    Peek,
    /// It is a peek for a caller that will take this lock on some of the rows. If the lock skips, the
    /// read omits the rows with conflicting locks.
    Look(RowLock),
    /// It locks until the transaction ends, and returns the newest versions. A skipped key has no
    /// value. An error may leave some keys locked.
    Lock(RowLock),
}

impl Access {
    /// Locks exclusively, and waits for conflicting locks.
    pub const FOR_UPDATE: Access = Access::Lock(RowLock::UPDATE);

    /// Returns the lock that the read takes.
    fn lock(self) -> Option<RowLock> {
        match self {
            Access::Lock(lock) => Some(lock),
            Access::Plain | Access::Peek | Access::Look(_) => None,
        }
    }

    /// Returns the lock that a read outside the read set prepares.
    fn look(self) -> Option<RowLock> {
        match self {
            Access::Peek => Some(RowLock::UPDATE),
            Access::Look(lock) => Some(lock),
            Access::Plain | Access::Lock(_) => None,
        }
    }
}

/// What the commit checks in place of a lock (see [`TxnHandle::get_unlocked`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unlocked {
    /// No other transaction has written the key below the commit.
    Read,
    /// No other transaction has written the key at all, because it justifies another write
    /// (ISOLATION-5).
    Kept,
}

impl TxnHandle {
    /// The value of a key, by a plain read.
    #[kv::boxed]
    pub async fn get(&mut self, key: Bytes) -> Result<Option<Bytes>, TxnError> {
        self.read(key, Access::Plain).await
    }

    /// The first `limit` rows of `[start, end)`, ascending, by a plain read.
    #[kv::boxed]
    pub async fn scan(
        &mut self,
        start: Bytes,
        end: Bytes,
        limit: usize,
    ) -> Result<Vec<Row>, TxnError> {
        Ok(self.read_span((start, end), Order::Ascending, limit, Access::Plain).await?.to_vec())
    }

    /// The first `limit` rows of a span, ascending, by [`Access::Peek`].
    pub async fn peek_span(
        &mut self,
        span: (Bytes, Bytes),
        limit: usize,
    ) -> Result<Rows, TxnError> {
        self.read_span(span, Order::Ascending, limit, Access::Peek).await
    }

    /// The value of a key, if it has one.
    pub async fn read(&mut self, key: Bytes, access: Access) -> Result<Option<Bytes>, TxnError> {
        match access {
            Access::Peek | Access::Look(_) => {
                return Ok(self.read_many(&[key], access).await?.pop().flatten());
            }
            // No such key can have been written.
            Access::Plain if key.len() > MAX_KEY_BYTES => return Ok(None),
            Access::Plain | Access::Lock(_) => self.begin_read(access, [&key])?,
        }
        let read = self.read_key(key, access.lock()).await;
        self.settle(read)
    }

    /// Returns the values of `keys` in order, batching the requests by range.
    #[kv::boxed]
    pub async fn read_many(
        &mut self,
        keys: &[Bytes],
        access: Access,
    ) -> Result<Vec<Option<Bytes>>, TxnError> {
        // Only a lock on an overlong key is an error.
        let is_checked = |key: &&Bytes| access.lock().is_some() || key.len() <= MAX_KEY_BYTES;
        self.begin_read(access, keys.iter().filter(is_checked))?;
        let read = self.read_keys(keys, access.lock(), access.look()).await;
        self.settle(read).map(|read| read.values)
    }

    /// Returns the first `limit` rows of a span in `order`. A lock covers no absent key, and may cover
    /// further rows if buffered writes fill the limit.
    #[kv::boxed]
    pub async fn read_span(
        &mut self,
        (start, end): (Bytes, Bytes),
        order: Order,
        limit: usize,
        access: Access,
    ) -> Result<Rows, TxnError> {
        self.begin_read(access, [])?;
        let span = (bound(start), bound(end));
        let read = self.read_rows(span, order, limit, access.lock(), access.look()).await;
        self.settle(read)
    }

    /// Reads the start of each span, ascending, batching the requests by range. Returns about `limit`
    /// rows of each, or fewer, and the part of the span that remains unread. At least one span
    /// makes progress.
    #[kv::boxed]
    pub async fn scan_spans(
        &mut self,
        spans: &[Range<Bytes>],
        limit: usize,
    ) -> Result<Vec<SpanPage>, TxnError> {
        self.begin_read(Access::Plain, [])?;
        let spans = spans.iter().map(|span| bound(span.start.clone())..bound(span.end.clone()));
        let read = self.read_spans(spans.collect(), limit).await;
        self.settle(read)
    }

    /// Optimistically reads an uncontended key in place of locking it. Returns `None` if a lock is
    /// needed. A conflict before the commit forces a retry, which should lock the key.
    pub fn get_unlocked(
        &mut self,
        key: &Bytes,
        check: Unlocked,
    ) -> Result<Option<Option<Bytes>>, TxnError> {
        self.begin_read(Access::FOR_UPDATE, [key])?;
        let is_allowed = self.isolation == Isolation::Serializable || self.locks.are_optional;
        // The leaseholder does not see buffered writes.
        if !is_allowed || self.buffer.get(key).is_some() {
            return Ok(None);
        }
        // The commit validates the read in place of a lock, at every level (ISOLATION-1).
        let read = self.with(Validate::AtCommit).read_here(key, ReadFor::Write);
        self.locks.turns += 1;
        if read.is_some() && check == Unlocked::Kept {
            self.locks.kept.insert(key.clone());
        }
        Ok(read)
    }

    /// Prepares for a read, which must end with `settle` unless it locks.
    pub(super) fn begin_read<'k>(
        &mut self,
        access: Access,
        keys: impl IntoIterator<Item = &'k Bytes>,
    ) -> Result<(), TxnError> {
        if access.lock().is_some() {
            self.ensure_writes()?;
        }
        self.ensure_open()?;
        self.ensure_no_span_deletion()?;
        keys.into_iter().try_for_each(super::check_key)?;
        self.set_visible_sequence(self.policy.own_writes.until);
        // A lock uses the transaction's timestamp (TXN-SNAPSHOT-1).
        if access.lock().is_none() {
            self.select_snapshot();
        }
        Ok(())
    }
}
