//! Counts a transaction's reads, for EXPLAIN ANALYZE.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::FutureExt;

use super::TxnHandle;
use super::sender::Sender;
use crate::api::Response;
use crate::processor::ScanPiece;

/// What a transaction has read from ranges. See [`crate::db::ReadLog::exchange`].
#[derive(Clone, Debug, Default)]
pub struct ReadLog {
    /// The IDs of the ranges that answered.
    pub ranges: BTreeSet<u64>,
    /// The number of successful batches, local or remote.
    pub requests: u64,
    /// The number of keys read.
    pub keys: u64,
    /// The size of the returned keys, values and outputs of processed scans.
    pub bytes: u64,
    /// The number of rows that processed scans read. They also count as `keys`.
    pub processed_rows: u64,
    /// How many of them came from a column cache.
    pub cached_rows: u64,
}

impl ReadLog {
    /// Adds the reads of another log.
    pub fn add(&mut self, other: &ReadLog) {
        self.ranges.extend(&other.ranges);
        self.requests += other.requests;
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.processed_rows += other.processed_rows;
        self.cached_rows += other.cached_rows;
    }

    pub(super) fn note_piece(&mut self, piece: &ScanPiece) {
        self.keys += u64::from(piece.rows);
        self.bytes += piece.output.bytes() as u64;
        self.processed_rows += u64::from(piece.rows);
        self.cached_rows += u64::from(piece.cached_rows);
    }

    pub(super) fn note_batch(&mut self, range: u64, responses: &[Response]) {
        self.ranges.insert(range);
        self.requests += 1;
        for rows in responses.iter().filter_map(|response| response.clone().into_rows()) {
            rows.iter().for_each(|(key, value)| self.note_row(key, value));
        }
    }

    pub(super) fn note_read_here(&mut self, sender: &Sender, key: &Bytes, value: Option<&Bytes>) {
        self.note_reads_here(sender, [(key, value)].into_iter());
    }

    /// Counts one request for each range of the ascending keys. A local call bypasses routing, so a
    /// range is known only if its route is cached.
    pub(super) fn note_reads_here<'r>(
        &mut self,
        sender: &Sender,
        rows: impl Iterator<Item = (&'r Bytes, Option<&'r Bytes>)>,
    ) {
        let deadline = sender.deadline_in(sender.config.op_timeout);
        let mut last = None;
        for (key, value) in rows {
            let range = sender.lookup(key, deadline).now_or_never().and_then(Result::ok);
            let range = range.map(|range| range.range_id);
            self.ranges.extend(range);
            self.requests += u64::from(last.replace(range) != Some(range));
            value.iter().for_each(|value| self.note_row(key, value));
        }
    }

    pub(super) fn note_row(&mut self, key: &[u8], value: &[u8]) {
        self.keys += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }
}

impl ReadLog {
    /// Counts subsequent reads in `log`, and returns the previous log. `None` stops the counting.
    pub fn exchange(txn: &mut TxnHandle, log: Option<Box<ReadLog>>) -> Option<Box<ReadLog>> {
        std::mem::replace(&mut txn.read_log, log)
    }
}
