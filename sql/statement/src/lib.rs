//! Statement execution: plans and runs a query in a session's transaction, with its privilege
//! checks, constraints, triggers and function calls.
//!
//! [`engine`] holds the state that a node's sessions share. [`context`] runs one statement, and
//! calls [`plpgsql`] for procedural functions, whose statements run in a nested context.
//!
//! The modules are listed in reading order.

mod size_limits;

pub mod limits;

pub mod admission;
pub mod boxed;
pub mod clock_literals;
pub mod cursors;
pub mod dry_run;
pub mod explain;
pub mod generation;
mod node_blocks;
mod notices;
pub mod notify;
pub mod object_store;
mod open_objects;
mod own_sequences;
pub mod parse_cache;
pub mod plan_cache;
pub mod plpgsql_code;
pub mod respelling;
mod sampled_expression;
mod sequence_steps;
pub mod sinks;
pub mod snapshot;

mod sequence_call;
mod sequence_reserve;

mod call_state;
mod certificates;
pub mod engine;

mod block_upkeep;

pub mod context;

pub mod plpgsql;

pub use call_state::{DdlEvent, LoggedChange};
