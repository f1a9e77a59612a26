//! Tests of the built-in functions, called through the registry.

mod awkward;
mod bounds;
mod golden;
mod registry;
mod regular;
mod stress;
