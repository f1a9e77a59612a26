//! Tests of the parser.

mod display;
mod keywords;
mod operators;
mod procedural;
mod scan;
mod statements;
