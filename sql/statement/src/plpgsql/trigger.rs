//! Variables and results of PL/pgSQL trigger functions.

use sql_catalog::descriptor::layout::{MARK, XMIN};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_exec::changes::TriggerCall;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, CompositeType, Datum, Dimension, Handle, SqlType, TypeId, tid};

use super::{Interpreter, instance_of};
use crate::call_state::DdlEvent;
use crate::context::StatementContext;
use crate::context::triggers::FollowingRows;
use crate::plpgsql_code::compile::FOUND;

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
    let mut values = Vec::with_capacity(row.len());
    values.extend(visible.map(|(column, value)| {
        // As in PostgreSQL, triggers never see a virtual column's value.
        let is_unknown = column.is_computed_on_read || is_early && column.generated.is_some();
        if is_unknown { Datum::Null } else { value.clone() }
    }));
    ty.row(values)
}

/// Returns the `ctid` of NEW or OLD. The binder has added their `xmin` if the function names it.
fn ctid(firing: &TriggerCall<'_>, row: Option<&[Datum]>) -> Option<Datum> {
    let key = firing.table.primary()?.identity().iter();
    let key = key.map(|(id, _)| row?.get(firing.table.position(*id)?).cloned());
    let key: Vec<Datum> = key.collect::<Option<_>>()?;
    // An AFTER trigger has the catalog's descriptor, which lacks the column. It lies before a mark.
    let at = firing.table.position(XMIN).or(firing.table.position(MARK));
    let Datum::Oid(stored) = row?.get(at.unwrap_or(firing.table.columns.len()))? else {
        return None;
    };
    (!key.iter().any(Datum::is_null)).then(|| tid::of_row(&key, tid::version_of(*stored)))
}

/// The variables of every trigger function, in the order of their slots.
const IMPLICIT: [&str; 13] = [
    "new",
    "old",
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relid",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_nargs",
    "tg_argv",
    FOUND,
];
/// The variables that follow them, and precede the transition tables.
const ADDRESSES: [&str; 2] = ["new.ctid", "old.ctid"];

/// Returns the type and the value of one of [`IMPLICIT`] or [`ADDRESSES`].
fn variable(
    name: &str,
    firing: &TriggerCall<'_>,
    row: Handle<CompositeType>,
) -> SqlResult<(SqlType, Datum)> {
    let TriggerCall { table, trigger, event, old, new, .. } = firing;
    let text = |ty, text: &str| (ty, Datum::text(text));
    Ok(match name {
        "new" => (SqlType::Composite(row), record(firing, row, *new, true)),
        "old" => (SqlType::Composite(row), record(firing, row, *old, false)),
        "tg_name" => text(SqlType::Name, &trigger.name),
        "tg_when" => text(SqlType::Text, trigger.timing.keyword()),
        "tg_level" => text(SqlType::Text, if trigger.is_row { "ROW" } else { "STATEMENT" }),
        "tg_op" => text(SqlType::Text, event.keyword()),
        "tg_relid" => (SqlType::Oid, Datum::Oid(table.id.0)),
        "tg_relname" | "tg_table_name" => text(SqlType::Name, &table.name),
        "tg_table_schema" => text(SqlType::Name, &table.schema),
        "tg_nargs" => {
            (SqlType::Int4, Datum::Int4(i32::try_from(trigger.arguments.len()).unwrap_or(i32::MAX)))
        }
        "tg_argv" => (TypeId::Text.array(), arguments(firing)?),
        "new.ctid" => (SqlType::Tid, ctid(firing, *new).unwrap_or(Datum::Null)),
        "old.ctid" => (SqlType::Tid, ctid(firing, *old).unwrap_or(Datum::Null)),
        _ => (SqlType::Bool, Datum::Bool(false)),
    })
}

/// Returns the names and the rows of the transition tables.
fn transition_tables<'f>(
    firing: &TriggerCall<'f>,
) -> impl Iterator<Item = (&'f str, &'f [Datum])> + use<'f> {
    let TriggerCall { trigger, event, shown, .. } = *firing;
    let tables = [
        (&trigger.old_table, shown.map(|shown| &shown.old[..]), event != Event::Insert),
        (&trigger.new_table, shown.map(|shown| &shown.new[..]), event != Event::Delete),
    ];
    tables.into_iter().filter_map(|(name, rows, is_there)| {
        Some((name.as_deref().filter(|_| is_there)?, rows.unwrap_or_default()))
    })
}

