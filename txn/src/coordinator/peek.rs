//! Reads that the commit does not depend on.
//!
//! A peek sees what a plain read sees, including the transaction's own writes, but is not added to
//! the read set. A later change of those keys therefore fails no refresh, and the read timestamp
//! may advance during or after the peek. A caller that needs one consistent state compares
//! [`Txn::read_ts`] before and after.

use bytes::Bytes;

use super::{RowLock, Txn, TxnError};
use crate::mvcc::Order;
use crate::rows::Rows;

impl Txn {
    /// Reads one key without adding it to the read set.
    pub async fn peek(&mut self, key: Bytes) -> Result<Option<Bytes>, TxnError> {
        Ok(self.look_at_many(&[key], RowLock::UPDATE).await?.pop().flatten())
    }

    /// Reads the first `limit` rows of a span without adding it to the read set.
    pub async fn peek_span(
        &mut self,
        span: (Bytes, Bytes),
        limit: usize,
    ) -> Result<Rows, TxnError> {
        self.look_at_rows(span, Order::Ascending, limit, RowLock::UPDATE).await
    }

    /// Adds a span to the read set. The caller must have peeked at it at the current read
    /// timestamp.
    pub fn track_read(&mut self, span: (Bytes, Bytes)) {
        self.note_read(span, None, std::iter::empty());
    }
}
