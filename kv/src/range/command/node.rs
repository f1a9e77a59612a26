//! Updates a node descriptor in the meta range.

use super::{Kind, SideEffects};
use crate::engine::{EngineBatch, EngineError};
use crate::range::nodes::NodeDescriptor;
use crate::range::state::RangeState;

/// The body is the new descriptor. Returns 1 if the update is accepted (RANGE-NODES-2).
pub(super) enum ChangeNode {}

impl Kind for ChangeNode {
    type Body = NodeDescriptor;

    fn apply(
        next: NodeDescriptor,
        state: &mut RangeState,
        batch: &mut EngineBatch,
    ) -> Result<SideEffects, EngineError> {
        let value = u64::from(state.change_node(next, batch)?);
        Ok(SideEffects { value, ..SideEffects::default() })
    }
}
