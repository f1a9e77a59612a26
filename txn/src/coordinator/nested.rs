//! Keeps the reads of a nested statement apart from those of the statements that enclose it.

use super::TxnHandle;
use super::error::TxnError;
use super::spans::SpanSet;

/// With more spans in the read set, a refresh for each of a function's statements costs too much.
const CHEAP_REFRESH_SPANS: usize = 32;

/// The read set of the statements that enclose a nested statement.
pub struct OuterReads(SpanSet);

/// The reads that the commit depended on below SERIALIZABLE, at some earlier moment.
pub struct ValidatedReads(SpanSet);

impl OuterReads {
    /// Returns the read set, so that [`OuterReads::restore`] can leave later reads out of it. At
    /// SERIALIZABLE, only reads whose outcome no other transaction can change may be left out.
    pub fn of(txn: &TxnHandle) -> OuterReads {
        OuterReads(txn.state.reads.clone())
    }

    /// True if the read set is small enough to be refreshed for each statement of a function.
    pub fn are_cheap_to_refresh(txn: &TxnHandle) -> bool {
        txn.state.reads.len() <= CHEAP_REFRESH_SPANS
    }

    /// Begins a nested statement at READ COMMITTED. It reads the latest committed data, unless
    /// that would invalidate a read of an enclosing statement.
    #[kv::boxed]
    pub async fn begin_nested(txn: &mut TxnHandle) -> Result<OuterReads, TxnError> {
        txn.set_reads_aside();
        if txn.try_catch_up().await? {
            // Catching up has just read the clock.
            txn.state.begin_statement_at(&txn.sender.env, txn.sender.env.clock.latest());
        }
        Ok(OuterReads::of(txn))
    }

    /// Forgets the reads of a finished nested statement, except those that the commit depends on.
    pub fn restore(self, txn: &mut TxnHandle) {
        // Validated reads enter the read set too, so an unchanged one has them all.
        if std::mem::replace(&mut txn.state.reads, self.0).has_spans_of(&txn.state.reads) {
            return;
        }
        for span in txn.validated_reads.iter() {
            txn.state.reads.insert(span.start, span.end);
        }
    }
}

impl ValidatedReads {
    /// Returns those of the present moment.
    pub fn of(txn: &TxnHandle) -> ValidatedReads {
        ValidatedReads(txn.validated_reads.clone())
    }

    /// Forgets the validated reads since then, except those that begin below `start`. They must have
    /// led only to an error, or to writes that have been undone.
    pub fn restore(&self, txn: &mut TxnHandle, start: &[u8]) {
        let later = std::mem::replace(&mut txn.validated_reads, self.0.clone());
        for span in later.iter().take_while(|span| span.start < start) {
            txn.validated_reads.insert(span.start, span.end);
        }
    }
}
