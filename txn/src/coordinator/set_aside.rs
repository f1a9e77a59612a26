//! Keeps the validated reads of system keys out of later READ COMMITTED statements.
//!
//! Each statement moves the read timestamp to the present, and so refreshes all validated reads
//! (ISOLATION-1). DDL adds a few for each object, such as its name, and a block that creates many
//! objects would take quadratic time. Such reads are therefore *set aside* with the timestamp at which
//! they were last valid. Only the commit refreshes them.
//!
//! The reads of rows stay, because the rollback to a savepoint must be able to forget them. Replicated
//! locks bound their number instead (ISOLATION-2).
//!
//! - SET-ASIDE-1. Before a transaction commits, it refreshes each read that it has set aside from that
//!   read's own timestamp, and takes it back into the read set.
//! - SET-ASIDE-2. A statement sets aside no read that an earlier statement has left validated. Its
//!   repetition can thus forget all that it has set aside.

use std::ops::Bound;

use kv::clock::Timestamp;
use kv::range::bootstrap::DATA_PREFIX;

use super::TxnHandle;
use super::error::TxnError;
use super::refresh::Reads;
use crate::api::Span;

/// Fewer reads stay, so that a short transaction learns of a conflict at its next statement.
const MIN_GROUP: usize = 32;
/// Further reads stay, and are then condensed like all others.
const MAX_SET_ASIDE: usize = 250_000;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct SetAside {
    /// Ascending spans, with the timestamp up to which they are known to be unchanged.
    groups: Vec<(Timestamp, Vec<Span>)>,
    spans: usize,
    /// The number of groups at the start of the current statement.
    groups_before: usize,
}

impl SetAside {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Forgets the reads of the current statement (SET-ASIDE-2).
    pub(super) fn forget_statement(&mut self) {
        for (_, spans) in self.groups.drain(self.groups_before..) {
            self.spans -= spans.len();
        }
    }
}

impl TxnHandle {
    /// Makes the validated reads so far those of earlier statements.
    pub(super) fn begin_statement_reads(&mut self) {
        self.validated_before = Default::default();
        self.set_reads_aside();
        self.validated_before = self.validated_reads.clone();
        self.set_aside.groups_before = self.set_aside.groups.len();
    }

    /// Sets the current statement's validated reads of system keys aside, if they are many.
    pub(super) fn set_reads_aside(&mut self) {
        let is_full = self.set_aside.spans >= MAX_SET_ASIDE;
        if self.validated_reads.len() < MIN_GROUP || is_full {
            return;
        }
        let is_new = |span: &Span| {
            let earlier = self.validated_before.end_before(Bound::Excluded(&span.end));
            earlier.is_none_or(|end| *end <= span.start)
        };
        let system = self.validated_reads.iter().take_while(|span| span.end[0] < DATA_PREFIX);
        let spans: Vec<Span> = system.filter(is_new).collect();
        if spans.len() < MIN_GROUP {
            return;
        }
        // Each snapshot of a table has its own timestamp, and these reads belong to the transaction's.
        self.deselect_snapshot();
        for span in &spans {
            self.validated_reads.remove(span);
            self.state.reads.remove(span);
        }
        self.set_aside.spans += spans.len();
        self.set_aside.groups.push((self.state.read_ts(), spans));
    }

    /// Keeps SET-ASIDE-1. Fails if one of the reads has changed.
    #[kv::boxed]
    pub(super) async fn take_back_reads(&mut self) -> Result<(), TxnError> {
        let to = self.state.read_ts();
        for (from, spans) in std::mem::take(&mut self.set_aside).groups {
            for span in &spans {
                self.state.reads.insert(span.start.clone(), span.end.clone());
            }
            self.state.reads.condense_reads(&self.sender.config);
            if from < to {
                let reads = Reads { spans, kept: Vec::new() };
                let deadline = self.op_deadline();
                self.refresh_part(reads, from, to, deadline).await?;
            }
        }
        Ok(())
    }
}
