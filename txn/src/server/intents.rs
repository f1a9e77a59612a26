//! Which ranges have no intent, as far as that is known: most never have one for long, since a transaction on one range commits without.
//! Whoever has the latch of a key there need not look for one, which costs as much as to read the key.
//!
//! - N1. A range counts as free once a snapshot of it was, if nobody has proposed an intent since, and no such proposal was under way then.
//!   So it is noted when one is proposed, and again when it is settled, before its latches go: whoever gets its latches behind that
//!   sees the note.
//! - N2. Of a proposal with an unknown outcome nobody hears any more: the range does not count as free before its lease has changed hands.
//! - N3. A scan proves nothing about other bounds, so its result holds only for evaluations with
//!   the descriptor generation that it scanned.
//!
//! To look costs a walk over what the engine keeps of former intents: so it is done after many reads, and after twice as many each time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::FutureExt;
use kv::ids::RangeId;
use kv::range::descriptor::RangeDescriptor;

use super::Inner;
use crate::mvcc::{Order, intent};
use crate::sync::{Mutex, MutexGuard};

/// At last there are so many times more reads between two looks.
const PATIENCE: u64 = 1 << 10;

/// What is known of this node's ranges.
pub(super) struct Intents {
    /// Reads of a range before it is looked for the first time whether it has intents.
    reads_min: u64,
    state: Mutex<State>,
    /// See [`Intents::findings`]. Grows under the lock.
    findings: AtomicU64,
}

#[derive(Default)]
struct State {
    /// Of the last note, whatever its range is.
    number: u64,
    ranges: BTreeMap<RangeId, Known>,
}

struct Known {
    /// Of the last note on this range.
    number: u64,
    /// The descriptor generation that is known to have no intents (N3).
    free_generation: Option<u64>,
    /// See N2.
    is_lost: bool,
    /// Reads until the next look, and how many there were before the last.
    left: u64,
    pause: u64,
}

impl Intents {
    /// Nothing is known, and it is looked after so many reads of a range.
    pub(super) fn new(reads_min: u64) -> Self {
        Intents { reads_min, state: Mutex::default(), findings: AtomicU64::new(0) }
    }

    /// How often a range was found to be free. While that stays the same, a range that is free has been so all the time.
    pub(super) fn findings(&self) -> u64 {
        self.findings.load(Ordering::SeqCst)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Somebody reads the range: has it no intent, for sure? If not, a number says that it is time to look.
    fn is_free(&self, range: RangeId, generation: u64) -> (bool, Option<u64>) {
        let mut state = self.state();
        let number = state.number;
        let known = state.ranges.entry(range).or_insert_with(|| Known::new(number, self.reads_min));
        if known.free_generation == Some(generation) {
            return (true, None);
        }
        known.left = known.left.saturating_sub(1);
        if known.left > 0 || known.is_lost {
            return (false, None);
        }
        known.pause = (known.pause * 2).min(self.reads_min * PATIENCE);
        known.left = known.pause;
        (false, Some(known.number))
    }

    /// An intent is proposed on the range, or what was proposed is settled. `is_lost`: nobody knows how.
    pub(super) fn note(&self, range: RangeId, is_lost: bool) {
        let mut state = self.state();
        state.number += 1;
        let number = state.number;
        let known = state.ranges.entry(range).or_insert_with(|| Known::new(number, self.reads_min));
        (known.number, known.free_generation) = (number, None);
        known.is_lost |= is_lost;
    }

    /// A snapshot had none that was taken after this number was said.
    fn learn(&self, range: RangeId, generation: u64, number: u64) {
        if let Some(known) = self.state().ranges.get_mut(&range)
            && known.number == number
            && !known.is_lost
        {
            known.free_generation = Some(generation);
            self.findings.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// The range is another's, or another one.
    pub(super) fn forget(&self, range: RangeId) {
        let mut state = self.state();
        // What was found out before does not count.
        state.number += 1;
        state.ranges.remove(&range);
    }
}

impl Known {
    fn new(number: u64, pause: u64) -> Known {
        Known { number, free_generation: None, is_lost: false, left: pause, pause }
    }
}

impl Inner {
    /// May there be intents on the range, for somebody who has latched what is looked at? Nobody resolves one there meanwhile.
    pub(super) fn may_have_intents(&self, range: &Arc<RangeDescriptor>) -> bool {
        let (is_free, due) = self.intents.is_free(range.id(), range.generation);
        if let Some(number) = due
            && let Some(inner) = self.own.upgrade()
        {
            let range = range.clone();
            let look = async move { inner.look_for_intents(&range, number) };
            self.env.tasks.spawn_blocking_loop("look-for-intents", look.boxed());
        }
        !is_free
    }

    fn look_for_intents(&self, range: &RangeDescriptor, number: u64) {
        let Ok(snapshot) = self.look(range.id(), (&range.start, &range.end)) else { return };
        let mut found = intent::scan(&snapshot, &range.start, &range.end, Order::Ascending);
        if found.next().is_none() {
            self.intents.learn(range.id(), range.generation, number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: RangeId = RangeId(7);
    const READS_MIN: u64 = 1_000;

    /// Reads until it is time to look, and says with which number.
    fn wait(intents: &Intents) -> (u64, u64) {
        for reads in 1.. {
            match intents.is_free(RANGE, 1) {
                (false, Some(number)) => return (reads, number),
                (is_free, _) => assert!(!is_free),
            }
        }
        unreachable!("it is looked for them some day")
    }

    #[test]
    fn what_was_on_its_way_when_it_was_looked_counts_when_it_arrives() {
        let intents = Intents::new(READS_MIN);
        let (reads, number) = wait(&intents);
        assert_eq!(reads, READS_MIN);
        intents.note(RANGE, false);
        intents.learn(RANGE, 1, number);
        assert!(!intents.is_free(RANGE, 1).0, "one was proposed meanwhile");
        let (reads, number) = wait(&intents);
        assert!(reads >= READS_MIN);
        intents.learn(RANGE, 1, number);
        assert!(intents.is_free(RANGE, 1).0);
        intents.note(RANGE, false);
        assert!(!intents.is_free(RANGE, 1).0, "it was under way when it was looked");
    }

    #[test]
    fn an_unknown_outcome_is_never_over_before_the_lease_is() {
        let intents = Intents::new(READS_MIN);
        let (_, number) = wait(&intents);
        intents.note(RANGE, true);
        for _ in 0..10 * READS_MIN {
            assert_eq!(intents.is_free(RANGE, 1), (false, None));
        }
        intents.forget(RANGE);
        intents.learn(RANGE, 1, number);
        assert!(!intents.is_free(RANGE, 1).0);
        let (_, number) = wait(&intents);
        intents.learn(RANGE, 1, number);
        assert!(intents.is_free(RANGE, 1).0);
    }
}
