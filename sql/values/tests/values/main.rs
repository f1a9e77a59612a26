//! Tests of types and values.

mod collation;
mod datetime;
mod json;
mod numeric;
mod types;
