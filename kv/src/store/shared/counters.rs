//! Counts a store's work for `store::stats`. No protocol reads these values.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::range::load::Sample;

/// Keys in a sample.
const SAMPLE_KEYS: u64 = 512;
/// Longer keys are truncated.
const KEY_BYTES: usize = 48;

/// Totals of the Raft log's writer.
#[derive(Default)]
pub(crate) struct LogCounters {
    pub(crate) bytes: AtomicU64,
    pub(crate) syncs: AtomicU64,
    pub(crate) sync_micros: AtomicU64,
}

impl LogCounters {
    /// Records a flush, with its duration if it synced.
    pub(crate) fn note(&self, bytes: usize, sync: Option<Duration>) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if let Some(time) = sync {
            self.syncs.fetch_add(1, Ordering::Relaxed);
            self.sync_micros.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
        }
    }
}

/// A reservoir sample of the keys that a store serves, across all its ranges.
#[derive(Default)]
pub(crate) struct KeySample(Sample<SAMPLE_KEYS>);

impl KeySample {
    /// Records a request by its first key.
    pub(crate) fn note(&self, key: &[u8]) {
        self.0.note(&key[..key.len().min(KEY_BYTES)], &[]);
    }

    /// Returns and resets the number of requests and their sample.
    pub(crate) fn take(&self) -> (u64, Vec<Vec<u8>>) {
        let (requests, spans) = self.0.take();
        (requests, spans.into_iter().map(|(key, _)| key.into()).collect())
    }
}
