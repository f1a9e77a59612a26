//! Runs a statement on the node that holds the leases of its data (`docs/internals/calls.md`).
//!
//! The gateway plans the statement, chooses a `site`, and sends the text with the session's identity
//! and settings (`gateway`). The `host` plans and runs it in the ordinary way, in a borrowed
//! transaction (`coordinator::loan` of `txn`).
//!
//! - REMOTE-1. The host checks privileges itself, as the session's role.
//! - REMOTE-2. Code that needs more of the session declines the call before it has any effect. Only
//!   drawn sequence values remain, and the gateway uses them when it runs the statement.
//! - REMOTE-3. The gateway accepts an uncommitted result only if it has had leases, since the
//!   snapshot, on the versions of all descriptors that the host has used.
//! - REMOTE-4. A whole transaction that only reads ends at the host, under the host's leases.

mod deferred;
mod gateway;
mod host;
mod kept;
mod records;
mod repeated;
mod site;
mod wire;

pub use gateway::{CallHistory, Request, Sent, choose_site, repeat, route, send, send_checks};
pub use host::Host;
pub use site::{Site, other_site};
