//! Record image operators (`*=`, `*<`), which compare the fields' binary representations. Only
//! indistinguishable records are equal.

use std::cmp::Ordering;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::io::binary_form;
use super::signature::*;
use super::{EvalContext, Function, Operator, operators};

fn fields(args: &[Datum], at: usize) -> SqlResult<&[Datum]> {
    match args.get(at) {
        Some(Datum::Record(fields)) => Ok(fields),
        _ => Err(SqlError::internal("argument is not a record")),
    }
}

fn compare(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Ordering> {
    let left = fields(args, 0)?;
    let right = fields(args, 1)?;
    let mismatch = |text: String| SqlError::new(SqlState::DATATYPE_MISMATCH, text);
    for (at, (a, b)) in left.iter().zip(right).enumerate() {
        let order = match (a.is_null(), b.is_null()) {
            (true, true) => Ordering::Equal,
            // NULL sorts last.
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) => {
                let types = [a, b].map(|value| value.natural_type().base());
                if types[0] != types[1] {
                    return Err(mismatch(format!(
                        "cannot compare dissimilar column types {} and {} at record column {}",
                        types[0].name(),
                        types[1].name(),
                        at + 1
                    )));
                }
                binary_form(ctx, a)?.cmp(&binary_form(ctx, b)?)
            }
        };
        if order.is_ne() {
            return Ok(order);
        }
    }
    if left.len() != right.len() {
        let text = "cannot compare record types with different numbers of columns";
        return Err(mismatch(text.to_owned()));
    }
    Ok(Ordering::Equal)
}

macro_rules! tests {
    ($($name:ident: $holds:ident;)*) => {
        $(fn $name(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
            compare(ctx, args).map(|order| Datum::Bool(order.$holds()))
        })*
    };
}

tests! {
    eq: is_eq;
    ne: is_ne;
    lt: is_lt;
    gt: is_gt;
    le: is_le;
    ge: is_ge;
}

fn order(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    compare(ctx, args).map(|order| Datum::Int4(order as i32))
}

#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3181, "record_image_eq", &[RECORD, RECORD], BOOL, eq),
    scalar(3182, "record_image_ne", &[RECORD, RECORD], BOOL, ne),
    scalar(3183, "record_image_lt", &[RECORD, RECORD], BOOL, lt),
    scalar(3184, "record_image_gt", &[RECORD, RECORD], BOOL, gt),
    scalar(3185, "record_image_le", &[RECORD, RECORD], BOOL, le),
    scalar(3186, "record_image_ge", &[RECORD, RECORD], BOOL, ge),
    scalar(3187, "btrecordimagecmp", &[RECORD, RECORD], INT4, order),
];

#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(3188, "*=", (RECORD, RECORD), BOOL, 3181, (3188, 3189)),
    operators::infix(3189, "*<>", (RECORD, RECORD), BOOL, 3182, (3189, 3188)),
    operators::infix(3190, "*<", (RECORD, RECORD), BOOL, 3183, (3191, 3193)),
    operators::infix(3191, "*>", (RECORD, RECORD), BOOL, 3184, (3190, 3192)),
    operators::infix(3192, "*<=", (RECORD, RECORD), BOOL, 3185, (3193, 3191)),
    operators::infix(3193, "*>=", (RECORD, RECORD), BOOL, 3186, (3192, 3190)),
];
