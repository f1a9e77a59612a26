//! Stocks: the values of a counter that a commit has reserved and that no caller has drawn yet.
//!
//! The stored counter stands at the last reserved value. The leaseholder counts the stock down in
//! memory, so a draw needs no consensus. Only the callers know which value a unit stands for.
//!
//! - STOCK-1. A stock belongs to one version of its key. Any other write of the key voids it.
//! - STOCK-2. A new lease starts with only the stocks that its transfer carries. No unit is
//!   therefore drawn twice, and a failover skips the remaining ones.
//! - STOCK-3. A stock exists only once its version is committed. A draw may therefore pass the
//!   latches of that commit, but not those of a later one.
//! - STOCK-4. A refill inherits the units that remain when it commits. Until then its latch stands in
//!   for those of draws, which go on from the old stock.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;

use super::ServerState;
use super::view::Leased;
use crate::api::{Draw, Drawn};
use crate::concurrency::{Passes, Predecessor};
use crate::mvcc::{self, Version, intent};
use crate::sync::{Mutex, MutexGuard};

/// A node with more stocks drops the oldest.
const MAX_STOCKS: usize = 10_000;
/// The most stocks that a lease transfer carries.
const MAX_CARRIED: usize = 1_000;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Stock {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    /// The timestamp of its version.
    #[prost(fixed64, tag = "2")]
    pub(super) version: u64,
    #[prost(uint64, tag = "3")]
    pub(super) units: u64,
    #[prost(uint64, tag = "4")]
    pub(super) label: u64,
}

/// The value that a refill replaces. The refill must drop it before its latch (STOCK-4).
pub(super) type Refill = Arc<Bytes>;

struct Entry {
    stock: Stock,
    refill: Weak<Bytes>,
}

type Entries = BTreeMap<Bytes, Entry>;

/// The stocks that are not empty.
#[derive(Default)]
pub(super) struct Stocks(Mutex<Entries>);

impl Stocks {
    fn all(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().expect("lock poisoned")
    }

    /// Adds a stock. With `refill`, it inherits the units of the one that it replaces.
    pub(super) fn insert(&self, mut stock: Stock, refill: Option<Refill>) {
        // A slice would keep its whole message in memory.
        stock.key = Bytes::copy_from_slice(&stock.key);
        let mut all = self.all();
        if let Some((old, refill)) = all.get(&stock.key).zip(refill)
            && old.refill.ptr_eq(&Arc::downgrade(&refill))
        {
            stock.units = stock.units.saturating_add(old.stock.units);
        }
        all.insert(stock.key.clone(), Entry { stock, refill: Weak::new() });
        if all.len() > MAX_STOCKS
            && let Some(oldest) = all.values().min_by_key(|it| it.stock.version)
        {
            let key = oldest.stock.key.clone();
            all.remove(&key);
        }
    }

    /// Announces the refill of a version's stock, if that has the label. The caller holds a write latch.
    pub(super) fn begin_refill(&self, key: &Bytes, of: &Version, label: u64) -> Option<Refill> {
        let mut all = self.all();
        let entry = all
            .get_mut(key)
            .filter(|it| it.stock.version == of.ts.raw() && it.stock.label == label)?;
        let refill = Arc::new(of.value.clone()?);
        entry.refill = Arc::downgrade(&refill);
        Some(refill)
    }

    /// Answers a draw without a latch, if a refill holds one (STOCK-4). The caller has an evaluation
    /// under the lease.
    pub(super) fn serve_during_refill(&self, draw: &Draw) -> Option<Drawn> {
        let mut all = self.all();
        let entry = all.get(&draw.key)?;
        let value = Bytes::clone(&*entry.refill.upgrade()?);
        let version = entry.stock.version;
        Some(Drawn { value, stock: take(&mut all, draw, version)? })
    }

    /// Returns the commits that a draw need not wait for (STOCK-3).
    pub(super) fn passes(&self, key: &Bytes) -> Passes {
        let version = self.all().get(key).map(|it| Timestamp::from_raw(it.stock.version));
        version.map_or(Passes::Nothing, Passes::UpTo)
    }

    /// Returns a span's stocks for a lease transfer.
    pub(super) fn within(&self, start: &Bytes, end: &Bytes) -> Vec<Stock> {
        let all = self.all();
        all.range(start.clone()..end.clone())
            .take(MAX_CARRIED)
            .map(|it| it.1.stock.clone())
            .collect()
    }

    pub(super) fn clear(&self, start: &Bytes, end: &Bytes) {
        self.all().retain(|key, _| !(start..end).contains(&key));
    }
}

impl ServerState {
    /// Answers a draw. The caller holds a latch on its key, and has `passed` these commits.
    pub(super) fn serve_draw(
        &self,
        draw: &Draw,
        eval: &Leased,
        passed: &[Predecessor],
    ) -> Result<Option<Drawn>, EngineError> {
        // The intent may be committed already, which voids the stock (STOCK-1).
        if eval.has_intents && intent::get(&eval.snapshot, &draw.key)?.is_some() {
            return Ok(None);
        }
        let erased_at = mvcc::erased_at(&eval.snapshot, &draw.key)?;
        let stored = self.latched_version(eval, &draw.key, passed)?.map(|it| (it.ts, it.value));
        let commits = passed.iter().map(Predecessor::commit);
        let unapplied =
            commits.filter_map(|it| Some((it.ts, it.write_of(&draw.key)?.value.clone())));
        let newest = unapplied.chain(stored).max_by_key(|(ts, _)| *ts);
        Ok(newest.filter(|(ts, _)| *ts > erased_at).and_then(|(ts, value)| {
            let value = value?;
            Some(Drawn { value, stock: take(&mut self.stocks.all(), draw, ts.raw())? })
        }))
    }
}

/// Takes a draw's units from a version, and returns how many that had. Returns `None`, without effect,
/// if they have another label.
fn take(all: &mut Entries, draw: &Draw, version: u64) -> Option<u64> {
    let Some(Entry { stock, .. }) = all.get_mut(&draw.key).filter(|it| it.stock.version == version)
    else {
        return Some(0);
    };
    if draw.label.is_some_and(|label| label != stock.label) {
        return None;
    }
    let units = stock.units;
    stock.units = units.saturating_sub(draw.count);
    if stock.units == 0 {
        all.remove(&draw.key);
    }
    Some(units)
}
