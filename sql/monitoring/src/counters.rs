//! The counters of databases, tables and indexes that the `pg_stat_*` views show.

use std::collections::BTreeMap;

/// The most objects that one shard counts. Dropped tables stay until they are evicted.
const MAX_OBJECTS: usize = 8_192;
const COUNTERS: usize = Counter::ResetAt as usize + 1;

/// A counted quantity. Nodes exchange values by position, so new variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    /// Scans and lookups started.
    Scans,
    /// Rows read, before any filter.
    RowsRead,
    /// Rows inserted.
    Inserted,
    /// Rows updated.
    Updated,
    /// Rows deleted.
    Deleted,
    /// Committed transactions.
    Commits,
    /// Transactions that were rolled back.
    Rollbacks,
    /// Deadlock victims, including those that the server retried.
    Deadlocks,
    /// Sessions opened.
    Sessions,
    /// Time spent in statements.
    ActiveMicros,
    /// The last reset in microseconds since 2000, or zero. Combines by maximum.
    ResetAt,
}

/// The OIDs of a database, a table and an index. A zero stands for the enclosing object itself.
pub type CounterKey = (u32, u32, u32);

/// One object's counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters([u64; COUNTERS]);

impl Counters {
    /// Returns one value.
    pub fn get(&self, counter: Counter) -> u64 {
        self.0[counter as usize]
    }

    pub(crate) fn add(&mut self, counter: Counter, amount: u64) {
        self.0[counter as usize] += amount;
    }

    pub(crate) fn values(&self) -> &[u64] {
        &self.0
    }

    pub(crate) fn merge(&mut self, values: &[u64]) {
        for (at, (own, other)) in self.0.iter_mut().zip(values).enumerate() {
            let is_time = at == Counter::ResetAt as usize;
            *own = if is_time { (*own).max(*other) } else { own.saturating_add(*other) };
        }
    }
}

/// A bounded map of counters.
#[derive(Default)]
pub(crate) struct CounterMap(pub(crate) BTreeMap<CounterKey, Counters>);

impl CounterMap {
    pub(crate) fn of(&mut self, key: CounterKey) -> &mut Counters {
        if self.0.len() >= MAX_OBJECTS {
            self.evict();
        }
        self.0.entry(key).or_default()
    }

    /// Drops the least used quarter. An evicted table still counts towards its database.
    fn evict(&mut self) {
        let mut all: Vec<_> =
            self.0.iter().map(|(key, of)| (of.0.into_iter().max(), *key)).collect();
        all.sort_unstable();
        for (_, key @ (database, table, index)) in all.into_iter().take(MAX_OBJECTS / 4) {
            if let Some(evicted) = self.0.remove(&key).filter(|_| table != 0) {
                self.0.entry((database, 0, index.min(1))).or_default().merge(&evicted.0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_keeps_busy_tables_and_database_totals() {
        let mut map = CounterMap::default();
        map.of((1, 1, 0)).add(Counter::Inserted, 100);
        (2..20_002).for_each(|table| map.of((1, table, 0)).add(Counter::Inserted, 1));
        assert!(map.0.len() <= MAX_OBJECTS);
        assert_eq!(map.of((1, 1, 0)).get(Counter::Inserted), 100);
        assert_eq!(map.0.values().map(|of| of.get(Counter::Inserted)).sum::<u64>(), 20_100);
    }
}
