//! Finds the keys that requests wait for.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::{KeyState, LockTable, QueueGuard, State};
use crate::api::{ContendedLock, LockInfo, LockStrength};
use crate::concurrency::shards::ShardSet;

/// The most entries in a listing.
const MAX_LISTED: usize = 10_000;
/// The most holders, and the most earlier waiters, that are listed as one request's blockers.
const MAX_BLOCKERS: usize = 64;
/// How long a waiter stays listed after a `Waiting` answer, if its gateway does not resend.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// A waiter between a `Waiting` answer and the resend.
#[derive(Debug)]
pub(super) struct Paused {
    /// `None` for a non-locking reader.
    strength: Option<LockStrength>,
    number: (u64, u64),
    at: Duration,
}

/// A queued or paused request.
struct Listed<'s> {
    connection: i32,
    key: &'s Bytes,
    strength: Option<LockStrength>,
    number: (u64, u64),
    paused_for: Option<Duration>,
}

impl QueueGuard {
    /// Keeps the request listed after it has left the queue with a `Waiting` answer.
    pub fn pause(&self, now: Duration) {
        if self.connection != 0 {
            self.table.with(&self.key, |state| {
                state.paused.retain(|_, paused| now < paused.at + MAX_PAUSE);
                let paused = Paused { strength: self.strength, number: self.number, at: now };
                state.paused.insert((self.connection, self.key.clone()), paused);
            });
        }
    }
}

impl LockTable {
    /// Returns whether a request waits for the key.
    pub fn has_waiters(&self, key: &[u8]) -> bool {
        self.with(key, |state| state.keys.get(key).is_some_and(KeyState::has_waiters))
    }

    /// Lists the blocked requests, and the holders of their keys. `now` is the monotonic time.
    pub fn contended(&self, now: Duration) -> Vec<ContendedLock> {
        let mut listed = Vec::new();
        for state in self.0.shards.each(ShardSet::ALL) {
            let mut seen = BTreeSet::new();
            let paused = Vec::from_iter(state.paused_requests(now));
            let queued = Vec::from_iter(state.queued_requests());
            for request in queued.iter().chain(&paused) {
                let Some(of_key) = state.keys.get(request.key) else { continue };
                let mut blockers = blockers(of_key, request, &paused);
                blockers.retain(|blocker| *blocker != request.connection);
                if blockers.is_empty() {
                    continue;
                }
                // A plain read counts as the weakest lock.
                let strength = request.strength.unwrap_or(LockStrength::KeyShare);
                let waiter = entry(request.key, strength, request.connection, blockers);
                listed.push(ContendedLock { paused_for: request.paused_for, ..waiter });
                if seen.insert(request.key) {
                    listed.extend(of_key.holders.iter().map(|holder| {
                        let strongest = holder.locks.iter().map(|(_, held)| *held).min();
                        let strength = strongest.unwrap_or(LockStrength::NoKeyUpdate);
                        entry(request.key, strength, holder.txn.connection, Vec::new())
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

impl State {
    fn queued_requests(&self) -> impl Iterator<Item = Listed<'_>> {
        self.places.iter().map(|(&(connection, _), (key, number))| {
            let waiter = self.keys.get(key).and_then(|of_key| of_key.queue.get(number));
            let strength = waiter.map(|waiter| waiter.strength);
            Listed { connection, key, strength, number: *number, paused_for: None }
        })
    }

    fn paused_requests(&self, now: Duration) -> impl Iterator<Item = Listed<'_>> {
        self.paused.iter().filter_map(move |((connection, key), paused)| {
            let Paused { strength, number, at } = *paused;
            // A request is paused just before it leaves the queue.
            let is_queued = self.places.contains_key(&(*connection, number.1));
            let paused_for = Some(now.saturating_sub(at));
            let request = Listed { connection: *connection, key, strength, number, paused_for };
            (now < at + MAX_PAUSE && !is_queued).then_some(request)
        })
    }
}

fn entry(
    key: &Bytes,
    strength: LockStrength,
    connection: i32,
    blockers: Vec<i32>,
) -> ContendedLock {
    let key = key.clone();
    let strength = strength as i32;
    let granted = blockers.is_empty();
    let lock = LockInfo { key, strength, granted, connection };
    ContendedLock { lock, blockers, paused_for: None }
}

/// Returns the connections that block a request.
fn blockers(key: &KeyState, request: &Listed<'_>, paused: &[Listed<'_>]) -> Vec<i32> {
    let Some(strength) = request.strength else {
        let writers = key.holders.iter().filter(|holder| holder.intent.is_some());
        return writers.map(|holder| holder.txn.connection).collect();
    };
    let number = request.number;
    if key.queue.get(&number).is_some_and(|own| key.admits(&own.txn.id, strength, Some(number))) {
        return Vec::new();
    }
    let holders = key.holders.iter().filter(|holder| holder.conflicts(strength));
    let holders = holders.map(|holder| holder.txn.connection).take(MAX_BLOCKERS);
    let queued = key.queue.range(..number).filter(|(_, other)| other.strength.conflicts(strength));
    let paused = paused.iter().filter(|other| {
        other.key == request.key
            && other.number < number
            && other.strength.is_some_and(|other| other.conflicts(strength))
    });
    let earlier = queued.map(|(_, other)| other.txn.connection);
    holders.chain(earlier.chain(paused.map(|it| it.connection)).take(MAX_BLOCKERS)).collect()
}
