//! Estimates the size of a span.

use std::ops::Range;

use bytes::Bytes;

use super::Txn;
use super::error::TxnError;

/// Rows that are read at a time.
const PORTION: usize = 1_000;

impl Txn {
    /// Returns the bytes of keys and values in a span. Fully covered ranges contribute their
    /// leaseholder's count, which includes uncollected versions. At most two partly covered ranges
    /// are scanned.
    pub async fn bytes_in(&mut self, span: Range<Bytes>) -> Result<u64, TxnError> {
        let (mut bytes, mut next) = (0, span.start);
        while next < span.end {
            let status = self.sender.routing().status(next.clone()).await;
            let status = status.map_err(TxnError::from_send)?;
            let range = status.descriptor;
            let end = range.end.clone().min(span.end.clone());
            bytes += match range.start == next && range.end == end {
                true => status.bytes,
                false => self.bytes_read(next..end.clone()).await?,
            };
            next = end;
        }
        Ok(bytes)
    }

    async fn bytes_read(&mut self, span: Range<Bytes>) -> Result<u64, TxnError> {
        let (mut bytes, mut next) = (0, span.start);
        loop {
            let rows = self.scan(next, span.end.clone(), PORTION).await?;
            bytes += rows.iter().map(|row| (row.key.len() + row.value.len()) as u64).sum::<u64>();
            match rows.last().filter(|_| rows.len() == PORTION) {
                Some(last) => next = kv::keys::successor(&last.key),
                None => return Ok(bytes),
            }
        }
    }
}
