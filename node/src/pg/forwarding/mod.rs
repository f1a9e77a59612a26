//! Runs a client's transaction on the node that has its data (`docs/internals/calls.md`).
//!
//! ```text
//!  client ─▶ gateway: Connection ─▶ Mirror ═══ Request, Reply ═══▶ host: Link ─▶ Connection ─▶ Session
//! ```
//!
//! The *gateway* reads only the outline of a `batch`, looks up its place among the `destinations`, and
//! sends its bytes. The *host* serves them with an ordinary connection, whose stream is a `link`. An
//! *exchange* is some input, and all `messages` until the host needs more.
//!
//! - FORWARDING-1. A request is sent once. After any failure, the gateway abandons the hosted session.
//! - FORWARDING-2. The gateway runs a lost exchange itself only once its warrant has proved that nothing
//!   has committed. If the client has received some of its output, that run commits only after it has
//!   given the same bytes.
//! - FORWARDING-3. A block continues on the gateway only if a replay of its messages gives the same
//!   bytes that the client has received.
//! - FORWARDING-4. A replay commits nothing, because a block's log never contains a transaction's end.
//! - FORWARDING-5. A host causes an effect that no rollback undoes only after it has told the gateway, which
//!   then does not repeat the exchange. A replay of its block skips the effect, or does not take place.

pub(super) mod away;
pub(super) mod batch;
pub(super) mod destinations;
pub(super) mod link;
pub(super) mod messages;
pub(super) mod mirror;
pub(super) mod seal;

pub use destinations::Destinations;
