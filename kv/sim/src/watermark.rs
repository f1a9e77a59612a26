//! A watermark that survives the end of a process, but no reboot.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use kv::clock::{Timestamp, WatermarkStore};

/// The watermark of one simulated machine.
#[derive(Default)]
pub struct SimWatermark {
    value: Mutex<Option<Timestamp>>,
    is_retired: AtomicBool,
}

impl SimWatermark {
    /// Loses the value.
    pub fn reboot(&self) {
        *self.value.lock().expect("lock poisoned") = None;
    }

    /// Returns whether the store has had a peer.
    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }
}

impl WatermarkStore for SimWatermark {
    fn load(&self) -> Option<Timestamp> {
        *self.value.lock().expect("lock poisoned")
    }

    fn save(&self, watermark: Timestamp) -> io::Result<()> {
        *self.value.lock().expect("lock poisoned") = Some(watermark);
        Ok(())
    }

    fn retire(&self) -> io::Result<()> {
        self.reboot();
        self.is_retired.store(true, Ordering::Relaxed);
        Ok(())
    }
}
