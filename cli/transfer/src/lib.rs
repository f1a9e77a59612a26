//! `meridian import` and `meridian export`: files, streamed through COPY.
//!
//! An import reads its file at least twice. One pass learns how each column writes its values
//! (`profile`), so that no decision rests on a sample. The last converts and sends them.
//!
//! The modules are listed in reading order.

#![expect(clippy::disallowed_methods, reason = "a client: it has files and a clock of its own")]

// Its `eprint` and `eprintln` replace the standard macros throughout this crate.
#[macro_use]
extern crate cli_client;

mod names;
mod number;
mod progress;
mod record;
mod target;
mod text;
mod unix_time;

mod date;
mod list;
mod zone;

mod options;
mod spelling;

mod convert;
mod input;

mod connection;
mod profile;

mod grid;
mod parquet;

mod csv;
mod json;
mod xlsx;

pub mod export;
mod sqlite;

mod source;

mod plan;

mod copy;

mod database;

pub mod import;

pub use options::{Export, Import};
