//! Deletes a span of any size, with one transaction and one range tombstone per segment.

use std::ops::Range;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::keys::successor;

use crate::coordinator::config::TxnOptions;
use crate::coordinator::sender::{Backoff, Sender};
use crate::coordinator::{Txn, TxnError, TxnHandle, bulk};

/// Attempts at a range tombstone before keys are deleted individually.
const ATTEMPTS: u32 = 8;
/// Keys that one transaction deletes individually.
const KEYS: usize = 2_000;

/// See [`crate::db::Db::clear_span`].
pub(crate) async fn clear_span(sender: &Sender, span: Range<Bytes>) -> Result<Timestamp, TxnError> {
    let mut start = span.start;
    let mut max_ts = Timestamp::ZERO;
    let mut failures = 0;
    let mut backoff = Backoff::new();
    while start < span.end {
        let deadline = sender.deadline_in(sender.config.op_timeout);
        let range = sender.lookup(&start, deadline).await.map_err(TxnError::from_send)?;
        // The leaseholder scans the keys under a range tombstone, within one request's time.
        let status = sender.routing().status(start.clone()).await;
        let range = status.map_or(range, |status| status.segment_at(&start).descriptor);
        // A range tombstone needs a one-phase commit, and so a single range.
        let part = start.clone()..range.end.min(span.end.clone());
        match Box::pin(delete(sender, part, failures < ATTEMPTS)).await {
            Ok((next, ts)) => {
                // After a batch of individual deletions, try a range tombstone only once.
                failures = if failures < ATTEMPTS { 0 } else { ATTEMPTS - 1 };
                start = next;
                max_ts = max_ts.max(ts);
                backoff = Backoff::new();
            }
            Err(error) if error.is_retry() && failures < 2 * ATTEMPTS => {
                failures += 1;
                backoff.pause(&sender.env, deadline).await;
            }
            Err(error) => return Err(error),
        }
    }
    // A leaseholder's clock may be ahead. The caller's next read or load must be above the
    // deletions.
    sender.env.clock.reach(max_ts).await;
    Ok(max_ts)
}

/// Deletes a prefix of `span`. Returns the end of that prefix and the commit timestamp.
async fn delete(
    sender: &Sender,
    Range { start, mut end }: Range<Bytes>,
    as_a_whole: bool,
) -> Result<(Bytes, Timestamp), TxnError> {
    let mut txn = Txn(TxnHandle::begin(sender.clone(), TxnOptions::default()));
    if as_a_whole {
        bulk::delete_spans(&mut txn, [(start, end.clone())])?;
    } else {
        let rows = txn.scan(start, end.clone(), KEYS).await?;
        if let Some(last) = rows.get(KEYS - 1) {
            end = successor(&last.key);
        }
        rows.into_iter().try_for_each(|row| txn.delete(row.key))?;
    }
    Ok((end, txn.commit().await?))
}
