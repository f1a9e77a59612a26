//! What a range is, the commands that change it, and how they are applied.
//!
//! - Bounds and members ([`descriptor`]) and how those change ([`members`], [`merge`]), who may serve ([`lease`]), who is being served
//!   ([`tracker`]; of many that sleep, their `cohort`), and for which keys ([`load`]).
//! - What is replicated and is not keys: [`state`], on the meta range with the [`directory`] of all ranges and the [`nodes`], how much there is
//!   ([`size`]), and what is said of whole [`spans`] of keys ([`span_entry`]). How it begins: [`bootstrap`].
//! - What changes it: a [`command`] in the range's log, mostly a [`batch`] of keys; and how entries are applied, the
//!   [`machine`], which may find that one comes too late ([`rejection`]).
//! - What a replica holds, as bytes: a [`snapshot`].

pub(crate) mod cohort;
pub mod descriptor;
pub mod lease;
pub mod load;
pub mod members;
pub mod merge;
pub mod rejection;
pub mod tracker;

mod shared_map;

pub mod directory;
pub mod nodes;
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
