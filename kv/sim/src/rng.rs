//! A seeded stream of numbers.

use std::sync::Mutex;

use kv::env::Rng;

/// A small deterministic generator (SplitMix64).
pub struct Seeded {
    state: Mutex<u64>,
}

impl Seeded {
    /// Creates the stream of this seed.
    pub fn new(seed: u64) -> Self {
        Self { state: Mutex::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)) }
    }

    /// Returns a random index into a slice of this length.
    pub fn index(&self, len: usize) -> usize {
        self.below(len as u64) as usize
    }
}

impl Rng for Seeded {
    fn next_u64(&self) -> u64 {
        let mut state = self.state.lock().expect("lock poisoned");
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
