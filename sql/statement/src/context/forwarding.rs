//! What a session needs to run on another node than its client's (`docs/internals/calls.md`).

mod block;
mod bound_keys;
mod destination;
mod draws;
mod state;
mod temporary;

pub use block::Block;
pub use destination::{Destination, Layouts};
pub use draws::Draws;
pub(super) use draws::Tape;
pub use state::{Changes, Holdings, Identity, MovedStatement};
pub use temporary::MovedSchema;
