//! Keeps a commit's timestamp close to the time at which its client sent the last write.
//!
//! A transaction commits at the timestamp of its first statement unless something pushes it. An
//! operator who restores to a time shortly before a mistake would then get the mistake back.
//!
//! - W1. A commit is at most [`MAX_BACKDATING`] before the client's last request that wrote.
//!
//! Moving the commit needs a refresh, which can fail. It therefore follows the arrival of a request
//! rather than its end, and a transaction within the tolerance stays where it is.

use std::time::Duration;

use kv::clock::Timestamp;

use super::Txn;

const MAX_BACKDATING: Duration = Duration::from_millis(200);

/// The arrival times of a client's requests.
#[derive(Default)]
pub(super) struct RequestTimes {
    current: Timestamp,
    last_writing: Timestamp,
}

impl RequestTimes {
    /// Attributes a write to the current request.
    pub(super) fn note_write(&mut self) {
        self.last_writing = self.current;
    }
}

impl Txn {
    /// Records that the client has sent another statement, or more data for one.
    pub fn note_request(&mut self) {
        self.requests.current = self.sender.env.clock.now();
    }

    /// As [`Txn::note_request`], for a caller that has read the clock since the request arrived.
    pub fn note_timed_request(&mut self) {
        self.requests.current = self.sender.env.clock.latest();
    }

    /// Moves the commit up to the last writing request if W1 requires it.
    pub(super) fn follow_last_write(&mut self) {
        let sent = self.requests.last_writing;
        if self.state.write_ts().saturating_add(MAX_BACKDATING) < sent {
            self.state.forward_writes(sent);
        }
    }
}
