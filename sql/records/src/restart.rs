//! Ends the claims of a single node's earlier processes, so that no statement waits for them.
//!
//! - RESTART-1. In a store that has never had a peer, every claim that precedes the first session
//!   belongs to a process that has ended. Once the node holds its range leases, its clock is above
//!   all of that process's commits (WATERMARK-2 and WATERMARK-3). Ending the claim now therefore
//!   keeps CLAIM-3.

use std::time::Duration;

use txn::Clock;
use txn::db::{Db, TxnError, TxnHandle, TxnOptions};

use crate::keys;

/// Claims of one kind beyond this number expire as usual.
const MAX_CLAIMS: usize = 10_000;
/// A store that cannot write, such as one on a full disk, must still start.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Ends all schema leases, schema locks and presence records, unless the store has had a peer.
/// Call this before the node's first session or job.
#[txn::boxed]
pub async fn end_earlier_claims(db: &Db, clock: &Clock) -> Result<(), TxnError> {
    let deadline = Some(clock.monotonic() + TIMEOUT);
    let options = TxnOptions { deadline, ..TxnOptions::default() };
    db.run(options, |txn| Box::pin(end_claims(txn, clock.clone()))).await
}

async fn end_claims(txn: &mut TxnHandle, clock: Clock) -> Result<(), TxnError> {
    let mut held = Vec::new();
    for (start, end) in keys::node_claims().into_iter().chain([keys::heartbeats()]) {
        held.extend(txn.scan(start, end, MAX_CLAIMS).await?);
    }
    // Check after the scans, because a node that has just joined may own some of the rows.
    if clock.alone_since().is_none() {
        return Ok(());
    }
    for row in held {
        txn.delete(row.key)?;
    }
    Ok(())
}
