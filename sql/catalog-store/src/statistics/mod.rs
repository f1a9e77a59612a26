//! Table statistics: their collection, storage, caching and automatic refresh.
//!
//! Statistics are stored beside the descriptor, so that new ones need no schema change.
//!
//! - STATISTICS-1. Planning reads only the node's cache. A missing or old entry is loaded in the
//!   background.
//! - STATISTICS-2. Each analysis or truncation starts a new epoch. A record never replaces one of a
//!   later epoch, and changes that committed before an epoch are not counted in it.
//! - STATISTICS-3. An automatic analysis reads at a timestamp that is normally closed, so it takes
//!   no locks and pushes no writer.
//! - STATISTICS-4. A node on which no statement runs finishes its queued work and then sends no
//!   requests.

mod cache;
mod details;
mod distribution;
mod divided;
mod groups;
mod objects;
mod record;
mod refresh;
mod sample;
mod service;
mod storage;
mod transaction;

pub use details::Details;
pub use divided::help_sample;
pub use objects::{CompiledExpression, Compiler};
pub(crate) use record::with_type_oids;
pub use record::{Record, Summary};
pub use sample::{DEFAULT_TARGET, Sampler, has_rows};
pub use service::Statistics;
pub use storage::summaries;
pub use transaction::TxnStatistics;
