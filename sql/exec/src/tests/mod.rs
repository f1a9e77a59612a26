//! Runs explicitly constructed plans on real transactions.

mod bounds;
mod delete_range;
mod errors;
mod queries;
mod scans;
mod shapes;
pub(crate) mod support;
mod texts;
mod writes;
