//! Tests logical decoding: sessions write, and a `Decoder` reads their commits.

#![allow(clippy::disallowed_methods, reason = "plays clients, on tokio's paused clock")]

mod support;
mod wire;

mod bulk;
mod carry;
mod model;
mod order;
mod positions;
mod recorded;
mod schema;
