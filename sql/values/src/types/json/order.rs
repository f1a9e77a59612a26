//! The `jsonb` sort order: null, strings, numbers, booleans, arrays, objects. Containers with fewer
//! elements sort first. A top-level empty array sorts before everything.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use super::{Json, Node, Step};

/// The order of keys within an object: shorter ones first.
pub fn key_order(a: &str, b: &str) -> Ordering {
    (a.len(), a.as_bytes()).cmp(&(b.len(), b.as_bytes()))
}

fn rank(step: Step<'_>) -> u8 {
    match step {
        Step::End => 0,
        Step::Key(_) => 1,
        Step::Scalar(value) => match value.node() {
            Node::Null => 2,
            Node::String(_) => 3,
            Node::Number => 4,
            _ => 5,
        },
        Step::Array(_) => 6,
        Step::Object(_) => 7,
    }
}

impl Json<'_> {
    /// The order of two values.
    pub fn compare(self, other: Json<'_>) -> Ordering {
        let is_empty = |json: Json<'_>| matches!(json.node(), Node::Array(e) if e.len() == 0);
        match (is_empty(self), is_empty(other)) {
            (false, false) => {}
            (a, b) => return b.cmp(&a),
        }
        for (a, b) in self.steps().zip(other.steps()) {
            let order = match (a, b) {
                (Step::Array(a), Step::Array(b)) | (Step::Object(a), Step::Object(b)) => a.cmp(&b),
                (Step::Key(a), Step::Key(b)) => a.cmp(b),
                (Step::Scalar(a), Step::Scalar(b)) => compare_scalars(a, b),
                (a, b) => rank(a).cmp(&rank(b)),
            };
            if order.is_ne() {
                return order;
            }
        }
        Ordering::Equal
    }

    /// Hashes the value consistently with `compare`.
    pub fn hash_value(self, state: &mut impl Hasher) {
        for step in self.steps() {
            rank(step).hash(state);
            match step {
                Step::Array(count) | Step::Object(count) => count.hash(state),
                Step::Key(key) => key.hash(state),
                Step::End => {}
                Step::Scalar(value) => match value.node() {
                    Node::Bool(value) => value.hash(state),
                    Node::String(text) => text.hash(state),
                    Node::Number => {
                        let number = value.number();
                        (number.wire_sign(), number.weight, number.digits).hash(state);
                    }
                    _ => {}
                },
            }
        }
    }
}

fn compare_scalars(a: Json<'_>, b: Json<'_>) -> Ordering {
    if a.bytes() == b.bytes() {
        return Ordering::Equal;
    }
    if let (Some(a), Some(b)) = (a.magnitude(), b.magnitude()) {
        return a.cmp(&b);
    }
    match (a.node(), b.node()) {
        (Node::String(a), Node::String(b)) => a.cmp(b),
        (Node::Number, Node::Number) => a.number().compare(&b.number()),
        (Node::Bool(a), Node::Bool(b)) => a.cmp(&b),
        _ => rank(Step::Scalar(a)).cmp(&rank(Step::Scalar(b))),
    }
}
