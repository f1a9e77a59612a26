//! Worksheets of xlsx workbooks.
//!
//! `rawzip` reads the archive and `quick-xml` its parts. The libraries for whole workbooks pass
//! every number through a float and do not bound decompression, so this module reads the cells.

mod cells;
pub(crate) mod rows;
mod style;
mod workbook;
mod xml;

const DAMAGED: &str = "the workbook is damaged, incomplete or uses an unsupported feature";
