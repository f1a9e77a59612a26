//! The state of an INSERT or COPY that may ingest its rows.

use std::sync::Arc;

use futures::future::BoxFuture;
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;
use txn::db::TxnHandle;

use super::inserter::Inserter;
use super::writer::BulkWriter;

/// Chooses how a load writes its rows.
pub trait Stager: Send + Sync {
    /// Returns the phase that follows a large first batch.
    fn stage<'f>(&'f self, txn: &'f mut TxnHandle) -> BoxFuture<'f, SqlResult<Phase>>;
}

/// How a load writes its rows.
pub enum Phase {
    /// The size of the first batch will decide.
    Undecided,
    /// Into staged indexes.
    Ingesting(Box<BulkWriter>),
    /// Into the table's own indexes, as sorted runs.
    Inserting(Box<Inserter>),
    /// Row by row.
    Intents,
}

/// A statement's load. It outlives the executions of the batches of a COPY.
pub struct Load {
    stager: Arc<dyn Stager>,
    threshold: usize,
    /// How it writes its rows.
    pub phase: Phase,
    /// The number of rows that the writer has received.
    pub(crate) rows: u64,
}

impl Load {
    /// A first batch of this size is ingested, however few rows it has.
    pub const THRESHOLD_BYTES: usize = 8 << 20;

    /// Creates a load that ingests if its first batch has `threshold` rows.
    pub fn new(stager: Arc<dyn Stager>, threshold: usize) -> Box<Self> {
        Box::new(Load { stager, threshold, phase: Phase::Undecided, rows: 0 })
    }

    /// Returns the row limit of the next batch, if it is the first.
    pub fn first_batch(&self) -> Option<usize> {
        matches!(self.phase, Phase::Undecided).then_some(self.threshold)
    }

    /// Chooses between ingestion and intents, if `batch` is the first.
    pub(crate) async fn decide(&mut self, batch: &[Row], txn: &mut TxnHandle) -> SqlResult<()> {
        let Some(threshold) = self.first_batch() else { return Ok(()) };
        self.phase = Phase::Intents;
        let bytes: usize = batch.iter().map(|row| row_bytes(row)).sum();
        if batch.len() >= threshold || bytes >= Self::THRESHOLD_BYTES {
            self.phase = self.stager.stage(txn).await?;
        }
        Ok(())
    }
}
