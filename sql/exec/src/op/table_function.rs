//! Set-returning functions.

use std::sync::Arc;

use sql_catalog::function::{
    Body, Function, SetRows, SlotCall, SlotFunction, TABLE_RANGES, UserFunctionCall,
};
use sql_plan::node::SetCall;
use sql_plan::{Expr, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Record, SqlType};

use crate::batch::{Batch, BatchBuilder};
use crate::context::{OpenSet, Run};

/// Produces the rows of set-returning functions on demand.
#[derive(Default)]
pub(crate) struct TableFunction {
    /// Each function's iterator. `None` once it is exhausted.
    rows: Vec<Option<SetRows>>,
    /// The calls that compute one row at a time, each with its position in `rows`.
    open: Vec<(usize, OpenSet)>,
    /// Rows given so far.
    given: i64,
}

impl TableFunction {
    pub(super) fn open(_: &node::TableFunction) -> Self {
        Self::default()
    }

    pub(super) async fn next(
        &mut self,
        node: &node::TableFunction,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let node::TableFunction { calls, types, ordinality } = node;
        if self.rows.is_empty() {
            let mut before = 0;
            for SetCall { function, args, slots, is_on_demand } in calls {
                let given: Vec<SqlType> = args.iter().map(Expr::ty).collect();
                let args = run.eval_all(args, &[]).await?;
                let result = types[before..before + slots].to_vec();
                before += slots;
                let rows = match (&function.body, SlotFunction::of_set(function.oid)) {
                    (Body::UserFunction(_), _) => {
                        let call = UserFunctionCall {
                            function: function.clone(),
                            args,
                            types: given,
                            result,
                        };
                        if *is_on_demand && !is_null_call(&call) {
                            let set = OpenSet { call: Some(call), state: None };
                            self.open.push((self.rows.len(), set));
                            self.rows.push(None);
                            continue;
                        }
                        written(call, run).await?
                    }
                    (_, Some(slot)) if !(function.strict && args.iter().any(Datum::is_null)) => {
                        run.call_slot(SlotCall { function: slot, args }).await?
                    }
                    _ if function.oid == TABLE_RANGES => {
                        Box::pin(super::table_ranges::rows(&args, run)).await?
                    }
                    _ if unnests_one_field(function, &given, &result) => {
                        Box::new(start(function, &args, run)?.map(|row| row.map(only_field)))
                    }
                    _ => start(function, &args, run)?,
                };
                self.rows.push(Some(rows));
            }
        }
        for (at, set) in &mut self.open {
            let values = Box::pin(run.next_of_set(set)).await?;
            self.rows[*at] = Some(Box::new(values.into_iter().map(|value| Ok(vec![value]))));
        }
        self.open.retain(|(_, set)| set.state.is_some());
        let mut builder = BatchBuilder::new(types, &run.shared.pool);
        while builder.wants_more(!self.open.is_empty()) {
            run.ctx.eval.interrupt.spend(1)?;
            let Some(mut row) = self.row(calls)? else { break };
            self.given += 1;
            if *ordinality {
                row.push(Datum::Int8(self.given));
            }
            builder.push(&row)?;
        }
        Ok(builder.finish())
    }

    /// The next row, with NULLs for functions that have ended; none when all have.
    fn row(&mut self, calls: &[SetCall]) -> SqlResult<Option<Row>> {
        let mut row = Row::new();
        for (rows, call) in self.rows.iter_mut().zip(calls) {
            match rows.as_mut().and_then(Iterator::next).transpose()? {
                Some(next) if call.slots == 1 && next.len() != 1 => {
                    row.push(Datum::Record(Arc::new(Record::named(next, None))));
                }
                // Expand a composite value into its fields.
                Some(next) if call.slots > 1 && next.len() == 1 => {
                    let before = row.len();
                    if let Some(Datum::Record(fields)) = next.first() {
                        row.extend_from_slice(fields);
                    }
                    row.resize(before + call.slots, Datum::Null);
                }
                Some(next) => row.extend(next),
                None => {
                    *rows = None;
                    row.resize(row.len() + call.slots, Datum::Null);
                }
            }
        }
        let has_ended = self.rows.iter().all(Option::is_none);
        Ok((!has_ended).then_some(row))
    }
}

/// True for `unnest` of a composite type with one field, if that field is the result column.
fn unnests_one_field(function: &Function, args: &[SqlType], result: &[SqlType]) -> bool {
    let element = args.first().and_then(|array| array.element()).map(SqlType::underlying);
    function.name == "unnest"
        && !matches!(function.body, Body::UserFunction(_))
        && matches!((element, result), (Some(SqlType::Composite(row)), [column])
                if row.get().fields.len() == 1 && row.get().fields[0].ty == *column)
}

fn only_field(row: Row) -> Row {
    match row.as_slice() {
        [Datum::Record(fields)] => fields.to_vec(),
        _ => row,
    }
}

/// True if a strict function is not called, because an argument is NULL.
fn is_null_call(call: &UserFunctionCall) -> bool {
    call.function.strict && call.args.iter().any(Datum::is_null)
}

/// Calls a user-defined function and returns its rows.
async fn written(call: UserFunctionCall, run: &mut Run<'_>) -> SqlResult<SetRows> {
    if is_null_call(&call) {
        // A set-returning function yields no rows. Any other yields one NULL.
        let is_set =
            matches!(call.function.body, Body::UserFunction(ref written) if written.is_set);
        return Ok(Box::new((!is_set).then(|| Ok(vec![Datum::Null])).into_iter()));
    }
    let values = run.call_function(call).await?;
    Ok(Box::new(values.into_iter().map(|value| Ok(vec![value]))))
}

/// Calls a built-in function and returns a lazy iterator over its rows.
fn start(function: &Function, args: &[Datum], run: &Run<'_>) -> SqlResult<SetRows> {
    if function.strict && args.iter().any(Datum::is_null) {
        return Ok(Box::new(std::iter::empty()));
    }
    match function.body {
        Body::Set(body, _) => body(&run.ctx.eval, args),
        Body::Scalar(body) => {
            let value = body(&run.ctx.eval, args)?;
            Ok(Box::new(std::iter::once(Ok(vec![value]))))
        }
        _ => Err(SqlError::internal(format!("{} is not a table function", function.name))),
    }
}
