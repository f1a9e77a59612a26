//! Checks what a role may do with a plan or a definition, and what errors may show it.

pub mod conflict;
pub(super) mod epoch;
pub(super) mod history;
mod redact;
pub(super) mod requirements;
pub(super) mod row_security;
pub mod usage;
