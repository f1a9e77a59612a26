//! Functions of `macaddr` and `macaddr8`.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TypeId};

use super::signature::*;
use super::{EvalContext, Function, Operator, ParamType, operators};

const MACADDR: ParamType = ParamType::Exact(SqlType::Macaddr);
const MACADDR8: ParamType = ParamType::Exact(SqlType::Macaddr8);

fn address(args: &[Datum], at: usize) -> SqlResult<(TypeId, &[u8])> {
    match args.get(at) {
        Some(Datum::Packed(id, bytes)) => Ok((*id, bytes)),
        _ => Err(SqlError::internal("argument is not a MAC address")),
    }
}

fn made(id: TypeId, bytes: impl Iterator<Item = u8>) -> SqlResult<Datum> {
    Ok(Datum::Packed(id, bytes.collect()))
}

fn not(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (id, bytes) = address(args, 0)?;
    made(id, bytes.iter().map(|byte| !byte))
}

fn and(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ((id, a), (_, b)) = (address(args, 0)?, address(args, 1)?);
    made(id, a.iter().zip(b).map(|(a, b)| a & b))
}

fn or(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ((id, a), (_, b)) = (address(args, 0)?, address(args, 1)?);
    made(id, a.iter().zip(b).map(|(a, b)| a | b))
}

/// Keeps the first three bytes, which identify the manufacturer.
fn trunc(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (id, bytes) = address(args, 0)?;
    made(id, bytes.iter().enumerate().map(|(at, byte)| if at < 3 { *byte } else { 0 }))
}

fn set_seventh(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (id, bytes) = address(args, 0)?;
    made(id, bytes.iter().enumerate().map(|(at, byte)| if at == 0 { byte | 2 } else { *byte }))
}

fn wider(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (_, bytes) = address(args, 0)?;
    let (first, last) = bytes.split_at(bytes.len() / 2);
    made(TypeId::Macaddr8, first.iter().chain(&[0xff, 0xfe]).chain(last).copied())
}

fn narrower(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (_, bytes) = address(args, 0)?;
    let [a, b, c, 0xff, 0xfe, d, e, f] = bytes else {
        let text = "macaddr8 data out of range to convert to macaddr";
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, text).hint(
            "Only addresses that have FF and FE as values in the 4th and 5th bytes from the left, for example xx:xx:xx:ff:fe:xx:xx:xx, are eligible to be converted from macaddr8 to macaddr.",
        ));
    };
    made(TypeId::Macaddr, [*a, *b, *c, *d, *e, *f].into_iter())
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(753, "trunc", &[MACADDR], MACADDR, trunc),
    scalar(3144, "macaddr_not", &[MACADDR], MACADDR, not),
    scalar(3145, "macaddr_and", &[MACADDR, MACADDR], MACADDR, and),
    scalar(3146, "macaddr_or", &[MACADDR, MACADDR], MACADDR, or),
    scalar(4112, "trunc", &[MACADDR8], MACADDR8, trunc),
    scalar(4120, "macaddr8_not", &[MACADDR8], MACADDR8, not),
    scalar(4121, "macaddr8_and", &[MACADDR8, MACADDR8], MACADDR8, and),
    scalar(4122, "macaddr8_or", &[MACADDR8, MACADDR8], MACADDR8, or),
    scalar(4123, "macaddr8", &[MACADDR], MACADDR8, wider),
    scalar(4124, "macaddr", &[MACADDR8], MACADDR, narrower),
    scalar(4125, "macaddr8_set7bit", &[MACADDR8], MACADDR8, set_seventh),
];

/// Operators other than comparisons, which come from the type definitions.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::prefix(3147, "~", MACADDR, MACADDR, 3144),
    operators::infix(3148, "&", (MACADDR, MACADDR), MACADDR, 3145, (0, 0)),
    operators::infix(3149, "|", (MACADDR, MACADDR), MACADDR, 3146, (0, 0)),
    operators::prefix(3368, "~", MACADDR8, MACADDR8, 4120),
    operators::infix(3369, "&", (MACADDR8, MACADDR8), MACADDR8, 4121, (0, 0)),
    operators::infix(3370, "|", (MACADDR8, MACADDR8), MACADDR8, 4122, (0, 0)),
];
