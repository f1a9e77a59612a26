//! Boxes large futures on the path of every statement.

pub use sql_values::stack::pin_in_place;
