//! Keeps a commit's timestamp close to the time at which its client sent the last write.
//!
//! A transaction commits at the timestamp of its first statement unless something pushes it. An
//! operator who restores to a time shortly before a mistake would then get the mistake back.
//!
//! - WRITE-TIME-1. A commit is at most [`MAX_BACKDATING`] before the client's last request that
//!   wrote. It fails if the reads that it validates have changed by then.
//! - WRITE-TIME-2. A commit follows the last [`super::Condition::AfterPresent`].
//! - WRITE-TIME-3. A transaction that numbers its changes commits above all that it has read. The
//!   transactions of a change stream that share a timestamp are thus independent, in any order.
//!
//! Moving the commit needs a refresh. It therefore follows the arrival of a request rather than its
//! end, and a transaction within the tolerance stays where it is.

use std::time::Duration;

use kv::clock::Timestamp;

use super::{Txn, TxnHandle};

const MAX_BACKDATING: Duration = Duration::from_millis(200);

/// The arrival times of a client's requests.
#[derive(Default)]
pub(super) struct RequestTimes {
    current: Timestamp,
    last_writing: Timestamp,
    /// See [`Condition::AfterPresent`](super::Condition::AfterPresent).
    pub(super) floor: Timestamp,
}

impl RequestTimes {
    /// Attributes a write to the current request.
    pub(super) fn note_write(&mut self) {
        self.last_writing = self.current;
    }
}

impl TxnHandle {
    /// Moves the commit up as far as the module's rules require.
    pub(super) fn follow_last_write(&mut self) {
        let RequestTimes { last_writing, floor, .. } = self.requests;
        if self.state.write_ts().saturating_add(MAX_BACKDATING) < last_writing {
            self.state.forward_writes(last_writing);
        }
        self.state.forward_writes(floor);
        if self.buffer.last_change > 0 {
            self.state.forward_writes(self.read_ts().max(self.snapshots.newest).next());
        }
    }
}

impl Txn {
    /// Records that the client has sent another statement, or more data for one. `now` is a reading
    /// of the node's clock since it arrived.
    pub fn note_request(&mut self, now: Timestamp) {
        self.requests.current = now;
        self.forget_attempt();
    }
}
