//! A cluster in three regions.

pub mod setup;
