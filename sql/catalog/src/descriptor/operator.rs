//! User-defined operators.
//!
//! An operator is stored as a routine without a body, whose parameters are its operands. It thereby
//! has overloads, an owner and dependencies as functions do, in a namespace of its own. Bound SQL
//! refers to it as `OPERATOR(pg_oid_16400_16401.<~>)`.

use super::Descriptor;
use crate::function::Callable;

/// The OID of `pg_operator`.
pub const PG_OPERATOR: u32 = 2_617;

/// Ends the descriptor name of the operators that share a symbol.
pub const NAME_SUFFIX: &str = "\0o\0";

/// What an operator has beyond its operand and result types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorDescriptor {
    /// The function that computes it.
    pub function: Callable,
    /// The symbol of the COMMUTATOR. Like the following fields, it is only shown and dumped.
    pub commutator: Option<String>,
    /// The symbol of the NEGATOR.
    pub negator: Option<String>,
    /// HASHES.
    pub hashes: bool,
    /// MERGES.
    pub merges: bool,
}

/// Returns the routine name under which the operators with a symbol are stored.
pub fn routine_name(symbol: &str) -> String {
    format!("{symbol}{}", NAME_SUFFIX.trim_end_matches('\0'))
}

impl Descriptor {
    /// Returns whether this describes the operators that share a symbol.
    pub fn is_operator_group(&self) -> bool {
        self.is_routine_group() && self.name.ends_with(NAME_SUFFIX)
    }

    /// Returns "operator" or "function", for messages about a routine of this group.
    pub fn routine_noun(&self) -> &'static str {
        if self.is_operator_group() { "operator" } else { "function" }
    }
}
