//! JSON and JSON Lines.
//!
//! `serde_json` checks the syntax and decodes the strings. It would pass numbers through floats,
//! and cannot return an array's elements one at a time, so this module finds where each value ends
//! and keeps its text.

mod arrays;
mod reader;
pub(crate) mod rows;
pub(crate) mod value;
