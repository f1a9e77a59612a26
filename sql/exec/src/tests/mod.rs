//! Runs explicitly constructed plans on real transactions.

mod bounds;
mod erase;
mod errors;
mod queries;
mod scans;
mod shapes;
pub(crate) mod support;
mod texts;
mod writes;
