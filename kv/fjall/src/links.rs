//! Decides which batches repeat their predecessor's sequence number (FJALL-REPAIR-5).
//!
//! A link costs an entry in the journal and in the memtable, which is a quarter of a short batch.
//!
//! - FJALL-LINKS-1. A batch needs no link from its successor if it has the number just after its
//!   predecessor's, in the same journal, and its successor has the next. Any other number would
//!   then fail to ascend.
//!
//! fjall may take a number for a flush between the decision and the write. The unlinked number
//! could then rise into that gap unnoticed, which at worst repeats the batch in its own place. An
//! ingestion never falls into such a gap, since it excludes other batches.

/// A journal can be replaced just after a batch, before its writer counts the journals. Two steady
/// batches therefore show that the last is not the first of its journal.
const STEADY_MIN: u8 = 2;

/// The newest batch in the journal.
pub(crate) struct LastBatch {
    /// Its sequence number.
    pub(crate) sequence: Option<u64>,
    /// It has only a link.
    pub(crate) is_empty: bool,
    /// The number of journals just after it was written.
    journals: usize,
    /// Batches in a row that had the next number and saw the same number of journals.
    steady: u8,
}

impl LastBatch {
    /// The last batch that opening the store found.
    pub(crate) fn recovered(sequence: Option<u64>) -> Self {
        LastBatch { sequence, is_empty: false, journals: 0, steady: 0 }
    }

    fn is_followed_by(&self, sequence: Option<u64>) -> bool {
        self.sequence.zip(sequence).is_some_and(|(last, next)| last + 1 == next)
    }

    /// Returns true if a batch that will probably have the number `next` must carry a link
    /// (FJALL-LINKS-1).
    pub(crate) fn needs_link(&self, next: u64) -> bool {
        self.steady < STEADY_MIN || !self.is_followed_by(Some(next))
    }

    /// Notes that another batch was written.
    pub(crate) fn advance(&mut self, sequence: Option<u64>, journals: usize) {
        let is_steady = self.is_followed_by(sequence) && journals == self.journals;
        let steady = if is_steady { self.steady.saturating_add(1) } else { 0 };
        *self = LastBatch { sequence, is_empty: false, journals, steady };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes batches with these numbers and counts of journals, and returns those with a link.
    fn linked(batches: impl Iterator<Item = (u64, usize)>) -> Vec<u64> {
        let (mut last, mut linked) = (LastBatch::recovered(Some(0)), Vec::new());
        for (sequence, journals) in batches {
            linked.extend(last.needs_link(sequence).then_some(sequence));
            last.advance(Some(sequence), journals);
        }
        linked
    }

    #[test]
    fn links_follow_a_start_a_gap_and_a_new_journal() {
        assert_eq!(linked((1..500).map(|sequence| (sequence, 1))), [1, 2, 3]);
        assert_eq!(linked((1..10).chain(11..20).map(|at| (at, 1))), [1, 2, 3, 11, 12, 13]);
        // The new journal starts with batch 10 or 11.
        assert_eq!(linked((1..20).map(|at| (at, 1 + usize::from(at >= 10)))), [1, 2, 3, 11, 12]);
    }
}
