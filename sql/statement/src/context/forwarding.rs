//! What a session needs to run on another node than its client's (`docs/internals/calls.md`).

mod destination;
mod draws;
mod state;

pub use destination::Destination;
pub use draws::{Draws, Tape};
pub use state::{Block, Changes, Identity, MovedStatement};
