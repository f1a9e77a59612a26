//! The catalog's part in recovery from a lost majority: counters, slots and the names of spans.
//!
//! Sequence values and object IDs are allocated in transactions of their own, which can have a
//! later timestamp than the transaction that uses them. Cutting a counter at the same time as the
//! data would therefore hand out values that are in use.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::sequence::{SequenceDescriptor, SequenceState};
use sql_catalog::descriptor::{Descriptor, RelationKind};
use sql_records::{keys, slots};
use sql_rows::{Spans, row};
use sql_values::error::SqlResult;

use crate::codec::{self, NextId};
use crate::sequence::Place;

/// Object IDs skipped for allocations that no survivor has seen.
const ID_GAP: u32 = 1_000;
/// A sequence skips at most one in this many of its remaining values.
const GAP_DIVISOR: u64 = 10;

/// Whether a span holds more than notifications, which had only the old cluster's sessions as
/// their audience.
pub fn is_needed(span: &Range<Bytes>) -> bool {
    let (start, end) = keys::all_notes();
    span.start < start || end < span.end
}

/// The catalog at the recovery timestamp.
#[derive(Default)]
pub struct SalvagedCatalog {
    /// The spans and the name of each relation that stores rows or a position.
    tables: Vec<(Spans, String)>,
    /// By the key of their state.
    sequences: BTreeMap<Bytes, SequenceDescriptor>,
    /// The new values of counters, by key.
    pub counters: BTreeMap<Bytes, Bytes>,
    /// The values that make replication slots lost, by key. Their consumers may have received
    /// commits that the recovery drops.
    pub slots: BTreeMap<Bytes, Bytes>,
}

impl SalvagedCatalog {
    /// Takes a key, its recovered value and its `later` surviving values: first all system keys in
    /// ascending order, then those of [`Self::state_spans`]. Sequences skip `gap` values.
    pub fn add(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        later: &[Bytes],
        gap: u64,
    ) -> SqlResult<()> {
        let Some(newest) = later.first().or(value) else { return Ok(()) };
        if let (Some(id), Some(value)) = (descriptor_of(key), value) {
            self.add_descriptor(id, &codec::decode_table(value)?);
        } else if let Some(sequence) = self.sequences.get(key) {
            let later: SqlResult<Vec<_>> = later.iter().map(|v| codec::decode_state(v)).collect();
            let state = value.map_or(Ok(sequence.beginning()), |v| codec::decode_state(v))?;
            let state = advance(sequence, state, &later?, gap);
            self.counters.insert(key.clone(), codec::encode_state(state));
        } else if let Some(lost) = slots::invalidated(key, newest)? {
            self.slots.insert(key.clone(), lost);
        } else if *key == keys::next_id() {
            let id = codec::decode::<NextId>(newest)?.id.saturating_add(ID_GAP);
            self.counters.insert(key.clone(), codec::encode(&NextId { id }));
        }
        Ok(())
    }

    fn add_descriptor(&mut self, id: QualifiedTableId, table: &Descriptor) {
        let has_data = match table.relation().map(|table| &table.kind) {
            Some(RelationKind::Sequence(sequence)) => {
                self.sequences.insert(Place::new(id, sequence).key(), *sequence);
                sequence.is_with_data
            }
            Some(RelationKind::Table | RelationKind::MaterializedView(_)) => true,
            _ => false,
        };
        if has_data {
            let mut name = format!("{}.{}", table.schema, table.name).escape_debug().to_string();
            if id.database != DatabaseId::FIRST {
                name += &format!(" (database OID {})", id.database.0);
            }
            let slots = table.relation().map(|table| table.slots()).unwrap_or_default();
            self.tables.push((Spans::around_slots(row::table_span(id), &slots), name));
        }
    }

    /// Returns the spans of the sequence states that lie among the data.
    pub fn state_spans(&self) -> Vec<Range<Bytes>> {
        let with_data = self.sequences.iter().filter(|(_, sequence)| sequence.is_with_data);
        with_data.map(|(key, _)| row::prefix_span(key)).collect()
    }

    /// The names of the tables and sequences that can have data in `span`.
    pub fn tables_in(&self, span: &Range<Bytes>) -> Vec<&str> {
        let overlaps = |table: &Range<Bytes>| table.start < span.end && span.start < table.end;
        let tables = self.tables.iter().filter(|(spans, _)| spans.iter().any(overlaps));
        tables.map(|(_, name)| &**name).collect()
    }
}

/// Decodes a descriptor's key.
pub(crate) fn descriptor_of(key: &Bytes) -> Option<QualifiedTableId> {
    let id = keys::table_of(key)?;
    let named = DatabaseId(u32::from_be_bytes(*key.get(2..)?.first_chunk()?));
    let mut databases = [DatabaseId::FIRST, named].into_iter();
    let database = databases.find(|database| keys::descriptor(*database, id) == *key)?;
    Some(QualifiedTableId { database, id })
}

/// Returns the position that is furthest in the sequence's direction and within its bounds. The
/// newest position would not do, because a later transaction may have restarted the sequence.
pub fn furthest(
    sequence: &SequenceDescriptor,
    state: SequenceState,
    later: &[SequenceState],
) -> SequenceState {
    let direction = i128::from(sequence.increment.signum());
    let position =
        |state: &SequenceState| (direction * i128::from(state.last_value), state.is_called);
    let valid = later.iter().filter(|at| (sequence.min..=sequence.max).contains(&at.last_value));
    valid.copied().chain([state]).max_by_key(position).unwrap_or(state)
}

/// Returns the number of values between a position and the sequence's bound.
pub(crate) fn remaining(sequence: &SequenceDescriptor, state: SequenceState) -> u64 {
    let bound = if sequence.increment > 0 { sequence.max } else { sequence.min };
    bound.abs_diff(state.last_value) / sequence.increment.unsigned_abs()
}

/// Moves a sequence to its furthest known position, and then `gap` values on.
fn advance(
    sequence: &SequenceDescriptor,
    recovered: SequenceState,
    later: &[SequenceState],
    gap: u64,
) -> SequenceState {
    let state = furthest(sequence, recovered, later);
    match gap.min(remaining(sequence, state) / GAP_DIVISOR) {
        0 => state,
        gap => sequence.take("", state, gap).map_or(state, |(_, next)| next),
    }
}

#[cfg(test)]
mod tests {
    use sql_values::types::SqlType;

    use super::*;

    #[test]
    fn a_sequence_passes_every_known_value_and_stays_within_its_bounds() {
        let after = |increment, recovered, later: &[i64], gap| {
            let ty = SqlType::Int2;
            let min = -1_000;
            let max = 1_000;
            let sequence = SequenceDescriptor {
                ty,
                start: 0,
                increment,
                min,
                max,
                cache: 1,
                cycle: false,
                owner: None,
                is_with_data: true,
            };
            let state = |last_value| SequenceState { last_value, is_called: true, stamp: 0 };
            let later: Vec<_> = later.iter().copied().map(state).collect();
            advance(&sequence, state(recovered), &later, gap).last_value
        };
        assert_eq!(after(1, 10, &[1, 30, 5_000], 0), 30);
        assert_eq!(after(-2, -10, &[-1, -30], 5), -40);
        assert_eq!(after(1, 900, &[], 1_000), 910);
        assert_eq!(after(1, 1_000, &[], 1_000), 1_000);
    }
}
