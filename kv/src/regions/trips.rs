//! Counts the round trips between nodes, and between regions, that a statement waits for.
//!
//! A [`Meter`] is current on a thread while the future that it measures is polled. It therefore
//! covers all the statement's transactions and local evaluations, and no function passes it on.
//!
//! A [`Trip`] notes the count at its start, and at its end raises the count to that plus its own
//! length. The count is thus the longest chain of trips, and concurrent trips count once.
//!
//! Work that runs in another task, or for several statements, has a meter of its own. A statement
//! counts what that meter gains during a [`Wait`].

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use futures::future::BoxFuture;

thread_local! {
    static CURRENT: RefCell<Meter> = const { RefCell::new(Meter::OFF) };
}

/// Numbers of round trips in sequence. A round of consensus counts as one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trips {
    /// Those to another node.
    pub nodes: u64,
    /// Those to another region.
    pub regions: u64,
}

impl Trips {
    /// At most one round trip.
    pub fn one(leaves_node: bool, leaves_region: bool) -> Trips {
        Trips { nodes: leaves_node.into(), regions: leaves_region.into() }
    }

    /// These trips, followed by `more`.
    #[must_use]
    pub fn then(self, more: Trips) -> Trips {
        Trips { nodes: self.nodes + more.nodes, regions: self.regions + more.regions }
    }

    /// What a meter has gained since it showed `earlier`.
    #[must_use]
    pub fn since(self, earlier: Trips) -> Trips {
        Trips { nodes: self.nodes - earlier.nodes, regions: self.regions - earlier.regions }
    }
}

/// A running count of [`Trips`]. Clones share it.
#[derive(Clone, Debug)]
pub struct Meter {
    /// The foreground's count, and one for each kind of [`Background`] work.
    counts: Option<Arc<[[AtomicU64; 2]; 5]>>,
    index: usize,
}

impl Default for Meter {
    fn default() -> Self {
        Meter { counts: Some(Arc::default()), index: 0 }
    }
}

/// Makes the outer meter current again, also after a panic.
struct Restore(Meter);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, &mut self.0));
    }
}

impl Meter {
    /// A meter that counts nothing and never becomes current.
    pub const OFF: Meter = Meter { counts: None, index: 0 };

    fn current() -> Meter {
        CURRENT.with_borrow(Meter::clone)
    }

    fn enter(&self) -> Restore {
        Restore(CURRENT.replace(self.clone()))
    }

    /// The round trips so far.
    pub fn count(&self) -> Trips {
        let Some(counts) = &self.counts else { return Trips::default() };
        let [nodes, regions] = &counts[self.index];
        Trips { nodes: nodes.load(Relaxed), regions: regions.load(Relaxed) }
    }

    /// Runs `work` with this meter as the current one.
    pub fn measure<F: Future + Unpin>(self, mut work: F) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let _outer = self.counts.is_some().then(|| self.enter());
            Pin::new(&mut work).poll(context)
        })
    }

    /// Begins a trip on this meter.
    pub fn begin(self) -> Trip {
        Trip { start: self.count(), meter: self }
    }

    /// Begins to wait for the work that this meter measures.
    pub fn wait(&self) -> Wait {
        Wait { waiter: Trip::begin(), work: self.clone().begin() }
    }

    /// The reverse of [`Meter::wait`]: those who wait for this meter wait for the current work.
    pub fn lead(&self) -> Wait {
        Wait { waiter: self.clone().begin(), work: Trip::begin() }
    }
}

/// An operation that may leave the node. It does not count unless it ends.
pub struct Trip {
    meter: Meter,
    start: Trips,
}

impl Trip {
    /// Begins a trip on the current meter, if there is one.
    pub fn begin() -> Trip {
        Meter::current().begin()
    }

    /// Records that the operation took `round_trips` in sequence, including any that its parts have
    /// recorded.
    pub fn end(&self, round_trips: Trips) {
        if let Some(counts) = &self.meter.counts {
            let ([nodes, regions], end) = (&counts[self.meter.index], self.start.then(round_trips));
            nodes.fetch_max(end.nodes, Relaxed);
            regions.fetch_max(end.regions, Relaxed);
        }
    }

    /// What the meter has gained since the start, or `None` without a meter.
    pub fn so_far(&self) -> Option<Trips> {
        self.meter.counts.is_some().then(|| self.meter.count().since(self.start))
    }
}

/// A wait for work that has another meter. It ends when dropped.
#[must_use]
pub struct Wait {
    waiter: Trip,
    work: Trip,
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.waiter.end(self.work.so_far().unwrap_or_default());
    }
}

/// The work that a session starts in other tasks, and may wait for later.
#[derive(Clone, Copy)]
pub enum Background {
    /// Scans that read ahead.
    Scans = 1,
    /// Pipelined writes and ingestion.
    Writes,
    /// The replication of row locks.
    Locks,
    /// The release of locks and intents.
    Cleanup,
}

impl Background {
    /// The current session's meter for this work.
    pub fn meter(self) -> Meter {
        Meter { index: self as usize, ..Meter::current() }
    }

    /// Measures a task that is about to be spawned.
    pub fn task(self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let meter = self.meter();
        if meter.counts.is_some() { Box::pin(meter.measure(task)) } else { task }
    }

    /// Begins to wait for such tasks.
    pub fn wait(self) -> Wait {
        self.meter().wait()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const FAR: Trips = Trips { nodes: 1, regions: 1 };

    #[test]
    fn the_longest_chain_of_trips_counts() {
        let meter = Meter::default();
        let outer = meter.enter();
        let (short, long) = (Trip::begin(), Trip::begin());
        long.end(Trips { nodes: 2, regions: 0 });
        short.end(FAR);
        Trip::begin().end(FAR);
        drop(outer);
        Trip::begin().end(FAR);
        assert_eq!((meter.count(), Trip::begin().so_far()), (Trips { nodes: 3, regions: 2 }, None));
    }

    #[test]
    fn background_work_counts_only_while_it_is_awaited() {
        let meter = Meter::default();
        let _outer = meter.enter();
        let run = |kind: Background| {
            kind.task(Box::pin(async { Trip::begin().end(FAR) })).now_or_never().unwrap();
        };
        run(Background::Writes);
        let wait = Background::Writes.wait();
        run(Background::Writes);
        run(Background::Cleanup);
        drop(wait);
        assert_eq!(meter.count(), FAR);
    }
}
