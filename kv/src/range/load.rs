//! Counts a range's requests and samples their key spans.
//!
//! Uses reservoir sampling (Vitter's algorithm R), with a hash of the request number in place of a
//! random number.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use smallvec::SmallVec;

use crate::ids::NodeId;

/// Requests in a sample.
const SAMPLE: u64 = 64;

/// A sampled key. Most need no allocation.
type Key = SmallVec<[u8; 24]>;

/// The requests to a range of this store.
#[derive(Debug, Default)]
pub struct Load {
    pub(crate) requests: Sample,
    /// The requests that write, which many reads would crowd out of one sample.
    pub(crate) writes: Sample,
    /// The spans from some requests to the next request of the same statement.
    pub(crate) steps: Sample,
    /// Requests from other nodes since the store was opened.
    foreign: AtomicU64,
    /// Bytes that scans have read since the store was opened.
    read: AtomicU64,
    /// Evaluations that continued a request, since the store was opened.
    continued: AtomicU64,
    /// The store's own commands, such as membership changes, since it was opened.
    commands: AtomicU64,
    /// Write batches proposed since the store was opened.
    batches: AtomicU64,
    /// The size at which the last attempt to split the range found no key, or zero.
    pub(crate) unsplittable_bytes: AtomicU64,
}

/// The half-open span of a request's keys.
pub type RequestSpan = (Bytes, Bytes);

/// A count of requests, and the spans of up to `SIZE` of them.
#[derive(Debug, Default)]
pub(crate) struct Sample<const SIZE: u64 = SAMPLE> {
    requests: AtomicU64,
    /// The requests that [`Sample::take`] has returned. It changes under the lock of `sample`.
    taken: AtomicU64,
    sample: Mutex<Vec<[Key; 2]>>,
}

fn spans(sample: &[[Key; 2]]) -> Vec<RequestSpan> {
    sample
        .iter()
        .map(|span| span.each_ref().map(|key| Bytes::copy_from_slice(key)).into())
        .collect()
}

impl<const SIZE: u64> Sample<SIZE> {
    /// Records a request for a half-open span. Returns whether it entered the sample.
    pub(crate) fn note(&self, start: &[u8], end: &[u8]) -> bool {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let place = match number < SIZE {
            true => number,
            // Pseudorandom but deterministic.
            false => (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % (number + 1),
        };
        if place >= SIZE {
            return false;
        }
        let asked = [start, end].map(Key::from_slice);
        let mut sample = self.sample.lock().expect("lock poisoned");
        match sample.get_mut(place as usize) {
            Some(other) => *other = asked,
            None => sample.push(asked),
        }
        true
    }

    /// How many requests there were since this was called last, and a sample of them.
    pub(crate) fn take(&self) -> (u64, Vec<RequestSpan>) {
        let mut sample = self.sample.lock().expect("lock poisoned");
        let requests = self.requests.swap(0, Ordering::Relaxed);
        self.taken.fetch_add(requests, Ordering::Relaxed);
        (requests, spans(&std::mem::take(&mut *sample)))
    }

    /// Returns the number of requests since the store was opened, which never falls.
    pub(crate) fn total(&self) -> u64 {
        let _sample = self.sample.lock().expect("lock poisoned");
        self.taken.load(Ordering::Relaxed) + self.requests.load(Ordering::Relaxed)
    }

    /// Returns the sample so far.
    pub(crate) fn peek(&self) -> Vec<RequestSpan> {
        spans(&self.sample.lock().expect("lock poisoned"))
    }
}

impl Load {
    /// Records a request for a half-open span.
    pub(crate) fn note(&self, start: &[u8], end: &[u8]) {
        let is_sampled = self.requests.note(start, end);
        STATEMENT.with_borrow_mut(|statement| {
            let Some(Statement { sampled }) = statement else { return };
            let range = std::ptr::from_ref(self).addr();
            if let Some((_, [first, last])) = sampled.take_if(|(own, _)| *own == range) {
                self.steps.note(start.min(&first[..]), end.max(&last[..]));
            }
            if is_sampled {
                *sampled = Some((range, [start, end].map(Key::from_slice)));
            }
        });
    }

    /// Counts requests from another node.
    pub fn note_foreign(&self, count: u64) {
        self.foreign.fetch_add(count, Ordering::Relaxed);
    }

    /// How many requests of other nodes there have been.
    pub fn foreign(&self) -> u64 {
        self.foreign.load(Ordering::Relaxed)
    }

