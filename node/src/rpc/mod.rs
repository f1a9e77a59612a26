//! Connections of the RPC port: addresses, TLS and HTTP/2, on which tonic runs.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it owns the sockets of the RPC port and their timeouts"
)]

mod address;
mod connection;
mod socket;
mod stream;

pub use address::{Address, AddressError};
pub(crate) use connection::{Caller, Connection};
pub use stream::{Stream, channel, connect};
