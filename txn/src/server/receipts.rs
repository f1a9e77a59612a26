//! Remembers the runs that a range has received from a divided load, so that a new run needs no
//! comparison with the stored keys. The runs of different parts overlap, but share no key.
//!
//! - RECEIPTS-1. Until a load is complete, every version within a span of a ledger's receipts
//!   belongs to a run that has a receipt. A run extends those spans only over keys that it finds
//!   absent under its latch, and any other run in the range discards the ledger.
//! - RECEIPTS-2. A ledger holds for one load, one lease and one descriptor, since another server
//!   may have evaluated runs in between.
//!
//! A pair that was written before is therefore covered by a receipt of its own part. That includes
//! every pair that arrives after the load is complete. Forgetting a ledger costs only time.

use std::collections::VecDeque;

use kv::api::Eval;
use kv::engine::EngineError;

use crate::api::Ingest;
use crate::mvcc::ingest::has_versions;
use crate::sync::Mutex;

const LEDGERS_MAX: usize = 64;
const LEDGER_BYTES_MAX: usize = 128 << 10;

/// A run that was evaluated, and so may have been written. The fields are copies, because slices of
/// the request would keep the whole run in memory.
struct Receipt {
    part: Vec<u8>,
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Receipt {
    fn bytes(&self) -> usize {
        size_of::<Receipt>() + self.part.len() + self.start.len() + self.end.len()
    }
}

/// The receipts of one range, ordered by their first keys.
struct Ledger {
    range: u64,
    /// The load, the lease's sequence number and the descriptor's generation (RECEIPTS-2).
    scope: [u64; 3],
    receipts: Vec<Receipt>,
}

/// A server's ledgers, the least recently used first.
#[derive(Default)]
pub(super) struct Receipts(Mutex<VecDeque<Ledger>>);

/// What a ledger says about the pairs of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    /// None of its keys has a version.
    New,
    /// An earlier run of the same part overlaps it.
    Repeated,
    /// Its span may have versions of any origin.
    Unknown,
}

impl Receipts {
    /// Records a run. Every run must pass here before it is proposed, with its span latched
    /// (RECEIPTS-1).
    pub(super) fn enter(&self, eval: &Eval, ingest: &Ingest) -> Result<Novelty, EngineError> {
        let range = eval.descriptor.range_id;
        let run = &ingest.run;
        // The lock is held across the seeks, so that no other run discards the ledger meanwhile.
        let mut ledgers = self.0.lock().expect("lock poisoned");
        // Each early return leaves the range without a ledger (RECEIPTS-1).
        let at = ledgers.iter().position(|ledger| ledger.range == range);
        let old = at.and_then(|at| ledgers.remove(at));
        let Some(source) = &ingest.source else { return Ok(Novelty::Unknown) };
        let scope = [source.load, eval.lease.sequence, eval.descriptor.generation];
        let old = old.filter(|ledger| ledger.scope == scope);
        let mut receipts = old.map_or_else(Vec::new, |ledger| ledger.receipts);
        let start = &run.start[..];
        let end = &run.end[..];
        let mut covered = start;
        let mut novelty = Novelty::New;
        for receipt in receipts.iter().filter(|it| &it.start[..] < end && start < &it.end[..]) {
            if has_versions(&eval.snapshot, covered, &receipt.start)? {
                return Ok(Novelty::Unknown);
            }
            covered = covered.max(&receipt.end[..]);
            if receipt.part[..] == source.part[..] {
                novelty = Novelty::Repeated;
            }
        }
        if has_versions(&eval.snapshot, covered, end)? {
            return Ok(Novelty::Unknown);
        }
        let at = receipts.partition_point(|receipt| &receipt.start[..] < start);
        let part = source.part.to_vec();
        receipts.insert(at, Receipt { part, start: start.to_vec(), end: end.to_vec() });
        if receipts.iter().map(Receipt::bytes).sum::<usize>() <= LEDGER_BYTES_MAX {
            ledgers.push_back(Ledger { range, scope, receipts });
        }
        if ledgers.len() > LEDGERS_MAX {
            ledgers.pop_front();
        }
        Ok(novelty)
    }
}
