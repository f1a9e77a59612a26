//! Remembers where the transactions that begin with a statement have their data.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use sql::session::Destination;

/// The most statements that a node remembers.
const MAX_STATEMENTS: usize = 4_096;
/// After this time a statement runs on the gateway once more, in case it has come to use other tables.
const LIFETIME: Duration = Duration::from_secs(300);

/// `None` for a statement that runs on its gateway.
type Known = Option<Arc<Destination>>;

/// A node's destinations, by the keys of `batch`, each with the time at which it expires.
#[derive(Default)]
pub struct Destinations(RwLock<BTreeMap<u64, (Known, Duration)>>);

impl Destinations {
    pub(in crate::pg) fn get(&self, key: u64, now: Duration) -> Option<Known> {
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
        all.insert(key, (destination.map(Arc::new), expiry));
    }
}
