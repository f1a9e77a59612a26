//! A query's list of aggregates, in which equal calls share one entry.

use std::hash::{DefaultHasher, Hash, Hasher};

use sql_plan::{AggregateCall, Expr};
use sql_values::types::Datum;

use super::level::Level;

impl Level {
    /// Returns the index of an aggregate. Adds it unless it may share the entry of an equal one.
    pub(super) fn aggregate_index(
        &mut self,
        call: AggregateCall,
        may_share: bool,
        position: Option<u32>,
    ) -> usize {
        let hash = hash_of(&call);
        let mut known = self.aggregate_hashes.iter().zip(&self.aggregates);
        if may_share && let Some(index) = known.position(|known| known == (&hash, &call)) {
            return index;
        }
        self.aggregates.push(call);
        self.aggregate_places.push(position);
        self.aggregate_hashes.push(hash);
        self.aggregates.len() - 1
    }
}

/// Hashes the parts in which a query's aggregates usually differ. Equal calls have equal hashes.
fn hash_of(call: &AggregateCall) -> u64 {
    let mut hasher = DefaultHasher::new();
    for expr in call.args.iter().chain(&call.filter) {
        expr.look(&mut |part, _| match part {
            Expr::Slot(slot, _) => slot.hash(&mut hasher),
            Expr::Const(Datum::Text(text), _) => text.hash(&mut hasher),
            Expr::Const(value, _) => value.as_i64().hash(&mut hasher),
            _ => {}
        });
    }
    hasher.finish()
}
