//! CSV files.
//!
//! The `csv` crate does not report whether a field was quoted, which distinguishes the empty string
//! from NULL, and it accepts unclosed quotes. This module therefore has its own reader.

mod encoding;
mod header;
pub(super) mod layout;
mod reader;
pub(super) mod rows;
mod sample;
mod titles;
pub(super) mod writer;

/// The separators that are detected.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// The first field of an exported row that has only NULLs, which would otherwise be an empty row.
const NULL_ROW: &str = "\\N";
/// The line that Markdown puts around a table's text.
const FENCE: &str = "```";
