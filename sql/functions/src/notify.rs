//! Functions for LISTEN and NOTIFY.

use sql_catalog::function::SetRows;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

fn notify(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // A NULL channel or payload counts as an empty string.
    let or_empty = |index: usize| if args[index].is_null() { Ok("") } else { text(args, index) };
    ctx.session.notify(or_empty(0)?, or_empty(1)?)?;
    Ok(Datum::text(""))
}

fn channels(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    let rows = ctx.session.channels().into_iter();
    Ok(Box::new(rows.map(|channel| Ok(vec![Datum::text(channel)]))))
}

fn usage(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Float8(ctx.session.queue_usage()))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    set(3035, "pg_listening_channels", &[], TEXT, channels, &["pg_listening_channels"]).stable(),
    scalar(3036, "pg_notify", &[TEXT, TEXT], VOID, notify).volatile().lenient(),
    scalar(3296, "pg_notification_queue_usage", &[], FLOAT8, usage).volatile(),
];
