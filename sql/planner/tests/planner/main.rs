//! Tests of the binder and the optimizer, on a fixed catalog.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod errors;
mod golden;
mod limits;
