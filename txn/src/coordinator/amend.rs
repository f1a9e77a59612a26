//! Sends amendments (`server::command::amend`). They take effect at once, and no rollback undoes them.

use bytes::Bytes;
use kv::clock::Timestamp;

use super::TxnHandle;
use super::error::TxnError;
use super::sender::{Piece, request};
use crate::api::{Amend, BatchRequest, ErrorKind, MAX_VALUE_BYTES, RequestKind};

/// How often a batch waits at the leaseholder for the owner of an intent.
const MAX_WAITS: usize = 3;

impl Piece for Amend {
    fn start(&self) -> &Bytes {
        &self.key
    }
    fn size(&self) -> usize {
        // The command may also hold the version that moves to the history.
        2 * (self.key.len() + self.value.len())
    }
}

/// Replaces values that the transaction has read with equivalent ones, without waiting for locks
/// and without failing other transactions. The keys must ascend. The transaction sees the new
/// values once it has advanced to the returned timestamp, and commits above it.
///
/// Also returns the requests that were refused, in order: those for keys that this transaction
/// has written, or that another has written since the snapshot or keeps writing.
#[kv::boxed]
pub async fn amend(
    txn: &mut TxnHandle,
    all: Vec<Amend>,
) -> Result<(Timestamp, Vec<Amend>), TxnError> {
    txn.ensure_open()?;
    let (mut refused, mut pending): (Vec<_>, Vec<_>) = all.into_iter().partition(|amend| {
        txn.buffer.get(&amend.key).is_some()
            || txn.is_in_flight(&amend.key)
            || amend.value.len() > MAX_VALUE_BYTES
    });
    let meta = txn.state.meta.clone();
    let mut written = Timestamp::ZERO;
    let max_wait_ms = Some(txn.sender.config.lock_poll.as_millis() as u32);
    let batch = |amends: &[Amend]| BatchRequest {
        txn: Some(meta.clone()),
        requests: amends.iter().map(|it| request(RequestKind::Amend(it.clone()))).collect(),
        max_wait_ms,
        ..BatchRequest::default()
    };
    for _ in 0..MAX_WAITS {
        pending.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        let sent = std::mem::take(&mut pending);
        let answers = txn.sender.fan_out(sent, txn.fan_out_deadline(), batch).await;
        for (amends, answer) in answers.map_err(TxnError::from_send)? {
            let response = answer.response;
            match &response.error {
                None => {
                    written = written.max(Timestamp::from_raw(response.write_ts));
                    let outcomes = amends.into_iter().zip(&response.responses);
                    refused.extend(outcomes.filter(|(_, it)| it.skipped).map(|(it, _)| it));
                }
                Some(error) if error.kind() == ErrorKind::Waiting => pending.extend(amends),
                // The replaced versions are larger than the new ones.
                Some(error) if error.kind() == ErrorKind::TooLarge => refused.extend(amends),
                Some(error) => return txn.settle(Err(TxnError::from_server(error))),
            }
        }
    }
    refused.append(&mut pending);
    refused.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    txn.sender.env.clock.reach(written).await;
    if !txn.state.is_historical() {
        txn.state.forward_writes(written);
    }
    Ok((written, refused))
}
