//! What scripts do not tell well: something that happens while a certain request is on its way, small bounds, random clients, and
//! transactions of thousands of keys. Everything else is in `txn/testdata/transactions`.
//!
//! `fake` is a world for it: ranges in memory that answer at once, one at a time, and a hook that may lose, refuse or delay any
//! request.

#![allow(
    clippy::disallowed_methods,
    reason = "the tests play the outside world, on tokio's paused clock"
)]

mod commits;
mod crashes;
mod end_to_end;
mod erase;
mod fake;
mod glance;
mod large;
mod lifetimes;
mod reads;
mod server;
mod waits;
