//! Variables and results of PL/pgSQL trigger functions.

use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::system;
use sql_exec::changes::TriggerCall;
use sql_parse::procedural::Block;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, CompositeType, Datum, Dimension, Handle, SqlType, tid};

use super::values::Variable;
use super::{FOUND, Flow, Interpreter};
use crate::context::StatementContext;

/// TG_ARGV, which counts from zero.
fn arguments(firing: &TriggerCall<'_>) -> SqlResult<Datum> {
    let arguments = &firing.trigger.arguments;
    if arguments.is_empty() {
        return Ok(Datum::Null);
    }
    let len = i32::try_from(arguments.len());
    let len = len.map_err(|_| SqlError::internal("too many trigger arguments"))?;
    let values = arguments.iter().map(|text| Datum::text(text.as_str())).collect();
    Ok(Datum::Array(Array::shaped(values, vec![Dimension { len, lower: 0 }])?))
}

/// NEW or OLD: the visible columns of a row.
fn record(
    firing: &TriggerCall<'_>,
    ty: Handle<CompositeType>,
    row: Option<&[Datum]>,
    is_new: bool,
) -> Datum {
    let Some(row) = row else { return Datum::Null };
    // Generated columns are computed after all BEFORE triggers.
    let is_early = is_new && firing.trigger.timing == Timing::Before;
    let visible = firing.table.columns.iter().zip(row).filter(|(column, _)| !column.hidden);
    let values = visible.map(|(column, value)| {
        // As in PostgreSQL, triggers never see a virtual column's value.
        let is_unknown = column.is_virtual || is_early && column.generated.is_some();
        if is_unknown { Datum::Null } else { value.clone() }
    });
    ty.row(values.collect())
}

/// Returns the `ctid` of NEW or OLD.
fn ctid(firing: &TriggerCall<'_>, row: Option<&[Datum]>) -> Option<Datum> {
    let key = firing.table.primary()?.key.iter();
    let key = key.map(|(id, _)| row?.get(firing.table.position(*id)?).cloned());
    let key: Vec<Datum> = key.collect::<Option<_>>()?;
    (!key.iter().any(Datum::is_null)).then(|| tid::of_key(&key))
}

fn variables(firing: &TriggerCall<'_>, row: Handle<CompositeType>) -> SqlResult<Vec<Variable>> {
    let TriggerCall { table, trigger, event, old, new, shown } = firing;
    let rows = SqlType::Composite(row);
    let name = |name: &str| Datum::text(name);
    let level = if trigger.is_row { "ROW" } else { "STATEMENT" };
    let count = Datum::Int4(i32::try_from(trigger.arguments.len()).unwrap_or(i32::MAX));
    let texts = SqlType::Text.array().unwrap_or(SqlType::Text);
    let implicit = [
        ("new", rows, record(firing, row, *new, true)),
        ("old", rows, record(firing, row, *old, false)),
        ("tg_name", SqlType::Name, name(&trigger.name)),
        ("tg_when", SqlType::Text, name(trigger.timing.keyword())),
        ("tg_level", SqlType::Text, name(level)),
        ("tg_op", SqlType::Text, name(event.keyword())),
        ("tg_relid", SqlType::Oid, Datum::Oid(table.id.0)),
        ("tg_relname", SqlType::Name, name(&table.name)),
        ("tg_table_name", SqlType::Name, name(&table.name)),
        ("tg_table_schema", SqlType::Name, name(&table.schema)),
        ("tg_nargs", SqlType::Int4, count),
        ("tg_argv", texts, arguments(firing)?),
        (FOUND, SqlType::Bool, Datum::Bool(false)),
    ];
    let implicit = implicit.into_iter().map(|(name, ty, value)| Variable::new(name, ty, value));
    let mut variables: Vec<Variable> = implicit.collect();
    let array = rows.array().ok_or_else(|| SqlError::internal("row type has no array type"))?;
    let tables = [
        (&trigger.old_table, shown.map(|shown| &shown.old), *event != Event::Insert),
        (&trigger.new_table, shown.map(|shown| &shown.new), *event != Event::Delete),
    ];
    for (name, rows, _) in tables.iter().filter(|(.., is_there)| *is_there) {
        if let Some(name) = name {
            let of = |record: &Datum| match record {
                Datum::Record(values) => row.row(values.to_vec()),
                other => other.clone(),
            };
            let rows: Vec<Datum> = rows.iter().flat_map(|rows| rows.iter().map(of)).collect();
            variables.push(Variable::table(name, array, Datum::Array(rows.into())));
        }
    }
    Ok(variables)
}

impl StatementContext<'_> {
    /// Runs a trigger function, which returns a row or NULL.
    pub(crate) async fn run_for_trigger(
        &mut self,
        routine: &RoutineDescriptor,
        name: &str,
        firing: &TriggerCall<'_>,
    ) -> SqlResult<Datum> {
        let block = self.session.engine.parsed_bodies.get(&routine.text, Block::read)?;
        let SqlType::Composite(row) = system::type_of_rows(firing.table)? else {
            return Err(SqlError::internal("table has no row type"));
        };
        let columns =
            firing.trigger.is_row.then(|| row.get().fields.iter().map(|f| f.ty).collect());
        let mut interpreter = Interpreter::of(self, format!("{name}()"), columns, SqlType::Trigger);
        let mut variables = variables(firing, row)?;
        if routine.text.contains("ctid") || routine.text.contains("CTID") {
            for (name, row) in [("new.ctid", firing.new), ("old.ctid", firing.old)] {
                let value = ctid(firing, row).unwrap_or(Datum::Null);
                variables.push(Variable::new(name, SqlType::Tid, value));
            }
        }
        interpreter.declare_all(variables);
        match interpreter.body(&block).await? {
            Flow::Return(Some(value)) => Ok(value),
            _ => {
                let text = "control reached end of trigger procedure without RETURN";
                let error = SqlError::new(SqlState::new("2F005"), text);
                Err(interpreter.frame.locate(error))
            }
        }
    }
}
