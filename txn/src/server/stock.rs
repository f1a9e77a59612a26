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

use std::collections::BTreeMap;

use bytes::Bytes;
use kv::api::RangeSnapshot;
use kv::clock::Timestamp;
use kv::engine::EngineError;

use crate::api::{Draw, Drawn};
use crate::concurrency::{Passes, Predecessor};
use crate::mvcc::{self, intent};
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

/// The stocks that are not empty.
#[derive(Default)]
pub(super) struct Stocks(Mutex<BTreeMap<Bytes, Stock>>);

impl Stocks {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Bytes, Stock>> {
        self.0.lock().expect("lock poisoned")
    }

    pub(super) fn insert(&self, mut stock: Stock) {
        // A slice would keep its whole message in memory.
        stock.key = Bytes::copy_from_slice(&stock.key);
        let mut all = self.all();
        all.insert(stock.key.clone(), stock);
        if all.len() > MAX_STOCKS
            && let Some(oldest) = all.values().min_by_key(|it| it.version).map(|it| it.key.clone())
        {
            all.remove(&oldest);
        }
    }

    /// Returns the commits that a draw need not wait for (STOCK-3).
    pub(super) fn passes(&self, key: &Bytes) -> Passes {
        let version = self.all().get(key).map(|stock| Timestamp::from_raw(stock.version));
        version.map_or(Passes::Nothing, Passes::UpTo)
    }

    /// Answers a draw. The caller holds a latch on its key, and an evaluation under the lease.
    pub(super) fn serve(
        &self,
        draw: &Draw,
        snapshot: &RangeSnapshot,
        has_intents: bool,
        passed: &[Predecessor],
    ) -> Result<Option<Drawn>, EngineError> {
        // The intent may be committed already, which voids the stock (STOCK-1).
        if has_intents && intent::get(snapshot, &draw.key)?.is_some() {
            return Ok(None);
        }
        let erased_at = mvcc::erased_at(snapshot, &draw.key)?;
        let stored = mvcc::newest(snapshot, &draw.key)?.map(|it| (it.ts, it.value));
        let commits = passed.iter().map(Predecessor::commit);
        let unapplied =
            commits.filter_map(|it| Some((it.ts, it.write_of(&draw.key)?.value.clone())));
        let newest = unapplied.chain(stored).max_by_key(|(ts, _)| *ts);
        Ok(newest.filter(|(ts, _)| *ts > erased_at).and_then(|(ts, value)| {
            let value = value?;
            Some(Drawn { value, stock: self.draw(&draw.key, ts, draw.label, draw.count)? })
        }))
    }

    /// Takes up to `count` units of a version, and returns how many it had. Returns `None`, without
    /// effect, if they have another label.
    pub(super) fn draw(
        &self,
        key: &Bytes,
        version: Timestamp,
        label: Option<u64>,
        count: u64,
    ) -> Option<u64> {
        let mut all = self.all();
        let Some(stock) = all.get_mut(key).filter(|it| it.version == version.raw()) else {
            return Some(0);
        };
        if label.is_some_and(|label| label != stock.label) {
            return None;
        }
        let units = stock.units;
        stock.units = units.saturating_sub(count);
        if stock.units == 0 {
            all.remove(key);
        }
        Some(units)
    }

    /// Returns a span's stocks for a lease transfer.
    pub(super) fn within(&self, start: &Bytes, end: &Bytes) -> Vec<Stock> {
        let all = self.all();
        all.range(start.clone()..end.clone()).take(MAX_CARRIED).map(|it| it.1.clone()).collect()
    }

    pub(super) fn clear(&self, start: &Bytes, end: &Bytes) {
        self.all().retain(|key, _| !(start..end).contains(&key));
    }
}
