//! Tests of the wire protocol, the transport, cluster setup and three real nodes.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "real nodes listen on real sockets, and take real time"
)]

mod cluster;
mod pg;
mod setup;
mod slow_compactions;
mod three_nodes;
mod transport;
