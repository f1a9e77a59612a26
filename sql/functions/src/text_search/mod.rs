//! Text search. The modules are listed in reading order.

mod dictionary;
mod matching;
mod tokens;

mod configuration;

mod document;
mod headline_options;

mod headline;
mod inspect;
mod query;
mod rank;

pub use configuration::search_mappings;
pub use dictionary::{built_in_dictionary, check_dictionary};
pub use document::document_of;
pub use inspect::token_type;

use super::CastContext::{Assignment, Implicit};
use super::cast::{binary, by};
use super::operators::{infix, prefix};
use super::signature::*;
use super::{Cast, Function, Operator};

pub(super) static FUNCTIONS: &[&[Function]] = &[
    document::FUNCTIONS,
    headline::FUNCTIONS,
    inspect::FUNCTIONS,
    query::FUNCTIONS,
    rank::FUNCTIONS,
];

/// Operators other than comparisons, which come from the type definitions.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(3633, "||", (TSVECTOR, TSVECTOR), TSVECTOR, 3625, (0, 0)),
    infix(3636, "@@", (TSVECTOR, TSQUERY), BOOL, 3634, (3637, 0)),
    infix(3637, "@@", (TSQUERY, TSVECTOR), BOOL, 3635, (3636, 0)),
    infix(3660, "@@@", (TSVECTOR, TSQUERY), BOOL, 3634, (3661, 0)),
    infix(3661, "@@@", (TSQUERY, TSVECTOR), BOOL, 3635, (3660, 0)),
    infix(3680, "&&", (TSQUERY, TSQUERY), TSQUERY, 3669, (0, 0)),
    infix(3681, "||", (TSQUERY, TSQUERY), TSQUERY, 3670, (0, 0)),
    prefix(3682, "!!", TSQUERY, TSQUERY, 3671),
    infix(3693, "@>", (TSQUERY, TSQUERY), BOOL, 3691, (3694, 0)),
    infix(3694, "<@", (TSQUERY, TSQUERY), BOOL, 3692, (3693, 0)),
    infix(3762, "@@", (TEXT, TEXT), BOOL, 3760, (0, 0)),
    infix(3763, "@@", (TEXT, TSQUERY), BOOL, 3761, (0, 0)),
    infix(5005, "<->", (TSQUERY, TSQUERY), TSQUERY, 5003, (0, 0)),
];

/// Casts.
pub(super) static CASTS: &[Cast] = &[
    by(INT8, REGCONFIG, Implicit, 1287),
    by(INT2, REGCONFIG, Implicit, 313),
    binary(INT4, REGCONFIG, Implicit),
    binary(OID, REGCONFIG, Implicit),
    by(REGCONFIG, INT8, Assignment, 1288),
    binary(REGCONFIG, INT4, Assignment),
    binary(REGCONFIG, OID, Implicit),
    by(INT8, REGDICTIONARY, Implicit, 1287),
    by(INT2, REGDICTIONARY, Implicit, 313),
    binary(INT4, REGDICTIONARY, Implicit),
    binary(OID, REGDICTIONARY, Implicit),
    by(REGDICTIONARY, INT8, Assignment, 1288),
    binary(REGDICTIONARY, INT4, Assignment),
    binary(REGDICTIONARY, OID, Implicit),
];
