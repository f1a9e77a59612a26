//! Coordinator tests that scripts express poorly: events during a specific request, small limits,
//! random clients and very large transactions. All others are in `txn/testdata/transactions`.
//!
//! `fake` provides in-memory ranges that respond immediately and serially, and a hook that can
//! drop, refuse or delay any request.

#![allow(
    clippy::disallowed_methods,
    reason = "the tests play the outside world, on tokio's paused clock"
)]

mod amend;
mod async_locks;
mod commits;
mod crashes;
mod deferred;
mod delete_span;
mod end_to_end;
mod evidence;
mod fake;
mod fast_read;
mod fast_scan;
mod fence;
mod handoff;
mod joint;
mod large;
mod lifetimes;
mod lookups;
mod one_round;
mod passing;
mod policy;
mod reads;
mod runs;
mod server;
mod span_batches;
mod stored_locks;
mod succession;
mod waits;
