//! Result sinks that resolve OIDs to names or collect rows internally.

use sql_catalog::function::EvalContext;
use sql_exec::ExecContext;
use sql_exec::sink::ResultSink;
use sql_functions as func;
use sql_plan::OutputColumn;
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
/// it has none. [`RowDisplay`] displays them.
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

/// Sends the rows of one result. It omits their hidden keys, and replaces OIDs with names in
/// text-format columns.
pub struct RowDisplay {
    width: usize,
    /// The columns whose names end each row.
    named: Vec<usize>,
}

impl RowDisplay {
    /// Returns the display of a result with these columns.
    pub fn new(columns: &[OutputColumn]) -> Self {
        let named = (0..columns.len()).filter(|at| columns[*at].ty.may_show_names()).collect();
        RowDisplay { width: columns.len(), named }
    }

    /// Sends a row.
    pub fn send(&self, sink: &mut dyn ResultSink, row: &[Datum]) -> SqlResult<()> {
        let Some((values, [_, ..])) = row.split_at_checked(self.width) else {
            return sink.row(row);
        };
        let names = &row[row.len() - self.named.len()..];
        if names.iter().all(Datum::is_null) {
            return sink.row(values);
        }
        let mut shown = values.to_vec();
        for (index, name) in self.named.iter().zip(names) {
            if !sink.is_binary(*index) && !name.is_null() {
                shown[*index] = name.clone();
            }
        }
        sink.row(&shown)
    }
}

/// A sink that displays OIDs as object names.
pub(crate) struct Named<'a> {
    sink: &'a mut dyn ResultSink,
    columns: &'a [OutputColumn],
    display: RowDisplay,
    context: &'a ExecContext<'a>,
}

impl<'a> Named<'a> {
    pub(crate) fn new(
        sink: &'a mut dyn ResultSink,
        columns: &'a [OutputColumn],
        context: &'a ExecContext<'a>,
    ) -> Self {
        Named { sink, columns, display: RowDisplay::new(columns), context }
    }
}

impl ResultSink for Named<'_> {
    fn wrapped(&mut self) -> Option<&mut dyn ResultSink> {
        Some(&mut *self.sink)
    }
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        let mut row = row.to_vec();
        append_current_names(&mut row, self.columns, self.context)?;
        self.display.send(self.sink, &row)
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
