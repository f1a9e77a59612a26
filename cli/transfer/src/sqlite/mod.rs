//! SQLite databases, read by SQLite itself.
//!
//! Any column can hold any value there, so the values decide each column's type. A definition is
//! translated only if its meaning carries over, and is otherwise listed as left out.

mod choices;
mod clauses;
mod clock;
pub(crate) mod definition;
mod expression;
pub(crate) mod file;
pub(crate) mod rows;
pub(crate) mod schema;
pub(crate) mod types;
