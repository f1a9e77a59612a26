//! The script language of pgbench: SQL, meta-commands and expressions.

mod expression;
mod functions;
mod lexer;
mod script;
mod value;

pub use expression::Expression;
pub use script::{Action, Command, Script};
pub use value::{Value, Variables, is_name};
