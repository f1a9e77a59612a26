//! Lets several transactions read at one timestamp.
//!
//! A transaction normally advances its read timestamp when it meets a newer version. One that
//! shares its snapshot does not: it ignores newer versions in plain reads, and fails if it locks
//! one.

use kv::clock::Timestamp;

use super::error::TxnError;
use super::{Isolation, Txn, TxnHandle};

/// Fixes the read timestamp and returns it. At READ COMMITTED, later statements still see newer
/// data.
///
/// The snapshot first advances past the uncertainty interval, so that it contains every commit
/// acknowledged before the transaction began. This waits for at most the maximum clock offset.
/// If earlier reads have changed by then, the transaction must be retried.
#[kv::boxed]
pub async fn export(txn: &mut TxnHandle) -> Result<Timestamp, TxnError> {
    txn.ensure_open()?;
    if txn.state.is_uncertain() {
        let advanced = txn.end_uncertainty().await;
        txn.settle(advanced)?;
    }
    txn.has_exported = true;
    // Importers must see what the exporter sees, so its snapshot may no longer advance.
    if txn.isolation != Isolation::ReadCommitted {
        txn.state.share(txn.read_ts());
    }
    Ok(txn.read_ts())
}

/// Reads at a timestamp that another transaction has exported. Allowed only before the first
/// read, lock or write.
#[kv::boxed]
pub async fn import(txn: &mut Txn, ts: Timestamp) -> Result<(), TxnError> {
    txn.ensure_open()?;
    if txn.has_read() || !txn.buffer.is_empty() || txn.heartbeater.is_some() {
        return Err(TxnError::Invalid("a snapshot was imported after the first read".into()));
    }
    // The exporter's clock may be ahead. Reading in the future would push writers there.
    txn.sender.env.clock.reach(ts).await;
    txn.gc_guard = Some(txn.sender.running.enter(ts, txn.scope));
    txn.state.share(ts);
    Ok(())
}
