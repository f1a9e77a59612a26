//! Logical replication: slots, their SQL functions and the commands of replication connections.
//!
//! ```text
//!  SQL functions ─▶ functions ─┐               ┌─ sql_records::slots (position, owner)
//!                              ├─▶ holdings ───┤
//!  command text ──▶ commands ──┴─▶ sender ─────┴─ sql_replication (decoding)
//! ```
//!
//! - SESSION-REPLICATION-1. Each use of a slot checks the REPLICATION attribute against the
//!   committed roles: that of the current role for a function, and that of the login role for a
//!   command. A stream repeats the check every second.
//! - SESSION-REPLICATION-2. A slot changes in transactions of its own. A statement that has changed
//!   one is therefore never retried, which would drop the changes that its first attempt consumed.
//! - SESSION-REPLICATION-3. A keepalive carries only a position below which every transaction has
//!   been sent, because consumers confirm it.

mod encoding;
mod holdings;
mod syntax;

mod functions;
mod sender;

mod commands;
mod status;

pub(super) use commands::Connection;
pub(super) use holdings::SessionSlots;
pub use sender::{StandbyStatus, StreamMessage};
pub use status::{SlotStatus, slot_statuses};
pub(super) use status::{patrol, show_defaults};
