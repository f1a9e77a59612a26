//! The IDs that the path method `keyvalue()` gives objects.
//!
//! As in PostgreSQL, an ID is the number of a base value times 10^10, plus the object's byte offset
//! within that value in PostgreSQL's storage format. The bases are the document, the variables, and
//! each pair that `keyvalue()` has made.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use sql_values::stack::grow_stack;
use sql_values::types::json::{Json, Node};

const BASE_UNIT: i64 = 10_000_000_000;

/// The IDs of the objects in one evaluation of a path.
pub(super) struct ObjectIds {
    /// By the object's address. A pair that reuses the memory of an earlier one replaces its entries.
    ids: RefCell<BTreeMap<usize, i64>>,
    next_base: Cell<i64>,
}

impl ObjectIds {
    /// `has_variables` is false for the operators, which take none.
    pub(super) fn new(has_variables: bool) -> Self {
        ObjectIds { ids: RefCell::default(), next_base: Cell::new(1 + i64::from(has_variables)) }
    }

    /// Returns the ID of an object in `root`, in `variables` or in a pair.
    pub(super) fn of(&self, object: Json<'_>, root: Json<'_>, variables: Json<'_>) -> i64 {
        let mut ids = self.ids.borrow_mut();
        if ids.is_empty() {
            lay_out(variables, BASE_UNIT, &mut ids);
            lay_out(root, 0, &mut ids);
        }
        ids.get(&address(object)).copied().unwrap_or(0)
    }

    /// Makes a pair the next base.
    pub(super) fn add_pair(&self, pair: Json<'_>) {
        let base = self.next_base.replace(self.next_base.get() + 1);
        lay_out(pair, base.saturating_mul(BASE_UNIT).min(i64::MAX / 2), &mut self.ids.borrow_mut());
    }
}

fn address(value: Json<'_>) -> usize {
    value.bytes().as_ptr().addr()
}

/// Records the objects of a value that would start at `offset`, and returns where it would end.
fn lay_out(value: Json<'_>, offset: i64, ids: &mut BTreeMap<usize, i64>) -> i64 {
    // Numbers and containers are aligned. A container has a header and an entry for each child.
    let aligned = (offset + 3) / 4 * 4;
    match value.node() {
        Node::Null | Node::Bool(_) => offset,
        Node::String(text) => offset + text.len() as i64,
        Node::Number => {
            let number = value.number();
            let is_short = number.scale < 64 && (-64..64).contains(&number.weight);
            aligned + if is_short { 6 } else { 8 } + 2 * number.digits.len() as i64
        }
        Node::Array(elements) => {
            let data = aligned + 4 + 4 * elements.len() as i64;
            grow_stack(|| elements.fold(data, |at, element| lay_out(element, at, ids)))
        }
        Node::Object(members) => {
            ids.insert(address(value), aligned);
            let keys: usize = members.map(|(key, _)| 8 + key.len()).sum();
            let data = aligned + 4 + keys as i64;
            grow_stack(|| members.fold(data, |at, (_, member)| lay_out(member, at, ids)))
        }
    }
}
