//! `refcursor`: the name of a cursor.

use super::definition::{Form, TypeDef};
use super::{SqlType, string};

pub(super) static REFCURSOR: TypeDef = TypeDef {
    array_oid: 2201,
    functions: [(46, "textin"), (47, "textout"), (2414, "textrecv"), (2415, "textsend")],
    examples: &["<unnamed portal 1>", "orders"],
    ..TypeDef::base(SqlType::Refcursor, 1790, "refcursor", Form::Text, string::CODEC)
};
