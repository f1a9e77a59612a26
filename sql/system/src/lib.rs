//! Session settings, and the system tables of `pg_catalog` and `information_schema`.
//!
//! The modules are listed in reading order.

pub mod settings;

pub mod tables;
pub mod view;
