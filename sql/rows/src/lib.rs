//! SQL data in the transactional store: the encoding of rows and keys, paged scans, and the
//! conversion of transaction errors. Schema storage and the executor both build on it.

pub mod decimal;
mod errors;
pub mod row;
mod spans;

pub mod large;
pub mod pages;

pub mod beside;
pub mod notes;
pub mod recorder;
pub mod strays;

pub use errors::{OrSql, from_txn, of_table};
pub use row::Row;
pub use spans::Spans;
