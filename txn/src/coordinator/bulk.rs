//! Writes of many keys, most of which bypass the buffer.

pub use super::amend::amend;
pub use super::delete_span::delete_spans;
pub use super::sorted::{confirm_inserts, insert_sorted, write_sorted, write_through};
pub use super::sorted::{flush_threshold, has_room, sends_runs};
