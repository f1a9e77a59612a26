//! Runs filters, projections, joins and partial aggregates where the rows are stored
//! ([`txn::processor`], `docs/internals/pushdown.md`).
//!
//! - PUSHDOWN-1. A program needs no catalog or session. It has only built-in types, immutable
//!   built-in functions, and constants that the gateway has evaluated.
//! - PUSHDOWN-2. A program that fails or exceeds its budget declines. The gateway then evaluates
//!   those rows itself, so errors and cancellation behave as they do without pushdown.
//! - PUSHDOWN-3. Results arrive in key order, and only aggregates that merge exactly are split.
//!   Neither the rows nor their order depend on chunk or range boundaries, except in a vector
//!   search.

mod aggregation;
mod columns;
mod compile;
mod entries;
mod expr;
mod join_filter;
mod mask;
mod nearest;
mod output;
mod packed;
mod partial;
mod processor;
mod program;
mod reduction;
mod scan;
mod searches;
mod selection;
mod splice;
mod split;
mod stages;
mod task_context;

pub(crate) use compile::Omissions;
pub(crate) use entries::EntryReader;
pub(crate) use join_filter::JoinFilter;
pub(crate) use nearest::Nearest;
pub use processor::scan_processor;
pub(crate) use reduction::Reduction;
pub(crate) use scan::{PushedScan, Step};
pub(crate) use split::SplitAggregate;
pub(crate) use stages::WireStage;
