//! Roles, ownership and privileges.

mod grant;
mod large_object;
pub(crate) mod login;
pub(crate) mod owner;
mod role;
pub(crate) mod schedule;
mod stored_settings;
