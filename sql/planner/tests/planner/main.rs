//! Tests of the binder and the optimizer, on a fixed catalog.

mod errors;
mod golden;
mod limits;
