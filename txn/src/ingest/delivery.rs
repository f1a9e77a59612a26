//! Delivers one run to the ranges that hold its keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv::api::SendError;
use kv::clock::Timestamp;
use kv::engine::Run;
use kv::mutant::Mutant;

use super::{Checksum, Existing, IngestError, Ingested};
use crate::api::{BatchRequest, ErrorKind, Ingest, RequestKind, RunSource, TxnMeta};
use crate::coordinator::sender::{Backoff, Sender, request};
use crate::coordinator::{TxnError, new_id};

/// Operation timeouts that a run may go without progress. Repeating a whole load costs far more
/// than waiting for a failover.
const TIMEOUTS: u32 = 3;
/// The most range boundaries at which a run is cut at once. Each may take a lookup.
const CUTS_MAX: u64 = 64;

/// Writes `run`, dividing it at range boundaries. `stamp` identifies it across retries.
pub(super) async fn deliver(
    sender: Sender,
    run: Run,
    stamp: Timestamp,
    fixed_source_ts: Option<Timestamp>,
    existing: Existing,
    source: Option<RunSource>,
) -> Result<Ingested, IngestError> {
    let env = &sender.env;
    let time_limit = sender.config.op_timeout * TIMEOUTS;
    let id = new_id(env);
    let mut deadline = sender.deadline_in(time_limit);
    let mut backoff = Backoff::new();
    let mut pending = vec![run];
    let mut totals = Ingested::default();
    let mut source_ts = fixed_source_ts.unwrap_or(stamp);
    while let Some(run) = pending.pop() {
        let range = sender.lookup(&run.start, deadline).await.map_err(TxnError::from_send)?;
        // A request goes to one range. All pieces keep the stamp, so each recognises what an
        // earlier delivery of the whole run wrote.
        if range.end < run.end {
            let mut pieces = divide_by_range(&sender, &run, range.end.clone(), deadline).await?;
            if env.mutation(Mutant::RunCutAtRangeEnd) {
                pieces.truncate(1);
            }
            pending.extend(pieces.into_iter().rev());
            continue;
        }
        let accept_equal = existing == Existing::AcceptEqual;
        let source = source.clone();
        let ingest = Ingest { run: run.clone(), stamp: stamp.raw(), accept_equal, source };
        let batch = Arc::new(batch(&sender, &id, source_ts, ingest));
        let failure = match sender.send(range, batch, true, deadline).await {
            // Resending is safe even after an unknown outcome (COMMAND-INGEST-3).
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
                    let mut numbers = 0..run.count;
                    let halves = divide(&run, |_| numbers.next() == Some(run.count / 2))?;
                    pending.extend(halves.into_iter().rev());
                    continue;
                }
                Some(error) if error.kind() == ErrorKind::Waiting => TxnError::LockTimeout,
                Some(error) if error.kind() == ErrorKind::RetryAt => {
                    // Garbage collection has passed the source timestamp. A caller's source timestamp must hold, because
                    // it stops a replaced runner. The run's own only stops late deliveries, so a
                    // new attempt can take a new one.
                    if fixed_source_ts.is_some() {
                        return Err(TxnError::TooOld.into());
                    }
                    source_ts = env.clock.now();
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

/// Cuts a run at `bound` and the following range boundaries. One cut at a time would encode the
/// rest of the run again for each range.
async fn divide_by_range(
    sender: &Sender,
    run: &Run,
    mut bound: Bytes,
    deadline: Duration,
) -> Result<Vec<Run>, TxnError> {
    let mut bounds = Vec::new();
    while bound < run.end && (bounds.len() as u64) < run.count.min(CUTS_MAX) {
        let next = sender.lookup(&bound, deadline).await.map_err(TxnError::from_send)?.end;
        bounds.push(std::mem::replace(&mut bound, next));
    }
    let mut ahead = &bounds[..];
    divide(run, |key| {
        let passed = ahead.iter().take_while(|bound| &bound[..] <= key).count();
        ahead = &ahead[passed..];
        passed > 0
    })
}

fn divide(run: &Run, starts_piece: impl FnMut(&[u8]) -> bool) -> Result<Vec<Run>, TxnError> {
    run.split(starts_piece).map_err(|error| TxnError::Invalid(error.to_string()))
}

fn batch(sender: &Sender, id: &Bytes, source_ts: Timestamp, ingest: Ingest) -> BatchRequest {
    let id = id.clone();
    let ts = source_ts.raw();
    let write_ts = ingest.stamp;
    BatchRequest {
        txn: Some(TxnMeta { id, min_ts: ts, read_ts: ts, write_ts, ..TxnMeta::default() }),
        requests: vec![request(RequestKind::Ingest(Box::new(ingest)))],
        max_wait_ms: Some(sender.config.lock_poll.as_millis() as u32),
        ..BatchRequest::default()
    }
}
