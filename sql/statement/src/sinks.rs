//! Result sinks that resolve OIDs to names or collect rows internally.

use sql_catalog::function::EvalContext;
use sql_exec::ExecContext;
use sql_exec::sink::ResultSink;
use sql_functions as func;
use sql_plan::{OutputColumn, Plan};
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

/// Like [`append_names`], and also knows the objects that the statement's functions have created.
pub(crate) fn append_current_names(
    row: &mut Row,
    columns: &[OutputColumn],
    context: &ExecContext<'_>,
) -> SqlResult<()> {
    if !context.routines.has_changed_settings() {
        return append_names(row, columns, &context.eval);
    }
    let mut result = Ok(());
    context.routines.with_current_settings(context.eval, &mut |eval| {
        result = append_names(row, columns, &eval);
    });
    result
}

/// For each column that may show names, appends its value with names in place of OIDs, or NULL if
/// it has none. [`send_row`] displays them.
pub(crate) fn append_names(
    row: &mut Row,
    columns: &[OutputColumn],
    eval: &EvalContext<'_>,
) -> SqlResult<()> {
    for (index, column) in columns.iter().enumerate() {
        if !column.ty.may_show_names() {
            continue;
        }
        let named = row.get(index).map(|value| func::with_names(eval, column.ty, value));
        row.push(named.transpose()?.flatten().unwrap_or(Datum::Null));
    }
    Ok(())
}

/// Sends a row, replacing OIDs with names in text-format columns.
pub fn send_row(
    sink: &mut dyn ResultSink,
    columns: &[OutputColumn],
    row: &[Datum],
) -> SqlResult<()> {
    let Some((values, [_, ..])) = row.split_at_checked(columns.len()) else {
        return sink.row(row);
    };
    let named = columns.iter().enumerate().filter(|(_, column)| column.ty.may_show_names());
    let names = &row[row.len() - named.clone().count()..];
    if names.iter().all(Datum::is_null) {
        return sink.row(values);
    }
    let mut shown = values.to_vec();
    for ((index, _), name) in named.zip(names) {
        if !sink.is_binary(index)
            && !name.is_null()
            && let Some(value) = shown.get_mut(index)
        {
            *value = name.clone();
        }
    }
    sink.row(&shown)
}

/// A sink that displays OIDs as object names.
pub(crate) struct Named<'a> {
    pub(crate) sink: &'a mut dyn ResultSink,
    pub(crate) plan: &'a Plan,
    pub(crate) context: &'a ExecContext<'a>,
}

impl ResultSink for Named<'_> {
    fn wrapped(&mut self) -> Option<&mut dyn ResultSink> {
        Some(&mut *self.sink)
    }
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        let mut row = row.to_vec();
        append_current_names(&mut row, &self.plan.columns, self.context)?;
        send_row(self.sink, &self.plan.columns, &row)
    }
    fn can_discard(&self) -> bool {
        self.sink.can_discard()
    }
    fn is_binary(&self, column: usize) -> bool {
        self.sink.is_binary(column)
    }
    fn is_full(&self) -> bool {
        self.sink.is_full()
    }
}

/// A sink that collects an internal query's rows.
#[derive(Default)]
pub struct Collected(pub Vec<Row>);

impl ResultSink for Collected {
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        self.0.push(row.to_vec());
        Ok(())
    }
    fn can_discard(&self) -> bool {
        true
    }
    fn discard(&mut self) {
        self.0.clear();
    }
}
