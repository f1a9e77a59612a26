//! Relation and database sizes: the uncompressed bytes of keys and values in one replica. The
//! executor gets them from `bytes_in`.

use sql_catalog::descriptor::IndexDescriptor;
use sql_catalog::descriptor::database::Database;
use sql_catalog::function::{ExecutorRequest, RequestFn, SetRows, SizeTarget, TABLE_RANGES};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::signature::*;
use super::system::relation;
use super::{Body, EvalContext, Function, ParamType};

const fn request_function(
    oid: u32,
    name: &'static str,
    args: &'static [ParamType],
    body: RequestFn,
) -> Function {
    function(oid, name, args, INT8, Body::Request(body)).volatile()
}

/// Requests the size of a relation, its indexes, or both. The primary index holds the rows, so it
/// counts as the table and has size 0 as an index.
fn parts(
    ctx: &EvalContext<'_>,
    args: &[Datum],
    itself: bool,
    indexes: bool,
) -> SqlResult<ExecutorRequest> {
    let Some((table, index)) = relation(ctx, oid(args, 0)?)? else {
        return Ok(ExecutorRequest::Size(SizeTarget::Nothing));
    };
    let counts = |(at, _): &(usize, &IndexDescriptor)| match index {
        Some(index) => itself && *at == index && index > 0,
        None if *at == 0 => itself,
        None => indexes,
    };
    let stored = table.relation().filter(|table| table.is_stored()).into_iter();
    let stored = stored.flat_map(|table| table.maintained()).enumerate();
    let indexes = stored.filter(counts).map(|(_, index)| index.id.0).collect();
    Ok(ExecutorRequest::Size(SizeTarget::Indexes {
        database: table.database.0,
        table: table.id.0,
        indexes,
        slots: table.relation().iter().flat_map(|table| table.slots()).map(|it| it.0).collect(),
    }))
}

fn of_relation(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    parts(ctx, args, true, false)
}

fn of_indexes(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    parts(ctx, args, false, true)
}

fn in_total(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    parts(ctx, args, true, true)
}

/// Requests the size of a fork. All forks except `main` have size 0.
fn of_fork(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    match text(args, 1)? {
        "main" => of_relation(ctx, args),
        "fsm" | "vm" | "init" => parts(ctx, args, false, false),
        _ if relation(ctx, oid(args, 0)?)?.is_none() => {
            Ok(ExecutorRequest::Size(SizeTarget::Nothing))
        }
        _ => Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "invalid fork name")
            .hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\".")),
    }
}

fn database(ctx: &EvalContext<'_>, is_it: impl Fn(&Database) -> bool) -> Option<u32> {
    ctx.catalog.databases().iter().find(|known| is_it(known)).map(|known| known.id.0)
}

fn of_database(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let oid = oid(args, 0)?;
    let found = database(ctx, |known| known.id.0 == oid);
    Ok(ExecutorRequest::Size(found.map_or(SizeTarget::Nothing, SizeTarget::Database)))
}

fn of_database_named(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let name = text(args, 0)?;
    let found = database(ctx, |known| known.name == name).ok_or_else(|| {
        SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
    })?;
    Ok(ExecutorRequest::Size(SizeTarget::Database(found)))
}

/// Only the executor can read a table's ranges, so it never calls this body.
fn table_ranges(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<SetRows> {
    Err(SqlError::unsupported("meridian_table_ranges in this context"))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(2168, "pg_database_size", &[NAME], of_database_named),
    request_function(2286, "pg_total_relation_size", &[REGCLASS], in_total),
    request_function(2324, "pg_database_size", &[OID], of_database),
    request_function(2325, "pg_relation_size", &[REGCLASS], of_relation),
    request_function(2332, "pg_relation_size", &[REGCLASS, TEXT], of_fork),
    request_function(2997, "pg_table_size", &[REGCLASS], of_relation),
    request_function(2998, "pg_indexes_size", &[REGCLASS], of_indexes),
    set(TABLE_RANGES, "meridian_table_ranges", &[TEXT], RECORD, table_ranges, &["predicate", "node_id", "address"]).columns(&[SqlType::Text, SqlType::Int8, SqlType::Text]).volatile(),
];
