//! kv-fjall: the [`kv::engine`] of a real node.
//!
//! The modules in reading order: helpers, file formats, writes and compaction, reads, the engine,
//! and the copy of a damaged store.
//!
//! # The journal
//!
//! fjall can write to a memtable alone, but that gains little throughput. Without the journal, only a
//! flush could make applied state durable. Snapshots, merges and log truncation wait for that, and each
//! small flush adds to the work of compactions. A store that lost its log would also lose a memtable
//! of writes instead of half a second.
//!
//! # Workarounds
//!
//! | Module | Workaround | Upstream change that would retire it |
//! |---|---|---|
//! | `engine` | Keeps the previous snapshot during a batch | Flushes do not publish a partial batch |
//! | `engine` | Probes the disk after a failure | `Poisoned` carries its cause |
//! | `compactor`, `manifest` | Compacts on its own threads; fjall's one worker only flushes | Idle workers do not spin, and a bad block does not poison the database |
//! | `compactor` | Closes gaps between levels in debug builds | The leveled strategy accepts an empty next level |
//! | `levels` | Steers the leveled strategy, and keeps tables few | Strategies of one's own; linear costs per version |
//! | `meter` | Counts and ends compactions through a filter | Progress reports and cancellation |
//! | `state` | Keeps the tree's latest state, and frees outdated ones in the background | Access to it under a shared lock; release outside the lock |
//! | `compactor::write_back` | Syncs growing tables in steps | Incremental syncs in the table writer |
//! | `pressure` | Seals memtables and slows writers | Rotation requests cannot block the worker; gradual stalls |
//! | `journal` | Syncs through another descriptor | fsync outside the journal lock |
//! | `checkpoint` | Replaces the journal on close | A call that seals the journal |
//! | `repair` | Truncates a torn tail; refuses other damage | Recovery tells the two apart |
//! | `trim` | Removes flushed batches from the journals at a start | Recovery skips them without decoding |
//! | `links` | Chains sequence numbers | The batch checksum covers its number |
//! | `manifest` | Verifies the list of tables | Opening checks its checksum |
//! | `suspects` | Finds the file of a failed read | Errors name the file |
//! | `table` | Repairs blocks in place | A call that drops a block |
//! | `ingest` | Writes a permanent key | Recovery stores the flushed sequence number |
//! | `load` | Writes a long ingestion on its own thread | An ingestion that does not borrow the tree |
//! | `tiers` | Merges loads above level 1 | Ingestion into the lowest free level |
//! | `reclaim` | Compacts all levels | Range deletion and compaction |
//! | `view` | Reads without fjall's snapshots | A snapshot that keeps only its own state |
//! | `scan`, `block` | Reads blocks in place | A cursor that lends its entries |
//! | `hot` | Looks up often written keys | Iterators seek past old versions |
//! | `rows` | Caches rows | A row cache |
//! | `unflushed` | Skips memtables that lack a key | Filters for memtables |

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
