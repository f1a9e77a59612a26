//! SQL values, types and errors, and the limits on a statement's memory, work and stack.
//!
//! This crate is independent of functions, catalogs, plans, transactions and the network. The
//! modules are listed in reading order.

pub mod case;
pub mod error;
pub mod extension;
pub mod identifier;
pub mod secret;
pub mod stack;

pub mod accounts;
pub mod encoding;
pub mod interrupt;
pub mod loaded;
pub mod shares;
pub mod temp;
pub mod trigram;
pub mod types;
pub mod unsupported;

pub mod distance;
pub mod memory;
pub mod recode;
