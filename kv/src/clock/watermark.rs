//! A close upper bound on the timestamps that a node without peers has used.
//!
//! Leases and the durable clock bound lie seconds ahead, because each renewal costs a sync. A
//! restart that waited for them would be slow, and one that skipped past them would move the clock
//! further ahead each time. The *watermark* lies only [`LEAD`] ahead. It needs no sync: the
//! operating system keeps it when the process dies, and it is void once the machine has restarted.
//!
//! - WATERMARK-1. A stored watermark is at or above every timestamp at which any process of the
//!   store has served a read, proposed a write, closed a range or started a lease.
//! - WATERMARK-2. A process that finds a watermark continues its clock above it. It may then
//!   replace its predecessors' leases at once: they have ended, and served nothing later.
//! - WATERMARK-3. A process that finds none waits for those leases and for the durable bound. It
//!   stores a watermark only when it holds every lease, since its clock has then passed all earlier
//!   use.
//! - WATERMARK-4. The lead is added to physical time, never to a timestamp, so restarts do not add
//!   it up.
//! - WATERMARK-5. A store gives up its watermark, durably and for good, before it admits its first
//!   peer.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use super::timestamp::Timestamp;

/// How far the watermark is ahead of physical time. A busy node stores it once in this time.
const LEAD: Duration = Duration::from_millis(20);

/// Keeps the watermark from one process to the next.
pub trait WatermarkStore: Send + Sync {
    /// Returns the last value saved, or `None` if a later one may have been lost.
    fn load(&self) -> Option<Timestamp>;
    /// On success, no later process loads a lower value.
    fn save(&self, watermark: Timestamp) -> io::Result<()>;
    /// Records that the store has had a peer. On success, no later process loads a value.
    fn retire(&self) -> io::Result<()>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The timestamps of earlier processes are unknown (WATERMARK-3).
    Recovering,
    Recording,
    Retired,
}

/// The watermark of one process.
pub(crate) struct Watermark {
    store: Arc<dyn WatermarkStore>,
    /// The value that the previous process left.
    pub(crate) inherited: Option<Timestamp>,
    /// Precedes every transaction of this process.
    pub(super) started: OnceLock<Timestamp>,
    /// Timestamps up to this one are covered. It changes only under the lock of `phase`.
    limit: AtomicU64,
    phase: Mutex<Phase>,
}

impl Watermark {
    pub(super) fn new(store: Arc<dyn WatermarkStore>) -> Self {
        let inherited = store.load();
        let phase = if inherited.is_some() { Phase::Recording } else { Phase::Recovering };
        let limit = AtomicU64::new(inherited.unwrap_or_default().raw());
        Watermark { store, inherited, started: OnceLock::new(), limit, phase: Mutex::new(phase) }
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.phase.lock().expect("lock poisoned")
    }

    fn limit(&self) -> Timestamp {
        Timestamp::from_raw(self.limit.load(Ordering::Acquire))
    }

    pub(super) fn is_retired(&self) -> bool {
        self.limit().raw() == u64::MAX
    }

    pub(crate) fn is_recovering(&self) -> bool {
        *self.phase() == Phase::Recovering
    }

    /// Raises the watermark to `ts` at least (WATERMARK-1, WATERMARK-4).
    pub(super) fn cover(&self, ts: Timestamp, steady_ms: impl FnOnce() -> u64) -> io::Result<()> {
        if ts <= self.limit() {
            return Ok(());
        }
        let ahead = Timestamp::from_wall_ms(steady_ms()).saturating_add(LEAD);
        let phase = self.phase();
        if ts > self.limit() {
            let next = ahead.max(ts.next_millisecond());
            if *phase == Phase::Recording {
                self.store.save(next)?;
            }
            self.limit.store(next.raw(), Ordering::Release);
        }
        Ok(())
    }

    /// Starts to store the watermark, which must cover the present by now (WATERMARK-3).
    pub(crate) fn record(&self) -> io::Result<()> {
        let mut phase = self.phase();
        if *phase == Phase::Recovering {
            *phase = Phase::Recording;
            self.store.save(self.limit())?;
        }
        Ok(())
    }

    /// See WATERMARK-5.
    pub(super) fn retire(&self) -> io::Result<()> {
        let mut phase = self.phase();
        if *phase != Phase::Retired {
            self.store.retire()?;
            *phase = Phase::Retired;
            self.limit.store(u64::MAX, Ordering::Release);
        }
        Ok(())
    }
}
