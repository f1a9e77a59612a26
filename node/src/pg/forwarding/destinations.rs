//! Remembers where the transactions that begin with a statement have their data.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, Ordering};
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
/// Without credit, one block in this many follows its keys. Blocks also stray while leases move.
const TRIAL_PERIOD: u32 = 64;

/// The data of the transactions that begin with a statement.
pub(in crate::pg) struct Known {
    pub destination: Destination,
    /// Positive while over two thirds of the blocks that follow their first keys need no other node. The
    /// others pay a further round trip for each statement.
    credit: AtomicI32,
    /// The blocks that have found no credit.
    refused: AtomicU32,
    /// A host has found that a schema change has moved the data.
    is_expired: AtomicBool,
}

impl Known {
    pub(in crate::pg) fn new(destination: Destination) -> Arc<Known> {
        let credit = FIRST_CREDIT.into();
        Arc::new(Known { destination, credit, refused: 0.into(), is_expired: false.into() })
    }

    pub(in crate::pg) fn may_follow_keys(&self) -> bool {
        self.credit.load(Ordering::Relaxed) > 0
            || self.refused.fetch_add(1, Ordering::Relaxed) % TRIAL_PERIOD == TRIAL_PERIOD - 1
    }

    /// Makes the statement run on its gateway once more.
    pub(in crate::pg) fn expire(&self) {
        self.is_expired.store(true, Ordering::Relaxed);
    }

    /// Notes the end of a block that has followed its first keys.
    pub(in crate::pg) fn note_block(&self, has_strayed: bool) {
        let change = if has_strayed { -2 } else { 1 };
        let next = |credit: i32| (credit + change).clamp(0, MAX_CREDIT);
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
        let (entry, expiry) = all.get(&key)?;
        let is_expired = entry.as_ref().is_some_and(|it| it.is_expired.load(Ordering::Relaxed));
        (now < *expiry && !is_expired).then(|| entry.clone())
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

#[cfg(test)]
mod tests {
    use sql::catalog::descriptor::database::DatabaseId;

    use super::*;

    #[test]
    fn blocks_follow_their_keys_again_once_they_have_stopped_straying() {
        let known = Known::new(Destination::of_database(DatabaseId::FIRST));
        let followers = |has_strayed| {
            let blocks = (0..10 * TRIAL_PERIOD).filter(|_| known.may_follow_keys());
            blocks.inspect(|_| known.note_block(has_strayed)).count() as u32
        };
        assert_eq!(followers(true), 11);
        assert!(followers(false) > 9 * TRIAL_PERIOD);
    }
}
