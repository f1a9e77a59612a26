//! Finds the keys that requests wait for.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{KeyState, LockTable};
use crate::api::{ContendedLock, LockInfo, LockStrength};
use crate::concurrency::shards::ShardSet;

/// The most entries in a listing.
const MAX_LISTED: usize = 10_000;
/// The most holders, and the most earlier waiters, that are listed as one request's blockers.
const MAX_BLOCKERS: usize = 64;

impl LockTable {
    /// Returns whether a request waits for the key.
    pub fn has_waiters(&self, key: &[u8]) -> bool {
        self.with(key, |state| state.keys.get(key).is_some_and(KeyState::has_waiters))
    }

    /// Lists the blocked requests, and the holders of their keys.
    pub fn contended(&self) -> Vec<ContendedLock> {
        let mut listed = Vec::new();
        for state in self.0.shards.each(ShardSet::ALL) {
            let mut seen = BTreeSet::new();
            for (&(connection, _), (key, number)) in &state.places {
                let Some(of_key) = state.keys.get(key) else { continue };
                let (strength, mut blockers) = blockers(of_key, *number);
                blockers.retain(|blocker| *blocker != connection);
                if blockers.is_empty() {
                    continue;
                }
                listed.push(entry(key, strength, connection, blockers));
                if seen.insert(key) {
                    listed.extend(of_key.holders.iter().map(|holder| {
                        let strongest = holder.locks.iter().map(|(_, held)| *held).min();
                        let strength = strongest.unwrap_or(LockStrength::NoKeyUpdate);
                        entry(key, strength, holder.txn.connection, Vec::new())
                    }));
                }
                if listed.len() >= MAX_LISTED {
                    return listed;
                }
            }
        }
        listed
    }
}

fn entry(
    key: &Bytes,
    strength: LockStrength,
    connection: i32,
    blockers: Vec<i32>,
) -> ContendedLock {
    let (key, strength, granted) = (key.clone(), strength as i32, blockers.is_empty());
    ContendedLock { lock: LockInfo { key, strength, granted, connection }, blockers }
}

/// Returns the strength that a request asks for, and the connections that block it. A plain read
/// counts as the weakest lock.
fn blockers(key: &KeyState, number: (u64, u64)) -> (LockStrength, Vec<i32>) {
    let Some(waiter) = key.queue.get(&number) else {
        let writers = key.holders.iter().filter(|holder| holder.intent.is_some());
        return (LockStrength::KeyShare, writers.map(|holder| holder.txn.connection).collect());
    };
    let strength = waiter.strength;
    if key.admits(&waiter.txn.id, strength, Some(number)) {
        return (strength, Vec::new());
    }
    let holders = key.holders.iter().filter(|holder| holder.conflicts(strength));
    let holders = holders.map(|holder| holder.txn.connection).take(MAX_BLOCKERS);
    let earlier = key.queue.range(..number).filter(|(_, other)| other.strength.conflicts(strength));
    let earlier = earlier.map(|(_, other)| other.txn.connection).take(MAX_BLOCKERS);
    (strength, holders.chain(earlier).collect())
}
