//! Regular expressions with PostgreSQL's syntax and matching rules.
//!
//! Libraries take the first alternative that matches. PostgreSQL takes the earliest match, makes it
//! as long or as short as the whole pattern prefers, and then lets each part choose in turn. Every
//! loop here reports its work, and everything that grows with the text is charged.
//!
//! The modules are listed in reading order.

mod class;
mod options;

mod parse;

mod tree;

mod automaton;

mod quick_test;
mod scan;

mod expression;

mod search;

pub(crate) use class::named_class;
pub use expression::{Expression, Purpose, cached_bytes};
pub use options::RegexOptions;
pub use search::{Groups, Matches, is_match};
