//! kv-fjall: the [`kv::engine`] of a real node. `docs/internals/storage.md` lists its workarounds.
//!
//! The modules in reading order: helpers, file formats, writes and compaction, reads, the engine,
//! and the copy of a damaged store.

mod error;
mod read_pool;

mod block;
mod manifest;
mod table;

mod repair;

mod checkpoint;
mod fixed_files;
mod journal;
mod levels;
mod links;
mod meter;
mod pressure;
mod reclaim;
mod state;
mod suspects;
mod tiers;
mod trim;

mod compactor;
mod ingest;
mod load;

mod hot;
mod rows;
mod unflushed;

mod scan;
mod spans;
mod view;

mod snapshot;

mod engine;
mod rebuild;

pub use engine::{FjallEngine, FjallOptions};
pub use read_pool::ReadPool;
pub use rebuild::rebuild;
