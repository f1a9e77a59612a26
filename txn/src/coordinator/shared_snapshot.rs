//! Snapshots that several transactions share.
//!
//! A transaction normally advances its read timestamp when it meets a newer version. One that
//! shares its snapshot does not: it ignores newer versions in plain reads, and fails if it locks
//! one.

use kv::clock::Timestamp;

use super::{Isolation, Txn, TxnError};

impl Txn {
    /// Fixes the read timestamp and returns it. At READ COMMITTED, later statements still see newer
    /// data.
    ///
    /// The snapshot first advances past the uncertainty interval, so that it contains every commit
    /// acknowledged before the transaction began. This waits for at most the maximum clock offset.
    /// If earlier reads have changed by then, the transaction must be retried.
    pub async fn export_snapshot(&mut self) -> Result<Timestamp, TxnError> {
        self.ensure_open()?;
        if self.state.is_uncertain() {
            let advanced = self.end_uncertainty().await;
            self.settle(advanced)?;
        }
        if self.isolation != Isolation::ReadCommitted {
            self.state.share(self.read_ts());
        }
        Ok(self.read_ts())
    }

    /// Reads at a timestamp that another transaction has exported. Allowed only before the first
    /// read, lock or write.
    pub async fn import_snapshot(&mut self, ts: Timestamp) -> Result<(), TxnError> {
        self.ensure_open()?;
        if self.has_read() || !self.buffer.is_empty() || self.heartbeater.is_some() {
            return Err(TxnError::Invalid("a snapshot was imported after the first read".into()));
        }
        self.sender.env.clock.reach(ts).await;
        self.runs = Some(self.sender.running.enter(ts));
        self.state.share(ts);
        Ok(())
    }
}
