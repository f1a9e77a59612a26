//! Range state, commands and their application.
//!
//! - Bounds and membership: [`descriptor`], [`members`], [`merge`].
//! - Serving: the [`lease`], in-flight requests ([`tracker`], and `cohort` for quiesced ranges),
//!   and request sampling ([`load`]).
//! - Replicated metadata: [`state`], [`size`], [`segments`], range tombstones ([`spans`], [`span_entry`]), and
//!   the meta range's [`directory`] and [`nodes`]. [`bootstrap`] creates the initial state.
//! - Changes: the state [`machine`] applies each [`command`], usually a [`batch`], or returns a
//!   [`rejection`]. A batch may include one [`bulk`] change.
//! - Serialized replica contents: [`snapshot`].

pub(crate) mod cohort;
pub mod descriptor;
pub mod lease;
pub mod load;
pub mod members;
pub mod merge;
pub mod rejection;
pub mod tracker;

mod shared_map;

pub mod bulk;
pub mod directory;
pub mod nodes;
pub mod segments;
pub mod size;
pub mod span_entry;
pub mod spans;
pub mod state;

pub mod batch;
pub mod bootstrap;
pub mod command;

mod mutations;

pub mod machine;
pub mod snapshot;
