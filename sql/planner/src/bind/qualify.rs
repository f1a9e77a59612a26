//! Expands `*` and qualifies column names in a query's text.

use sql_parse::syntax;
use sql_plan::Expr;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::stack::grow_stack;

use super::level::Levels;
use super::output::Output;
use super::scope::{Entry, Scope};
use super::{Binder, Environment, Origin};

/// Records the qualifier for an unqualified column.
pub(super) fn qualify_column(origin: &mut Origin, position: Option<u32>, table: Option<String>) {
    if let (Some(position), Some(table), None) = (position, table, &origin.view) {
        origin.spelled.insert(position, (position, format!("{}.", quoted_identifier(&table))));
    }
}

impl Binder<'_> {
    /// Notes the columns that a `*` stands for.
    pub(super) fn qualify_star(&mut self, star: &syntax::Star, outputs: &[Output]) {
        let (Some(position), Some(end), None) = (star.position, star.end, &self.origin.view) else {
            return;
        };
        let column = |output| {
            qualified_name(&self.levels, output, |entry| entry.name == output.name)
                .or_else(|| ambiguous_merged(&self.levels.last()?.scope, output))
                .unwrap_or_else(|| quoted_identifier(&output.name))
        };
        let columns: Vec<_> = outputs.iter().map(column).collect();
        // `(t.*)` becomes `(t.a), (t.b)`.
        let separator =
            format!("{}, {}", ")".repeat(star.parentheses), "(".repeat(star.parentheses));
        let list = columns.join(&separator);
        let text = if star.is_implied { format!("SELECT {list} FROM") } else { list };
        self.origin.spelled.insert(position, (end, text));
    }

    /// Records the column that an output name or ordinal in a sort or group key refers to.
    pub(super) fn qualify_output(&mut self, expr: &syntax::Expr, output: Option<&Output>) {
        let (start, end) = match expr {
            syntax::Expr::Identifier(name) => (name.position, name.end),
            syntax::Expr::Literal(ordinal) => (ordinal.position, ordinal.end),
            _ => return,
        };
        let (Some(start), Some(end), None) = (start, end, &self.origin.view) else { return };
        if let Some(column) =
            output.and_then(|output| qualified_name(&self.levels, output, |_| true))
        {
            self.origin.spelled.insert(start, (end, column));
        }
    }
}

/// Returns the qualified name if `output` is a plain column.
fn qualified_name(levels: &Levels, output: &Output, is: impl Fn(&Entry) -> bool) -> Option<String> {
    let scope = &levels.last()?.scope;
    let entry = scope.entries.iter().find(|entry| entry.expr == output.expr && is(entry))?;
    let parts = [&scope.prefix_of(entry)?, &entry.name].map(|part| quoted_identifier(part));
    Some(parts.join("."))
}

/// Spells a column that USING has merged, if another column has its name.
fn ambiguous_merged(scope: &Scope, output: &Output) -> Option<String> {
    scope.entries.iter().filter(|entry| entry.name == output.name && !entry.qualified).nth(1)?;
    Some(format!("{} AS {}", merged(scope, &output.expr)?, quoted_identifier(&output.name)))
}

fn merged(scope: &Scope, expr: &Expr) -> Option<String> {
    let mut columns = scope.entries.iter().filter(|entry| entry.expr == *expr);
    if let Some((table, name)) = columns.find_map(|it| Some((scope.prefix_of(it)?, &it.name))) {
        return Some(format!("{}.{}", quoted_identifier(&table), quoted_identifier(name)));
    }
    let mut parts = Vec::new();
    expr.parts(&mut |part| parts.push(grow_stack(|| merged(scope, part))));
    match (expr, &parts[..]) {
        (Expr::Coalesce(..), [Some(left), Some(right)]) => {
            Some(format!("COALESCE({left}, {right})"))
        }
        (_, [Some(input)]) => Some(format!("CAST({input} AS {})", expr.ty().name())),
        _ => None,
    }
}

/// See [`crate::spelled_out`].
pub(crate) fn spelled_out(text: &str, environment: &Environment<'_>) -> SqlResult<String> {
    let query = sql_parse::parse_written_query(text)?;
    let mut binder = Binder::new(environment, query.source_map.clone());
    binder.with_hidden_columns(|binder| binder.query_or_write(&query.ast, None))?;
    Ok(sql_parse::edited(text, &binder.origin.spelled))
}
