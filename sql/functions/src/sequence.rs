//! Sequence functions. The executor forwards requests for sequence values to the session.

use sql_catalog::descriptor::rights::Securable;
use sql_catalog::descriptor::sequence::SequenceDescriptor;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::function::{ExecutorRequest, RequestFn, SequenceRequest};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::system::{qualified_in_full, table_of_text};
use super::{Body, EvalContext, Function, ParamType};

const fn request_function(
    oid: u32,
    name: &'static str,
    args: &'static [ParamType],
    body: RequestFn,
) -> Function {
    function(oid, name, args, INT8, Body::Request(body)).volatile()
}

fn next(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Sequence(SequenceRequest::Next(oid(args, 0)?)))
}

fn current(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Sequence(SequenceRequest::Current(oid(args, 0)?)))
}

fn latest(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Sequence(SequenceRequest::Latest))
}

fn last(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Sequence(SequenceRequest::Last(oid(args, 0)?)))
}

fn state(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Sequence(SequenceRequest::State(oid(args, 0)?)))
}

fn put(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let is_called = args.len() < 3 || boolean(args, 2)?;
    let id = oid(args, 0)?;
    let value = int(args, 1)?;
    Ok(ExecutorRequest::Sequence(SequenceRequest::Set { id, value, is_called }))
}

/// Returns the name of the sequence that a column owns.
fn serial_sequence(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let table = table_of_text(ctx, text(args, 0)?)?;
    let name = text(args, 1)?;
    let column = table.columns.iter().find(|column| column.name == name && !column.hidden);
    let column = column.ok_or_else(|| {
        let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(SqlState::UNDEFINED_COLUMN, text)
    })?;
    let owns = |other: &Descriptor| {
        let owner = other.sequence().and_then(|sequence| sequence.owner);
        owner.is_some_and(|owner| owner.table == table.id && owner.column == column.id)
    };
    let found = ctx.catalog.linked(table.id, &owns)?.into_iter().min_by_key(|it| it.name.clone());
    Ok(found.map_or(Datum::Null, |sequence| Datum::text(qualified_in_full(&sequence))))
}

/// Returns a sequence's parameters as a record.
fn parameters(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let id = oid(args, 0)?;
    let table = ctx.catalog.descriptor_by_id(TableId(id))?;
    let sequence = table.as_ref().and_then(|table| table.sequence().copied());
    let Some(SequenceDescriptor { ty, start, increment, min, max, cache, cycle, .. }) = sequence
    else {
        return Err(match table {
            Some(table) => {
                let text = format!("\"{}\" is not a sequence", table.name);
                SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
            }
            None => {
                let text = format!("relation with OID {id} does not exist");
                SqlError::new(SqlState::UNDEFINED_TABLE, text)
            }
        });
    };
    if let (Some(table), Some(roles)) = (&table, ctx.catalog.roles())
        && let Some(role) = roles.named(ctx.catalog.user())
        && roles.authority(role.oid).privileges(&table.rights.own, Securable::Sequence).is_empty()
    {
        let text = format!("permission denied for sequence {}", table.name);
        return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
    }
    let numbers = [start, min, max, increment].map(Datum::Int8);
    let rest = [Datum::Bool(cycle), Datum::Int8(cache), Datum::Oid(ty.oid())];
    Ok(Datum::record(numbers.into_iter().chain(rest).collect()))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(1574, "nextval", &[REGCLASS], next),
    request_function(1575, "currval", &[REGCLASS], current),
    request_function(1576, "setval", &[REGCLASS, INT8], put),
    scalar(1665, "pg_get_serial_sequence", &[TEXT, TEXT], TEXT, serial_sequence).stable(),
    request_function(1765, "setval", &[REGCLASS, INT8, BOOL], put),
    request_function(2559, "lastval", &[], latest),
    scalar(3078, "pg_sequence_parameters", &[OID], RECORD, parameters).stable(),
    request_function(4032, "pg_sequence_last_value", &[REGCLASS], last),
    function(6427, "pg_get_sequence_data", &[REGCLASS], RECORD, Body::Request(state)).volatile(),
];
