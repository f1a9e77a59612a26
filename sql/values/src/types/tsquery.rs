//! `tsquery`: lexemes combined by Boolean and phrase operators.

mod definition;
mod parse;
mod tree;

pub(super) use definition::TSQUERY;
pub use parse::parse_with;
pub use tree::{Connective, Node, Term, TsQuery, TsQueryBuilder};
