//! `citext`: text that keeps its spelling and compares in lower case.
//!
//! [`SqlType::text_order`] gives the type a nondeterministic order, so sorting, hashing and keys
//! treat it like text with a case-insensitive collation.

use super::definition::{Collation, Form, TypeDef};
use super::{SqlType, string};

pub(super) static CITEXT: TypeDef = TypeDef {
    array_oid: 14_001,
    category: 'S',
    collation: Collation::Default,
    functions: [
        (14_002, "citextin"),
        (14_003, "citextout"),
        (14_004, "citextrecv"),
        (14_005, "citextsend"),
    ],
    examples: &["", "a", "B", "c", "É"],
    ..TypeDef::base(SqlType::Citext, 14_000, "citext", Form::Text, string::CODEC)
};
