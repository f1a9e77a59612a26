//! Tests of the built-in functions, called through the registry.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod awkward;
mod bounds;
mod golden;
mod registry;
mod regular;
mod stress;
