//! The plans that a host keeps for one identity, as a session does for its prepared
//! statements. An identity's settings never change.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_parse::Parsed;
use sql_plan::Plan;
use sql_values::types::SqlType;

use super::wire::Call;

/// The most statements of one identity.
const MAX_KEPT: usize = 256;

/// A statement's generic plan. The node's bounded caches own it and the syntax tree.
pub(super) struct KeptPlan {
    /// Keeps the tree's address from being reused.
    _parsed: Weak<Parsed>,
    pub(super) types: Vec<SqlType>,
    pub(super) plan: Weak<Plan>,
}

/// Plans by the address of their syntax tree.
#[derive(Default)]
pub(super) struct KeptPlans(BTreeMap<usize, KeptPlan>);

impl KeptPlans {
    /// Returns the entry of a statement, if it has the call's parameter types.
    pub(super) fn find(&mut self, parsed: &Arc<Parsed>, call: &Call) -> Option<&mut KeptPlan> {
        let wanted = call.type_oids.iter().copied().zip(call.typmods.iter().copied());
        let kept = self.0.get_mut(&Arc::as_ptr(parsed).addr())?;
        kept.types.iter().map(|ty| (ty.oid(), ty.typmod())).eq(wanted).then_some(kept)
    }

    pub(super) fn keep(&mut self, parsed: &Arc<Parsed>, types: &[SqlType], plan: &Arc<Plan>) {
        // The OID of a user's type does not identify its version.
        if types.iter().any(|ty| ty.oid() >= FIRST_USER_OID) {
            return;
        }
        if self.0.len() >= MAX_KEPT {
            self.0.clear();
        }
        let kept = KeptPlan {
            _parsed: Arc::downgrade(parsed),
            types: types.to_vec(),
            plan: Arc::downgrade(plan),
        };
        self.0.insert(Arc::as_ptr(parsed).addr(), kept);
    }
}
