//! Connections of the RPC port: addresses, TLS and HTTP/2. tonic's clients and services run on them.

mod address;
mod connection;
mod driver;
mod socket;
mod stream;

pub use address::{Address, AddressError};
pub(super) use connection::{Caller, Connection};
pub(super) use driver::Driver;
pub(super) use stream::{channel, connect};
