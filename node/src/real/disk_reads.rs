//! Keeps reads that wait for the disk from occupying the runtime's worker threads.
//!
//! The engine cannot tell in advance whether a read will miss the caches, and handing a worker's
//! tasks to another thread costs more than a cached read. So reads are timed. While many are slow,
//! each reader first hands its worker's tasks to a thread of the runtime's blocking pool.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use kv_fjall::ReadPool;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// A read that takes longer has probably waited for the disk.
const SLOW: Duration = Duration::from_micros(200);
/// A slow read adds this to the score and a fast one subtracts 1, so the score rises when more
/// than one read in nine is slow.
const SLOW_WEIGHT: u32 = 8;
/// Reads use the pool from this score on. An occasional preemption does not reach it.
const POOLED_FROM: u32 = 64;
const MAX_SCORE: u32 = 256;
/// Pooled reads at a time. Further reads block their worker.
const THREADS: usize = 64;

/// The read pool of one node.
#[derive(Debug)]
pub(crate) struct DiskReads {
    score: AtomicU32,
    threads: Semaphore,
}

impl Default for DiskReads {
    fn default() -> Self {
        DiskReads { score: AtomicU32::new(0), threads: Semaphore::new(THREADS) }
    }
}

impl DiskReads {
    fn is_disk_bound(&self) -> bool {
        self.score.load(Relaxed) >= POOLED_FROM
    }

    fn record(&self, took: Duration) {
        // A lost update is harmless. With warm caches nothing is written.
        let score = self.score.load(Relaxed);
        if took > SLOW {
            self.score.store((score + SLOW_WEIGHT).min(MAX_SCORE), Relaxed);
        } else if score > 0 {
            self.score.store(score - 1, Relaxed);
        }
    }
}

impl ReadPool for DiskReads {
    fn run(&self, read: &mut dyn FnMut()) {
        let mut timed = || {
            let begun = Instant::now();
            read();
            self.record(begun.elapsed());
        };
        if self.is_disk_bound()
            && let Ok(runtime) = Handle::try_current()
            && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
            && let Ok(_thread) = self.threads.try_acquire()
        {
            tokio::task::block_in_place(timed);
        } else {
            timed();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Condvar, Mutex};

    use super::*;

    #[test]
    fn only_frequent_slow_reads_use_the_pool() {
        let reads = DiskReads::default();
        for (one_in, is_pooled) in [(100, false), (4, true), (100, false)] {
            for read in 0..1_000 {
                reads.record(if read % one_in == 0 { SLOW * 2 } else { Duration::ZERO });
            }
            assert_eq!(reads.is_disk_bound(), is_pooled, "one in {one_in}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn more_reads_than_workers_wait_for_the_disk_at_once() {
        let reads = Arc::new(DiskReads::default());
        (0..20).for_each(|_| reads.run(&mut || std::thread::sleep(SLOW * 2)));
        let disk = Arc::new((Mutex::new(0), Condvar::new()));
        let readers = [(); 8].map(|()| {
            let (reads, disk) = (reads.clone(), disk.clone());
            let mut wait_for_all = move || {
                let mut waiting = disk.0.lock().unwrap();
                *waiting += 1;
                disk.1.notify_all();
                let all = disk.1.wait_timeout_while(waiting, Duration::from_secs(60), |n| *n < 8);
                assert_eq!(*all.unwrap().0, 8);
            };
            tokio::spawn(async move { reads.run(&mut wait_for_all) })
        });
        futures::future::try_join_all(readers).await.unwrap();
    }
}
