//! The states of the sequences that a transaction has created or reset.
//!
//! Such a state is among the transaction's writes, so a rollback to a savepoint would issue the same
//! values again. The rollback therefore writes back what `nextval` and `setval` have done since. As
//! in PostgreSQL, it undoes a reset, together with the values that followed it.

use std::collections::BTreeMap;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog_store::sequence::Place;

/// The latest state after each creation or reset.
#[derive(Default)]
pub struct OwnSequences {
    /// By sequence and number of the reset: the state with its place, and the number of its last change.
    states: BTreeMap<(TableId, u64), (Place, SequenceState, u64)>,
    changes: u64,
}

impl OwnSequences {
    /// Records that a schema change has created or reset a sequence.
    pub fn note_reset(&mut self, place: Place, state: SequenceState) {
        self.changes += 1;
        self.states.insert((place.id.id, self.changes), (place, state, self.changes));
    }

    /// Records the result of `nextval` or `setval`.
    pub(crate) fn note_use(&mut self, id: TableId, state: SequenceState) {
        self.changes += 1;
        if let Some((_, latest)) = self.states.range_mut((id, 0)..=(id, u64::MAX)).next_back() {
            *latest = (latest.0, state, self.changes);
        }
    }

    /// Returns a mark for [`OwnSequences::roll_back`].
    pub(crate) fn mark(&self) -> u64 {
        self.changes
    }

    /// Forgets the resets since `mark`, and returns the states that must survive the rollback.
    pub(crate) fn roll_back(&mut self, mark: u64) -> Vec<(Place, SequenceState)> {
        if mark == self.changes {
            return Vec::new();
        }
        self.states.retain(|(_, reset), _| *reset <= mark);
        let used = self.states.iter().filter(|(_, (.., changed))| *changed > mark);
        used.map(|(_, (place, state, _))| (*place, *state)).collect()
    }
}
