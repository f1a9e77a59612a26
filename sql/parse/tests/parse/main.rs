//! Tests of the parser.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cancel;
mod display;
mod keywords;
mod operators;
mod procedural;
mod scan;
mod statements;
