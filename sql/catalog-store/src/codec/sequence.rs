//! How the definition and the state of a sequence are stored.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::sequence::{Mark, SequenceDescriptor, SequenceOwner, SequenceState};
use sql_values::error::SqlResult;

use super::types::{Type, decode_type, encode_type};
use super::{column_id, corrupted, decode, encode};

/// A stored sequence definition.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Sequence {
    #[prost(message, optional, tag = "1")]
    ty: Option<Type>,
    #[prost(sint64, tag = "2")]
    start: i64,
    #[prost(sint64, tag = "3")]
    increment: i64,
    #[prost(sint64, tag = "4")]
    min: i64,
    #[prost(sint64, tag = "5")]
    max: i64,
    #[prost(sint64, tag = "6")]
    cache: i64,
    #[prost(bool, tag = "7")]
    cycle: bool,
    #[prost(message, optional, tag = "8")]
    owner: Option<Owner>,
    #[prost(bool, tag = "459")]
    is_with_data: bool,
}

/// The column that owns a sequence.
#[derive(Clone, Copy, PartialEq, Message)]
struct Owner {
    #[prost(uint32, tag = "1")]
    table: u32,
    #[prost(uint32, tag = "2")]
    column: u32,
    #[prost(bool, tag = "3")]
    identity: bool,
}

/// A stored sequence state.
#[derive(Clone, Copy, PartialEq, Message)]
struct StoredSequenceState {
    #[prost(sint64, tag = "1")]
    last_value: i64,
    #[prost(bool, tag = "2")]
    is_called: bool,
    /// Changes on every update.
    #[prost(uint64, tag = "3")]
    stamp: u64,
    /// A descriptor version whose definition is still current (SEQUENCE-1).
    #[prost(uint64, optional, tag = "450")]
    mark: Option<u64>,
    /// The stamp of the first state with that mark.
    #[prost(uint64, tag = "490")]
    marked_since: u64,
}

pub(super) fn encode_sequence(sequence: &SequenceDescriptor) -> Sequence {
    let owner = sequence.owner.map(|owner| Owner {
        table: owner.table.0,
        column: owner.column.0.into(),
        identity: owner.identity,
    });
    Sequence {
        ty: Some(encode_type(sequence.ty)),
        start: sequence.start,
        increment: sequence.increment,
        min: sequence.min,
        max: sequence.max,
        cache: sequence.cache,
        cycle: sequence.cycle,
        owner,
        is_with_data: sequence.is_with_data,
    }
}

pub(super) fn decode_sequence(sequence: Sequence) -> SqlResult<SequenceDescriptor> {
    if sequence.increment == 0 || sequence.min >= sequence.max {
        return Err(corrupted("a sequence without values"));
    }
    let owner = sequence.owner.map(|owner| {
        let column = column_id(owner.column)?;
        Ok(SequenceOwner { table: TableId(owner.table), column, identity: owner.identity })
    });
    Ok(SequenceDescriptor {
        ty: decode_type(sequence.ty.unwrap_or_default())?,
        start: sequence.start,
        increment: sequence.increment,
        min: sequence.min,
        max: sequence.max,
        cache: sequence.cache,
        cycle: sequence.cycle,
        owner: owner.transpose()?,
        is_with_data: sequence.is_with_data,
    })
}

/// Encodes a sequence state.
pub(crate) fn encode_state(state: SequenceState) -> Bytes {
    encode_marked_state(state, None)
}

/// Encodes a sequence state with a mark (SEQUENCE-1).
pub(crate) fn encode_marked_state(state: SequenceState, mark: Option<Mark>) -> Bytes {
    let SequenceState { last_value, is_called, stamp } = state;
    let (mark, marked_since) = (mark.map(|it| it.version), mark.map_or(0, |it| it.since));
    encode(&StoredSequenceState { last_value, is_called, stamp, mark, marked_since })
}

/// See [`encode_state`].
pub(crate) fn decode_state(bytes: &[u8]) -> SqlResult<SequenceState> {
    decode_marked_state(bytes).map(|(state, _)| state)
}

/// See [`encode_marked_state`].
pub(crate) fn decode_marked_state(bytes: &[u8]) -> SqlResult<(SequenceState, Option<Mark>)> {
    let StoredSequenceState { last_value, is_called, stamp, mark, marked_since } = decode(bytes)?;
    let mark = mark.map(|version| Mark { version, since: marked_since });
    Ok((SequenceState { last_value, is_called, stamp }, mark))
}
