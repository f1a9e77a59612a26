//! What a session needs to run on another node than its client's (`docs/internals/calls.md`).

mod destination;
mod draws;
mod one_row;
mod state;

pub use destination::Destination;
pub use draws::{Draws, Tape};
pub use one_row::SentValue;
pub use state::{Block, Changes, Identity, MovedStatement};
