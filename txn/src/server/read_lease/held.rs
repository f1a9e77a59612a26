//! The read leases that this node holds or wants.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use kv::clock::Timestamp;
use kv::env::Env;
use kv::ids::RangeId;
use kv::mutant::Mutant;

use crate::api::{ReadLease, Span};
use crate::sync::{Mutex, MutexGuard};

/// A lease is renewed for this long after its last use.
const MAX_IDLE: Duration = Duration::from_secs(600);
/// The most leases. Further spans are read from their leaseholders.
const MAX_LEASES: usize = 1_024;

#[derive(Default)]
pub(in crate::server) struct HeldLeases {
    incarnation: OnceLock<u64>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    leases: BTreeMap<(RangeId, Span), Held>,
    /// The number of the last round of requests.
    round: u64,
    /// The highest read under the leases that have left the table.
    highest_dropped: Timestamp,
    is_renewing: bool,
    /// A lease is wanted that no round has requested yet.
    has_new: bool,
}

#[derive(Default)]
struct Held {
    /// The index and the expiry.
    granted: Option<(u64, Timestamp)>,
    /// Answers to the rounds up to this one are ignored (READ-LEASE-5).
    stale_round: u64,
    highest_read: Timestamp,
    last_used: Duration,
}

impl HeldLeases {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().expect("lock poisoned")
    }

    /// Identifies this process to grantors.
    pub(super) fn incarnation(&self, env: &Env) -> u64 {
        *self.incarnation.get_or_init(|| env.rng.next_u64())
    }

    /// Records a read, and returns the index that it requires, if all its spans have a lease that
    /// expires after `limit`. The missing ones are requested from the next round on.
    pub(super) fn admit(
        &self,
        env: &Env,
        range: RangeId,
        spans: impl Iterator<Item = Span>,
        (read_ts, limit): (Timestamp, Timestamp),
    ) -> Option<u64> {
        let mut table = self.table();
        let mut required = Some(0);
        let Table { leases, round, has_new, .. } = &mut *table;
        for span in spans {
            let key = (range, span);
            if !leases.contains_key(&key) && leases.len() < MAX_LEASES {
                // A dropped entry may have had a request in flight, and missed its revocation.
                let wanted = Held { stale_round: *round, ..Held::default() };
                leases.insert((range, key.1.detached()), wanted);
                *has_new = true;
            }
            let held = leases.get_mut(&key)?;
            held.last_used = env.clock.monotonic();
            match held.granted {
                Some((index, expiry))
                    if limit < expiry || env.mutation(Mutant::ReadLeaseOutlivesExpiry) =>
                {
                    held.highest_read = held.highest_read.max(read_ts);
                    required = required.map(|other: u64| other.max(index));
                }
                _ => required = None,
            }
        }
        required
    }

    /// Returns true if the caller must start the task that calls [`Self::next_round`].
    pub(super) fn start_renewals(&self) -> bool {
        !std::mem::replace(&mut self.table().is_renewing, true)
    }

    /// Returns whether a lease is wanted that no round has requested yet.
    pub(super) fn has_new(&self) -> bool {
        self.table().has_new
    }

    /// Passes each lease in use to `request`, and drops those for which it returns false. Returns
    /// the round's number, or `None` if no lease is left and the task must end.
    pub(super) fn next_round(
        &self,
        env: &Env,
        mut request: impl FnMut(RangeId, &Span) -> bool,
    ) -> Option<u64> {
        let mut table = self.table();
        let now = env.clock.monotonic();
        let Table { leases, round, highest_dropped, is_renewing, has_new } = &mut *table;
        *has_new = false;
        leases.retain(|(range, span), held| {
            let stays = now < held.last_used + MAX_IDLE && request(*range, span);
            if !stays {
                *highest_dropped = held.highest_read.max(*highest_dropped);
            }
            stays
        });
        *round += 1;
        *is_renewing = !leases.is_empty();
        is_renewing.then_some(*round)
    }

    /// Takes the leases that were granted in answer to a round.
    pub(super) fn accept(&self, round: u64, granted: Vec<ReadLease>) {
        let mut table = self.table();
        for ReadLease { range_id, span, index, expiry, .. } in granted {
            let held = table.leases.get_mut(&(RangeId(range_id), span));
            if let Some(held) = held.filter(|held| held.stale_round < round) {
                held.granted = Some((index, Timestamp::from_raw(expiry)));
                held.stale_round = round;
            }
        }
    }

    /// Stops serving a span, and returns the highest timestamp at which it was read here.
    pub(super) fn revoke(&self, env: &Env, span: &Span) -> Timestamp {
        let mut table = self.table();
        let round = table.round;
        let mut highest = table.highest_dropped;
        for (_, held) in table.leases.iter_mut().filter(|((_, leased), _)| leased == span) {
            held.granted = None;
            if !env.mutation(Mutant::LateGrantAccepted) {
                held.stale_round = round;
            }
            highest = highest.max(held.highest_read);
        }
        highest
    }
}
