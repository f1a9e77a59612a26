//! The values that a session has assigned to its settings.
//!
//! Transactions, savepoints and nested function calls each copy the settings. The copies share the
//! values, and a value is charged to the session until its last copy is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};

/// Shorter values are not charged. Their number is limited.
const SHORT_BYTES: usize = 128;

/// Assigned values by setting name.
pub(super) type Values = BTreeMap<String, Value>;

/// The text, its memory and, for the name of a role, that role's OID.
#[derive(Clone, Debug)]
pub(super) struct Value(Arc<(String, Option<Reservation>, OnceLock<u32>)>);

impl Value {
    pub(super) fn charged(text: String, memory: Option<&Pool>) -> SqlResult<Value> {
        let mut held = memory.filter(|_| text.len() > SHORT_BYTES).map(Pool::reserve);
        // A function's assignment keeps another copy until its statement ends.
        held.iter_mut().try_for_each(|held| held.grow(2 * text.len()))?;
        Ok(Value(Arc::new((text, held, OnceLock::new()))))
    }

    /// Creates a value that is known to be short, such as a role's name.
    pub(super) fn short(text: &str) -> Value {
        Value(Arc::new((text.to_owned(), None, OnceLock::new())))
    }

    pub(super) fn text(&self) -> &String {
        &self.0.0
    }

    pub(super) fn role(&self) -> Option<u32> {
        self.0.2.get().copied()
    }

    pub(super) fn keep_role(&self, role: u32) {
        self.0.2.get_or_init(|| role);
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        (self.text(), self.role()) == (other.text(), other.role())
    }
}

impl Eq for Value {}
