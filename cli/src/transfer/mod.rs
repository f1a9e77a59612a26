//! `meridian import` and `meridian export`: CSV and Parquet files, streamed through COPY.
//!
//! An import reads its file twice. The first pass learns how each column writes its values
//! (`profile`), so that no decision rests on a sample. The second converts and sends them.

mod connection;
pub(crate) mod content;
mod convert;
mod copy;
mod csv;
mod date;
mod encoding;
pub(crate) mod export;
mod grid;
pub(crate) mod import;
mod list;
mod names;
mod number;
pub(crate) mod options;
mod parquet;
mod plan;
mod profile;
mod progress;
mod record;
mod source;
mod spelling;
mod target;
mod text;
mod zone;
