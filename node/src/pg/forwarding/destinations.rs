//! Remembers where the transactions that begin with a statement have their data.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use sql::session::Destination;

/// The most statements that a node remembers.
const MAX_STATEMENTS: usize = 4_096;
/// After this time a statement runs on the gateway once more, in case it has come to use other tables.
const LIFETIME: Duration = Duration::from_secs(300);

/// The [`Known::credit`] of a new entry, and the most.
const FIRST_CREDIT: i32 = 4;
const MAX_CREDIT: i32 = 64;

/// The data of the transactions that begin with a statement.
pub(in crate::pg) struct Known {
    pub destination: Destination,
    /// Positive while over two thirds of the blocks that follow their first keys need no other node. The
    /// others pay a further round trip for each statement.
    credit: AtomicI32,
}

impl Known {
    pub(in crate::pg) fn new(destination: Destination) -> Arc<Known> {
        Arc::new(Known { destination, credit: FIRST_CREDIT.into() })
    }

    pub(in crate::pg) fn may_follow_keys(&self) -> bool {
        self.credit.load(Ordering::Relaxed) > 0
    }

    /// Notes the end of a block that has followed its first keys.
    pub(in crate::pg) fn note_block(&self, has_strayed: bool) {
        let change = if has_strayed { -2 } else { 1 };
        let next = |credit: i32| MAX_CREDIT.min(credit + change);
        self.credit.update(Ordering::Relaxed, Ordering::Relaxed, next);
    }
}

/// `None` for a statement that runs on its gateway.
type Entry = Option<Arc<Known>>;

/// A node's destinations, by the keys of `batch`, each with the time at which it expires.
#[derive(Default)]
pub struct Destinations(RwLock<BTreeMap<u64, (Entry, Duration)>>);

impl Destinations {
    pub(in crate::pg) fn get(&self, key: u64, now: Duration) -> Option<Entry> {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        all.get(&key).filter(|(_, expiry)| now < *expiry).map(|(it, _)| it.clone())
    }

    pub(in crate::pg) fn insert(&self, key: u64, destination: Option<Destination>, now: Duration) {
        self.keep(key, destination, now + LIFETIME);
    }

    /// Returns true for a key that this node has not met before. Its destination stays unknown.
    pub(in crate::pg) fn meet(&self, key: u64) -> bool {
        let is_new = !self.0.read().unwrap_or_else(PoisonError::into_inner).contains_key(&key);
        if is_new {
            self.keep(key, None, Duration::ZERO);
        }
        is_new
    }

    fn keep(&self, key: u64, destination: Option<Destination>, expiry: Duration) {
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= MAX_STATEMENTS {
            // The keys are hashes, so the next one is a random victim.
            let victim = all.range(key..).chain(all.iter()).next().map(|(key, _)| *key);
            victim.iter().for_each(|victim| drop(all.remove(victim)));
        }
        all.insert(key, (destination.map(Known::new), expiry));
    }
}