impl StatementContext<'_> {
    /// Runs the function of an event trigger.
    pub(crate) async fn run_for_event(
        &mut self,
        routine: &RoutineDescriptor,
        name: &str,
        event: &DdlEvent,
    ) -> SqlResult<()> {
        let variables = || ["tg_event", "tg_tag", FOUND].map(|name| (name, false)).to_vec();
        let instance = instance_of(self, (routine.oid, 0), name, routine, &[], variables)?;
        let held = self.memory().reserve();
        let mut call = Interpreter::new(self, instance, held, None, SqlType::Void);
        for text in [event.event.name(), &event.tag] {
            call.state.variables.push(SqlType::Text, Datum::text(text));
        }
        call.state.variables.push(SqlType::Bool, Datum::Bool(false));
        let done = call.body().await;
        call.end();
        done.map(drop)
    }

    /// Runs a trigger function, which returns a row or NULL.
    pub(crate) async fn run_for_trigger(
        &mut self,
        routine: &RoutineDescriptor,
        name: &str,
        firing: &TriggerCall<'_>,
        following: FollowingRows<'_>,
    ) -> SqlResult<Datum> {
        let row = self.open.call_state.row_type(firing.table)?;
        let tables: Vec<&str> = transition_tables(firing).map(|(name, _)| name).collect();
        let variant = u64::from(firing.table.id.0) << 32 | u64::from(firing.trigger.oid);
        let instance = instance_of(self, (routine.oid, variant), name, routine, &tables, || {
            let has_addresses = routine.text.to_ascii_lowercase().contains(".ctid");
            let names = IMPLICIT.into_iter().chain(ADDRESSES.into_iter().filter(|_| has_addresses));
            names.map(|name| (name, false)).chain(tables.iter().map(|name| (*name, true))).collect()
        })?;
        let columns =
            firing.trigger.is_row.then(|| row.get().fields.iter().map(|f| f.ty).collect());
        let held = self.memory().reserve();
        let mut call = Interpreter::new(self, instance, held, columns, SqlType::Trigger);
        call.state.row_result = Some(SqlType::Composite(row));
        let value = call.fire(firing, row, following).await;
        call.end();
        value
    }
}

impl Interpreter<'_, '_> {
    async fn fire(
        &mut self,
        first: &TriggerCall<'_>,
        row: Handle<CompositeType>,
        following: FollowingRows<'_>,
    ) -> SqlResult<Datum> {
        let latest_change = self.cx.open.assignments.latest();
        self.begin_trigger(first, row)?;
        loop {
            self.run_program().await?;
            // Another setting or schema may change the trigger, its function or its SET clauses.
            let may_continue =
                self.state.returned.is_some() && self.cx.open.assignments.latest() == latest_change;
            // The function may have deferred a constraint trigger's remaining calls.
            let is_deferred = first.trigger.constraint.is_some_and(|deferral| {
                self.cx.open.constraints.is_deferred(first.trigger.oid, deferral)
            });
            let next = if may_continue && !is_deferred { following() } else { None };
            let Some(next) = next else { break };
            let old = next.old.as_deref();
            let new = next.new.as_deref();
            self.begin_trigger(&TriggerCall { old, new, ..*first }, row)?;
        }
        self.flush_inserts().await?;
        let text = "control reached end of trigger procedure without RETURN";
        let value = self.state.returned.take();
        value.ok_or_else(|| self.locate(SqlError::new(SqlState::new("2F005"), text)))
    }

    /// Returns to the start of the program, and declares the variables of a call.
    fn begin_trigger(
        &mut self,
        firing: &TriggerCall<'_>,
        row: Handle<CompositeType>,
    ) -> SqlResult<()> {
        self.state.at = 0;
        self.state.returned = None;
        self.count = 0;
        self.state.variables.truncate(0);
        let program = &self.instance.program;
        for implicit in program.variables[..program.provided].iter().filter(|it| !it.is_table) {
            let (ty, value) = match implicit.is_unused {
                true => (SqlType::Bool, Datum::Null),
                false => variable(&implicit.name, firing, row)?,
            };
            self.state.variables.push(ty, value);
        }
        for (_, rows) in transition_tables(firing) {
            let ty = SqlType::Composite(row).array();
            let ty = ty.ok_or_else(|| SqlError::internal("row type has no array type"))?;
            let of = |record: &Datum| match record {
                Datum::Record(values) => row.row(values.to_vec()),
                other => other.clone(),
            };
            self.state.variables.push(ty, Datum::Array(rows.iter().map(of).collect()));
        }
        Ok(())
    }
}
