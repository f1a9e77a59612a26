//! The syntax tree of queries, expressions and data-changing statements, which the binder reads.
//!
//! It has only the PostgreSQL syntax that Meridian supports. Names are folded and not yet resolved.
//! A `position` counts characters from one, in the client's query string, and is `None` in text that
//! the client did not send. Positions locate errors, and the edits that turn a definition into
//! bound SQL.
//!
//! A tree can be thousands of levels deep, so its owner wraps it in a [`sql_values::stack::Tree`].

mod call;
mod expr;
mod from;
mod query;
mod write;

pub use call::*;
pub use expr::*;
pub use from::*;
pub use query::*;
pub use write::*;

pub use crate::clause::{
    ConflictKey, CurrentOf, Cycle, FrameExclude, Overriding, Recursion, Search,
};
pub use crate::literal::Value;
pub use crate::name::Name;
pub use crate::types::TypeName;
