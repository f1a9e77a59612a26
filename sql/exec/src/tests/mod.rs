//! Runs explicitly constructed plans on real transactions.

mod bounds;
pub(crate) mod columns;
mod delete_range;
mod errors;
mod queries;
mod scans;
mod shapes;
mod spill;
pub(crate) mod support;
mod texts;
mod writes;
