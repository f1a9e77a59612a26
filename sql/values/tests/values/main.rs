//! Tests of types and values.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod collation;
mod datetime;
mod json;
mod numeric;
mod types;
