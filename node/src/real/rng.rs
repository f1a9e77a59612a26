//! Randomness from the operating system.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kv::env::Rng;

use crate::rng::Stream;

/// Each transaction draws its ID, so one stream's lock would serialize a node's point reads.
const STREAMS: usize = 32;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static STREAM: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STREAMS;
}

/// Independent streams of one seed. Each thread always uses the same.
struct Streams(Vec<Aligned>);

/// Keeps streams from sharing a cache line.
#[repr(align(64))]
struct Aligned(Stream);

impl Rng for Streams {
    fn next_u64(&self) -> u64 {
        self.0[STREAM.with(|number| *number)].0.next_u64()
    }
}

/// A generator seeded from the operating system's entropy. Fails only where there is none.
pub fn os_rng() -> io::Result<Arc<dyn Rng>> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(io::Error::other)?;
    let streams = (0..STREAMS as u64).map(|number| Aligned(Stream::new(seed, number)));
    Ok(Arc::new(Streams(streams.collect())))
}
