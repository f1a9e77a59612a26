//! Bound domain constraints.

use sql_values::types::Identity;

use super::Expr;

/// The domain constraints within a type, at any nesting level.
#[derive(Clone, Debug, PartialEq)]
pub enum DomainConstraints {
    /// The constraints of a domain and its base domains.
    Domain {
        /// The domain.
        identity: Identity,
        /// NOT NULL.
        not_null: bool,
        /// Named checks in evaluation order. The value is the only slot.
        checks: Vec<(String, Expr)>,
        /// Constraints on the value's elements or fields.
        within: Option<Box<DomainConstraints>>,
    },
    /// Constraints on each element of an array, or each range of a multirange.
    Elements(Box<DomainConstraints>),
    /// Constraints on each finite bound of a range.
    Bounds(Box<DomainConstraints>),
    /// Constraints on each field of a row.
    Fields(Vec<Option<DomainConstraints>>),
}
