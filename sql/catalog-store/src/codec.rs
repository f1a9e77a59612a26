//! The messages of descriptors and names, which [`sql_records::codec`] stores. Tags are never reused.

mod cast;
mod column;
mod descriptor;
mod distribution;
pub(crate) mod earlier;
mod event_trigger;
mod family;
mod foreign_key;
mod index;
mod layout;
mod logins;
mod name;
mod pages;
mod policy;
mod publication;
mod rights;
mod routine;
mod sequence;
mod statistics_object;
mod subobject;
mod text_search;
mod trigger;
mod types;
mod version;
mod view;

use prost::Message;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::{ColumnId, Deferral};
use sql_records::codec::{corrupted, decode_message, message_of};
pub use sql_records::codec::{decode, encode};
pub(crate) use sql_records::codec::{decode_in_txn, get, invalid};
use sql_values::error::SqlResult;

pub(crate) use descriptor::encode_without_lists;
pub use descriptor::{decode_table, encode_table, read_table};
pub(crate) use name::{decode_object, encode_object};
use routine::encode_routine;
pub(crate) use sequence::{decode_marked_state, decode_state, encode_marked_state, encode_state};
pub use version::check_writable;

/// Deferral modes, by stored code.
const DEFERRALS: [Deferral; 3] = [Deferral::Never, Deferral::Allowed, Deferral::Initially];

/// Returns the stored code of `one`: its index in `all`.
fn number_of<T: PartialEq>(all: &[T], one: &T) -> u32 {
    all.iter().position(|known| known == one).unwrap_or_default() as u32
}

/// Returns the value for a stored code.
fn numbered<T: Copy>(all: &[T], number: u32) -> SqlResult<T> {
    let known = usize::try_from(number).ok().and_then(|number| all.get(number));
    known.copied().ok_or_else(|| corrupted("an unknown option code"))
}

/// The counter of ids.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct NextId {
    #[prost(uint32, tag = "1")]
    pub(crate) id: u32,
}

/// Locks a table against writers that hold no schema lease.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Cutoff {
    /// The owner of the corresponding schema lock.
    #[prost(fixed64, tag = "1")]
    pub(crate) owner: u64,
}

/// A dependency between the two objects named in the key.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Link {}

/// Returns whether `bytes` decodes as a descriptor, name record or sequence state.
pub fn is_readable(bytes: &[u8]) -> bool {
    decode_table(bytes).is_ok() | decode_object(bytes).is_ok() | decode_state(bytes).is_ok()
}

/// Encodes one routine of a descriptor, for comparisons.
pub(crate) fn encode_overload(routine: &RoutineDescriptor) -> Vec<u8> {
    encode_routine(routine).encode_to_vec()
}

fn numbers(columns: &[ColumnId]) -> Vec<u32> {
    columns.iter().map(|column| column.0.into()).collect()
}

fn column_ids(numbers: &[u32]) -> SqlResult<Vec<ColumnId>> {
    numbers.iter().map(|number| column_id(*number)).collect()
}

fn column_id(id: u32) -> SqlResult<ColumnId> {
    u16::try_from(id).map(ColumnId).map_err(|_| corrupted("a column number out of range"))
}
