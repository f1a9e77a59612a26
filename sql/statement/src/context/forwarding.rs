//! What a session needs to run on another node than its client's (`docs/internals/calls.md`).

mod bound_keys;
mod destination;
mod draws;
mod state;

pub use destination::{Destination, Layouts};
pub use draws::Draws;
pub(super) use draws::Tape;
pub use state::{Block, Changes, Holdings, Identity, MovedStatement};
