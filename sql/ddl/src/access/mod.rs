//! Roles, ownership and privileges.

mod grant;
pub(crate) mod login;
pub(crate) mod owner;
mod rights;
mod role;
pub(crate) mod schedule;
mod stored_settings;
