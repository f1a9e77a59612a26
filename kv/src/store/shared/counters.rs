//! Counts a store's work for `store::stats`. No protocol reads these values.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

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
pub(crate) struct KeySample {
    requests: AtomicU64,
    keys: Mutex<Vec<Vec<u8>>>,
}

impl KeySample {
    /// Records a request by its first key.
    pub(crate) fn note(&self, key: &[u8]) {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let slot = match number < SAMPLE_KEYS {
            true => number,
            // A hash instead of a random number leaves the simulator's schedules unchanged.
            false => (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % (number + 1),
        };
        if slot >= SAMPLE_KEYS {
            return;
        }
        let key = &key[..key.len().min(KEY_BYTES)];
        let mut keys = self.keys.lock().expect("lock poisoned");
        match keys.get_mut(slot as usize) {
            Some(old) => key.clone_into(old),
            None if number < SAMPLE_KEYS => keys.push(key.to_vec()),
            None => {}
        }
    }

    /// Returns and resets the number of requests and their sample.
    pub(crate) fn take(&self) -> (u64, Vec<Vec<u8>>) {
        let mut keys = self.keys.lock().expect("lock poisoned");
        (self.requests.swap(0, Ordering::Relaxed), std::mem::take(&mut *keys))
    }
}