    /// Counts the bytes that a scan has read.
    pub fn note_read(&self, bytes: u64) {
        self.read.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes that scans have read.
    pub fn read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    /// Counts an evaluation that continued a request. As a request of its own it would look local.
    pub fn note_continued(&self) {
        self.continued.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of evaluations that continued a request.
    pub fn continued(&self) -> u64 {
        self.continued.load(Ordering::Relaxed)
    }

    /// Counts one of the store's own commands, which the range's tracker takes for a request.
    pub fn note_command(&self) {
        self.commands.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of the store's own commands.
    pub fn commands(&self) -> u64 {
        self.commands.load(Ordering::Relaxed)
    }

    /// Counts a proposed write batch.
    pub fn note_batch(&self) {
        self.batches.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of proposed write batches.
    pub fn batches(&self) -> u64 {
        self.batches.load(Ordering::Relaxed)
    }
}

/// The requests to a range during some checks.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) count: u64,
    pub(crate) requests: Vec<RequestSpan>,
    pub(crate) writes: Vec<RequestSpan>,
    pub(crate) steps: Vec<RequestSpan>,
}

/// Counts the requests that a split at `key` would divide.
pub(crate) fn spanning(sample: &[RequestSpan], key: &Bytes) -> usize {
    sample.iter().filter(|(start, end)| start < key && key < end).count()
}

/// Returns the split key that best balances the sample. Returns `None` if a side would get less
/// than a quarter, as with a single hot key or full scans.
pub fn fair_cut(sample: &[RequestSpan]) -> Option<Bytes> {
    let rate = |cut: &Bytes| {
        let left = sample.iter().filter(|(_, end)| end <= cut).count();
        let right = sample.iter().filter(|(start, _)| start >= cut).count();
        (left.min(right), cut.clone())
    };
    let best = sample.iter().map(|(start, _)| rate(start)).max_by_key(|(least, _)| *least);
    best.filter(|(least, _)| *least > 0 && 4 * least >= sample.len()).map(|(_, cut)| cut)
}

struct Statement {
    /// Its latest request if that was sampled, with the address of the range's [`Load`].
    sampled: Option<(usize, [Key; 2])>,
}

thread_local! {
    /// The statement that this thread is polling.
    static STATEMENT: RefCell<Option<Statement>> = const { RefCell::new(None) };
    /// The node of the client for which this thread is working, if that is another one.
    static GATEWAY: Cell<Option<NodeId>> = const { Cell::new(None) };
}

/// Runs `work`, and records that its requests belong together. Each lookup of a join has one key,
/// so the requests alone would not show that a split divides the statement.
pub fn as_statement<F: Future + Unpin>(mut work: F) -> impl Future<Output = F::Output> + Unpin {
    let mut own = Some(Statement { sampled: None });
    std::future::poll_fn(move |context| {
        let outer = STATEMENT.replace(own.take());
        let polled = Pin::new(&mut work).poll(context);
        own = STATEMENT.replace(outer);
        polled
    })
}

/// Runs `work` for a client of `gateway`. Placement must not take its requests for those of this node's
/// clients.
pub fn for_gateway<F: Future + Unpin>(
    gateway: NodeId,
    mut work: F,
) -> impl Future<Output = F::Output> + Unpin {
    std::future::poll_fn(move |context| {
        let outer = GATEWAY.replace(Some(gateway));
        let polled = Pin::new(&mut work).poll(context);
        GATEWAY.set(outer);
        polled
    })
}

/// Returns the node of the running [`for_gateway`], if any.
pub(crate) fn gateway() -> Option<NodeId> {
    GATEWAY.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u64) -> Bytes {
        Bytes::copy_from_slice(&n.to_be_bytes())
    }

    #[test]
    fn sample_covers_all_requests_since_the_last_scan() {
        let load: Sample = Sample::default();
        for _ in 0..2 {
            for n in 0..10_000 {
                load.note(&key(n), &key(n + 1));
            }
            let (requests, sample) = load.take();
            assert_eq!((requests, sample.len()), (10_000, 64));
            let late = sample.iter().filter(|(start, _)| *start >= key(5_000)).count();
            assert!((16..=48).contains(&late), "{late} of the second half");
        }
        assert_eq!(load.take(), (0, Vec::new()));
    }

    #[test]
    fn split_key_leaves_load_on_both_sides() {
        let even: Vec<_> = (0..60).map(|n| (key(n), key(n + 1))).collect();
        assert_eq!(fair_cut(&even), Some(key(30)));
        let one_key: Vec<_> = (0..60).map(|_| (key(7), key(8))).collect();
        assert_eq!(fair_cut(&one_key), None);
        let everything: Vec<_> = (0..60).map(|n| (key(n), key(100))).collect();
        assert_eq!(fair_cut(&everything), None);
        // A hot key, with a third of the requests before it.
        let hot: Vec<_> = (0..60).map(|n| (key(n.min(20)), key(n.min(20) + 1))).collect();
        assert_eq!(fair_cut(&hot), Some(key(20)));
        assert_eq!(fair_cut(&[]), None);
    }
}
