//! The functions that tell an event trigger what its statement has done.

use sql_catalog::descriptor::event_trigger::TriggerEvent;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType::{Bool, Int4, Oid, Text};
use sql_values::types::{Datum, SqlType, TypeId};

use super::signature::*;
use super::{EvalContext, Function, SetRows};

const TEXTS: SqlType = TypeId::Text.array();

fn rows(ctx: &EvalContext<'_>, event: TriggerEvent, misuse: &str) -> SqlResult<SetRows> {
    let rows = ctx.session.event_rows(event);
    let rows = rows.ok_or_else(|| SqlError::new(SqlState::new("39P03"), misuse))?;
    Ok(Box::new(rows.into_iter().map(Ok)))
}

fn commands(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    let misuse = "pg_event_trigger_ddl_commands() can only be called in an event trigger function";
    rows(ctx, TriggerEvent::End, misuse)
}

fn dropped_objects(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    let misuse = "pg_event_trigger_dropped_objects() can only be called in a sql_drop event trigger function";
    rows(ctx, TriggerEvent::Drop, misuse)
}

/// PostgreSQL's column `command` is missing, because only functions in C can read it.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    set(3566, "pg_event_trigger_dropped_objects", &[], RECORD, dropped_objects, &[
        "classid", "objid", "objsubid", "original", "normal", "is_temporary", "object_type",
        "schema_name", "object_name", "object_identity", "address_names", "address_args",
    ]).columns(&[Oid, Oid, Int4, Bool, Bool, Bool, Text, Text, Text, Text, TEXTS, TEXTS]).stable(),
    set(4568, "pg_event_trigger_ddl_commands", &[], RECORD, commands, &[
        "classid", "objid", "objsubid", "command_tag", "object_type", "schema_name",
        "object_identity", "in_extension",
    ]).columns(&[Oid, Oid, Int4, Text, Text, Text, Text, Bool]).stable(),
];
