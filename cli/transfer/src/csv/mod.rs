//! CSV files.
//!
//! The `csv` crate does not report whether a field was quoted, which distinguishes the empty string
//! from NULL, and it accepts unclosed quotes. This module therefore has its own reader.

pub(crate) mod backslashes;
pub(crate) mod layout;
mod quotes;
mod reader;
pub(crate) mod rows;
pub(crate) mod writer;

/// The separators that are detected.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// The line that Markdown puts around a table's text.
const FENCE: &str = "```";
