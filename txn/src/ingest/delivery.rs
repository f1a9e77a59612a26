//! Delivers one run to the ranges that hold its keys.

use std::sync::Arc;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::engine::Run;
use kv::mutant::Mutant;

use super::{Checksum, Existing, IngestError, Ingested};
use crate::api::{BatchRequest, ErrorKind, Ingest, RequestKind, TxnMeta};
use crate::coordinator::sender::{Backoff, Sender, request};
use crate::coordinator::{TxnError, new_id};

/// Operation timeouts that a run may go without progress. Repeating a whole load costs far more
/// than waiting for a failover.
const TIMEOUTS: u32 = 3;

/// Writes `run`, dividing it at range boundaries. `stamp` identifies it across retries.
pub(super) async fn deliver(
    sender: Sender,
    run: Run,
    stamp: Timestamp,
    fixed_fence: Option<Timestamp>,
    existing: Existing,
) -> Result<Ingested, IngestError> {
    let (env, time_limit) = (&sender.env, sender.config.op_timeout * TIMEOUTS);
    let id = new_id(env);
    let (mut deadline, mut backoff) = (sender.deadline_in(time_limit), Backoff::new());
    let (mut pending, mut totals) = (vec![run], Ingested::default());
    let mut fence = fixed_fence.unwrap_or(stamp);
    while let Some(run) = pending.pop() {
        let range = sender.lookup(&run.start, deadline).await.map_err(TxnError::from_send)?;
        // A request goes to one range. Both parts keep the stamp, so either recognises what an
        // earlier delivery of the whole run wrote.
        if range.end < run.end {
            let skipped = usize::from(env.mutation(Mutant::RunCutAtRangeEnd));
            pending.extend(divide(&run, |key| key < &range.end[..])?.skip(skipped));
            continue;
        }
        let accept_equal = existing == Existing::AcceptEqual;
        let ingest = Ingest { run: run.clone(), stamp: stamp.raw(), accept_equal };
        let batch = Arc::new(batch(&sender, &id, fence, ingest));
        let failure = match sender.send(range, batch, true, deadline).await {
            // Resending is safe even after an unknown outcome (I3 of `command::ingest`).
            Err(SendError::Moved | SendError::Unknown) => TxnError::Unavailable,
            Err(error) => return Err(TxnError::from_send(error).into()),
            Ok(mut answer) => match answer.response.error {
                None => {
                    let result = answer.response.responses.pop().and_then(|one| one.ingested);
                    let result = result.ok_or(TxnError::Unavailable)?;
                    if let Some(key) = result.duplicate {
                        return Err(IngestError::Duplicate { key });
                    }
                    let max_ts = Timestamp::from_raw(answer.response.write_ts);
                    let checksum = Checksum(result.checksum);
                    totals.merge(Ingested { count: run.count, bytes: run.bytes, checksum, max_ts });
                    // The limit is for a run that makes no progress.
                    deadline = sender.deadline_in(time_limit);
                    continue;
                }
                // The deleted versions that move to the history do not fit into the command.
                Some(error) if error.kind() == ErrorKind::TooLarge && run.count > 1 => {
                    let mut left = 0..run.count / 2;
                    pending.extend(divide(&run, |_| left.next().is_some())?);
                    continue;
                }
                Some(error) if error.kind() == ErrorKind::Waiting => TxnError::LockTimeout,
                Some(error) if error.kind() == ErrorKind::RetryAt => {
                    // Garbage collection has passed the fence. A caller's fence must hold, because
                    // it stops a replaced runner. The run's own only stops late deliveries, so a
                    // new attempt can take a new one.
                    if fixed_fence.is_some() {
                        return Err(TxnError::TooOld.into());
                    }
                    fence = env.clock.now();
                    TxnError::TooOld
                }
                Some(error) => return Err(TxnError::from_server(&error).into()),
            },
        };
        if !backoff.pause(env, deadline).await {
            return Err(failure.into());
        }
        pending.push(run);
    }
    Ok(totals)
}

/// Returns the right part of a run and then the left part, the order for a stack.
fn divide(
    run: &Run,
    is_left: impl FnMut(&[u8]) -> bool,
) -> Result<impl Iterator<Item = Run>, TxnError> {
    let sides = run.partition(is_left).map_err(|error| TxnError::Invalid(error.to_string()))?;
    Ok(sides.into_iter().rev().flatten())
}

fn batch(sender: &Sender, id: &Bytes, fence: Timestamp, ingest: Ingest) -> BatchRequest {
    let (id, ts, write_ts) = (id.clone(), fence.raw(), ingest.stamp);
    BatchRequest {
        txn: Some(TxnMeta { id, min_ts: ts, read_ts: ts, write_ts, ..TxnMeta::default() }),
        requests: vec![request(RequestKind::Ingest(Box::new(ingest)))],
        max_wait_ms: Some(sender.config.lock_poll.as_millis() as u32),
        ..BatchRequest::default()
    }
}
