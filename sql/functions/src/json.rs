//! Functions and operators for `json` and `jsonb`. Most have two variants: the `json` one returns
//! slices of the original text, and the `jsonb` one works on the parsed value.
//!
//! | File | Contents |
//! |---|---|
//! | `text` | locating elements and members in `json` text |
//! | `construct` | conversion of SQL values to `json` or `jsonb` |
//! | `access` | extraction and containment |
//! | `modify` | setting, inserting and deleting |
//! | `aggregate` | aggregates |
//! | `object_id` | the IDs of `keyvalue()` |
//! | `record` | conversion to records and rows |
//! | `datetime` | datetime items in paths |
//! | `conversion` | item methods that change an item's type |
//! | `path` | the SQL/JSON path language |
//! | `query` | JSON_EXISTS, JSON_VALUE, JSON_QUERY and JSON_TABLE |
//! | `standard` | the SQL/JSON constructors, their aggregates and IS JSON |

mod text;

pub(super) mod construct;

mod access;
mod aggregate;
mod modify;
mod object_id;
mod record;

mod datetime;

mod conversion;

mod path;

mod query;
mod standard;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::json::{Document, Json, Writer, text_of};
use sql_values::types::{Datum, SqlType, TypeId};

use super::signature::*;
use super::{Accumulator, EvalContext, Function, Operator, SetRows, operators};

pub(super) static FUNCTIONS: &[&[Function]] = &[
    access::FUNCTIONS,
    aggregate::FUNCTIONS,
    modify::FUNCTIONS,
    construct::FUNCTIONS,
    path::FUNCTIONS,
    query::FUNCTIONS,
    record::FUNCTIONS,
    standard::FUNCTIONS,
];

/// The text of an argument that is a `json`.
fn json_text(args: &[Datum], at: usize) -> SqlResult<&str> {
    match args.get(at) {
        Some(Datum::Packed(TypeId::Json, bytes)) => Ok(text_of(bytes)),
        other => Err(SqlError::internal(format!("argument {at}: expected json, got {other:?}"))),
    }
}

/// An argument that is a `jsonb`.
fn jsonb(args: &[Datum], at: usize) -> SqlResult<Json<'_>> {
    match args.get(at) {
        Some(Datum::Packed(TypeId::Jsonb, bytes)) => Ok(Json::of(bytes)),
        other => Err(SqlError::internal(format!("argument {at}: expected jsonb, got {other:?}"))),
    }
}

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

/// Copies a nested value into its own datum.
fn part(ctx: &EvalContext<'_>, json: Json<'_>) -> SqlResult<Datum> {
    ctx.reserve(json.bytes().len())?;
    Ok(json.to_document().into())
}

/// Returns a nested value as text, or NULL if it is missing or JSON `null`.
fn plain(ctx: &EvalContext<'_>, json: Option<Json<'_>>) -> SqlResult<Datum> {
    let Some(json) = json else { return Ok(Datum::Null) };
    ctx.reserve(json.shown_bytes())?;
    Ok(json.to_plain().map_or(Datum::Null, Datum::text))
}

/// Builds a `jsonb`. Memory is reserved afterwards, since the inputs are already accounted for.
fn written(
    ctx: &EvalContext<'_>,
    write: impl FnOnce(&mut Writer) -> SqlResult<()>,
) -> SqlResult<Datum> {
    let mut writer = Writer::with_capacity(256);
    write(&mut writer)?;
    ctx.reserve(writer.len())?;
    Ok(writer.finish()?.into())
}

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(3206, "#>>", (JSONB, TEXT_ARRAY), TEXT, 3940, (0, 0)),
    operators::infix(3211, "->", (JSONB, TEXT), JSONB, 3478, (0, 0)),
    operators::infix(3212, "->", (JSONB, INT4), JSONB, 3215, (0, 0)),
    operators::infix(3213, "#>", (JSONB, TEXT_ARRAY), JSONB, 3217, (0, 0)),
    operators::infix(3246, "@>", (JSONB, JSONB), BOOL, 4046, (3250, 0)),
    operators::infix(3247, "?", (JSONB, TEXT), BOOL, 4047, (0, 0)),
    operators::infix(3248, "?|", (JSONB, TEXT_ARRAY), BOOL, 4048, (0, 0)),
    operators::infix(3249, "?&", (JSONB, TEXT_ARRAY), BOOL, 4049, (0, 0)),
    operators::infix(3250, "<@", (JSONB, JSONB), BOOL, 4050, (3246, 0)),
    operators::infix(3284, "||", (JSONB, JSONB), JSONB, 3301, (0, 0)),
    operators::infix(3285, "-", (JSONB, TEXT), JSONB, 3302, (0, 0)),
    operators::infix(3286, "-", (JSONB, INT4), JSONB, 3303, (0, 0)),
    operators::infix(3287, "#-", (JSONB, TEXT_ARRAY), JSONB, 3304, (0, 0)),
    operators::infix(3398, "-", (JSONB, TEXT_ARRAY), JSONB, 3343, (0, 0)),
    operators::infix(3477, "->>", (JSONB, TEXT), TEXT, 3214, (0, 0)),
    operators::infix(3481, "->>", (JSONB, INT4), TEXT, 3216, (0, 0)),
    operators::infix(3962, "->", (JSON, TEXT), JSON, 3947, (0, 0)),
    operators::infix(3963, "->>", (JSON, TEXT), TEXT, 3948, (0, 0)),
    operators::infix(3964, "->", (JSON, INT4), JSON, 3949, (0, 0)),
    operators::infix(3965, "->>", (JSON, INT4), TEXT, 3950, (0, 0)),
    operators::infix(3966, "#>", (JSON, TEXT_ARRAY), JSON, 3951, (0, 0)),
    operators::infix(3967, "#>>", (JSON, TEXT_ARRAY), TEXT, 3953, (0, 0)),
    operators::infix(4012, "@?", (JSONB, JSONPATH), BOOL, 4010, (0, 0)),
    operators::infix(4013, "@@", (JSONB, JSONPATH), BOOL, 4011, (0, 0)),
];
