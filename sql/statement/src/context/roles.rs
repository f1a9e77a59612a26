//! The role that a statement runs as, and the limits on code that runs for another role.

pub mod authority;
mod change_lock;
pub mod exemption;
pub mod restricted;
pub(super) mod unattended;
