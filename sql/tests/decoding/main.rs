//! Tests logical decoding: sessions write, and a `Decoder` reads their commits.

#![allow(clippy::disallowed_methods, reason = "plays clients, on tokio's paused clock")]
#![allow(clippy::unwrap_used, reason = "the helpers of tests fail by panicking too")]

mod support;
mod wire;

mod bulk;
mod carry;
mod distributed;
mod model;
mod numbered;
mod order;
mod positions;
mod recorded;
mod schema;
mod unpublishing;
