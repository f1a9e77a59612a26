//! Counts the entries that compactions pass, and ends a long compaction when the engine closes.
//!
//! A compaction filter is the only code of ours that lsm-tree calls during a compaction. It does not
//! see tombstones.

#![expect(clippy::disallowed_methods, reason = "the real engine has real threads")]

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fjall::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

/// A compaction reports after this many entries.
const STEP: u64 = 1_024;
/// How long a closing engine lets its compactions run. The next start deletes their files.
const CLOSING_TIME: Duration = Duration::from_secs(2);

/// The state that all compactions of an engine share.
#[derive(Default)]
pub(crate) struct Meter {
    entries: AtomicU64,
    deadline: OnceLock<Instant>,
    /// See [`crate::FjallOptions::compaction_pause`].
    pause: Duration,
}

impl Meter {
    pub(crate) fn new(pause: Duration) -> Arc<Meter> {
        Arc::new(Meter { pause, ..Meter::default() })
    }

    pub(crate) fn factory(self: &Arc<Self>) -> Arc<dyn Factory> {
        Arc::new(Counter { meter: self.clone(), entries: 0 })
    }

    /// The entries that compactions have read since the engine was opened, in steps.
    pub(crate) fn entries(&self) -> u64 {
        self.entries.load(Ordering::Relaxed)
    }

    /// Makes the compactions fail that do not end soon.
    pub(crate) fn close(&self) {
        self.deadline.get_or_init(|| Instant::now() + CLOSING_TIME);
    }
}

struct Counter {
    meter: Arc<Meter>,
    entries: u64,
}

impl Factory for Counter {
    fn name(&self) -> &str {
        "meter"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Counter { meter: self.meter.clone(), entries: 0 })
    }
}

impl CompactionFilter for Counter {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        let Meter { entries, deadline, pause } = &*self.meter;
        self.entries += 1;
        if self.entries == STEP || !pause.is_zero() {
            entries.fetch_add(std::mem::take(&mut self.entries), Ordering::Relaxed);
            if deadline.get().is_some_and(|deadline| Instant::now() > *deadline) {
                return Err(io::Error::other("the store is closing").into());
            }
            if !pause.is_zero() {
                std::thread::sleep(*pause);
            }
        }
        Ok(Verdict::Keep)
    }
}
