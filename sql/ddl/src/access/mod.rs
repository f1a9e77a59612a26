//! Roles, ownership and privileges.

mod grant;
pub(crate) mod login;
pub(crate) mod owner;
mod rights;
mod role;
mod stored_settings;
