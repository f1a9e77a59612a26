//! Runs explicitly constructed plans on real transactions.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod bounds;
mod delete_range;
mod errors;
mod queries;
mod scans;
mod shapes;
mod spill;
mod support;
mod texts;
mod writes;
