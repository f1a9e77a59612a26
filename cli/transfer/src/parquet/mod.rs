//! Parquet files, read and written as Arrow batches.

mod limits;
mod pandas;
pub(crate) mod reader;
mod schema;
mod temporal;
mod values;
pub(crate) mod writer;

/// The field metadata that holds an exported column's SQL type.
const TYPE_KEY: &str = "meridian.type";
/// The most rows in a batch.
const BATCH_ROWS: usize = 4_096;
/// The approximate size at which a batch of wide rows ends.
const BATCH_BYTES: usize = 8 << 20;
/// The limit for the text of a list, map or structure, which a small file can make very long.
const MAX_NESTED_BYTES: usize = 16 << 20;
const DAMAGED: &str = "the Parquet file is damaged, incomplete or uses an unsupported feature";
