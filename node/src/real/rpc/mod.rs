//! Connections of the RPC port: addresses, TLS and HTTP/2, on which tonic runs.

mod address;
mod connection;
mod driver;
mod socket;
mod stream;

pub use address::{Address, AddressError};
pub(super) use connection::{Caller, Connection};
pub(super) use driver::Driver;
pub use stream::{Stream, channel, connect};
