//! The version byte of a descriptor.
//!
//! A descriptor is stored with the lowest version that can express it. During an upgrade, the
//! previous binary can therefore read the result of every schema change that succeeds. All versions
//! use one message, in which a lower one has fewer fields.

use std::sync::Arc;

use sql_catalog::descriptor::extension::installed_by;
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::types::SqlType;
use txn::version::{Gate, GateError, NodeVersion};

/// The version that every node of the cluster reads.
const COMMON_BYTE: u8 = 23;
/// The version that needs [`GATE`].
pub(super) const NEWEST_BYTE: u8 = 24;
const GATE: Gate = Gate::Definitions5;

/// The tests for descriptors that the previous binary would reject or misread.
const NEED_GATE: &[fn(&Descriptor) -> bool] =
    &[has_cube_key, has_terms, has_operator_order, is_newer_extension, is_distributed];

/// The previous binary does not know which cubes are equal, or their order.
fn has_cube_key(descriptor: &Descriptor) -> bool {
    let Some(table) = descriptor.relation() else { return false };
    let is_cube = |ty: SqlType| ty.holds(SqlType::Cube.oid()) || ty.holds(SqlType::Earth.oid());
    let unique = table.maintained().filter(|index| index.canonical_keys);
    let columns = unique.flat_map(|index| &index.key).filter_map(|(id, _)| table.position(*id));
    let parts = table.family.partitioning.iter().flat_map(|partitioning| &partitioning.key);
    columns.map(|at| table.columns[at].ty).chain(parts.map(|part| part.ty)).any(is_cube)
}

fn has_terms(descriptor: &Descriptor) -> bool {
    descriptor.relation().is_some_and(|table| table.maintained().any(|index| index.has_terms))
}

/// The previous binary places rows by the order of index keys (FAMILY-3).
fn has_operator_order(descriptor: &Descriptor) -> bool {
    let by = descriptor.relation().and_then(|table| table.family.partitioning.as_ref());
    by.is_some_and(|by| by.depends_on_order() && !by.has_key_order)
}

fn is_distributed(descriptor: &Descriptor) -> bool {
    let has_shards =
        |table: &Arc<TableDescriptor>| table.maintained().any(|it| it.shards.is_some());
    // The previous binary would lock the keys of a reference table (CONSTRAINTS-5).
    descriptor.distribution().is_some()
        || descriptor.relation().is_some_and(|table| has_shards(table) || table.is_everywhere())
}

fn is_newer_extension(descriptor: &Descriptor) -> bool {
    installed_by(descriptor) == Some(Extension::StatTuple)
}

fn needs_gate(descriptor: &Descriptor) -> bool {
    NEED_GATE.iter().any(|test| test(descriptor))
}

pub(super) fn byte_of(descriptor: &Descriptor) -> u8 {
    if needs_gate(descriptor) { NEWEST_BYTE } else { COMMON_BYTE }
}

/// Fails if replacing `old` by `new` needs a closed gate. A stored descriptor proves that its own
/// gate is open, even if this node has not learned that yet.
pub fn check_writable(
    old: Option<&Descriptor>,
    new: &Descriptor,
    node: &NodeVersion,
) -> SqlResult<()> {
    match needs_gate(new) && !old.is_some_and(needs_gate) {
        true => node.require(GATE).map_err(refusal),
        false => Ok(()),
    }
}

/// Fails if the node acts as a binary that does not know the stored version.
pub(super) fn check_readable(stored: &[u8], node: &NodeVersion) -> SqlResult<()> {
    match stored.first() {
        Some(&NEWEST_BYTE) => node.check_readable(GATE).map_err(refusal),
        _ => Ok(()),
    }
}

fn refusal(error: GateError) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string())
}
