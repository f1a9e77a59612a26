//! Deparses the select list, and the group keys that may refer to it.

use std::borrow::Cow;
use std::ops::ControlFlow;

use sql_parse::syntax::{self, GroupBy, Grouping, Ident, SelectItem, Step};
use sql_parse::walk;
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;

use super::{CLAUSE, ITEM, LINE, Printer, unknown};
use crate::bind::output::{self, Output};

/// The outputs that have the same expression as another. A key that is printed as that expression
/// would mean the first of them.
#[derive(Default)]
pub(super) struct Twins {
    /// Those that grouping sets tell apart.
    grouped: Vec<usize>,
    /// Those whose values can differ from the first one's.
    sorted: Vec<usize>,
}

impl Twins {
    /// `texts` holds the printed expression of each item.
    pub(super) fn of(items: &[SelectItem], texts: &[String], by: &GroupBy) -> Twins {
        let has_sets = by.has_sets();
        let mut twins = Twins::default();
        for (at, (expr, text)) in outputs(items).map(|(expr, _)| expr).zip(texts).enumerate() {
            let is_repeated = texts[..at].contains(text);
            if has_sets && (is_repeated || texts[at + 1..].contains(text)) {
                twins.grouped.push(at);
            }
            if is_repeated && (has_sets || has_call(expr)) {
                twins.sorted.push(at);
            }
        }
        twins
    }

    /// Returns the ordinal to print for a key of ORDER BY or DISTINCT ON, if it needs one.
    pub(super) fn sort_key(&self, items: &[SelectItem], key: &syntax::Expr) -> Option<String> {
        ordinal_among(&self.sorted, items, key)
    }
}

fn ordinal_among(wanted: &[usize], items: &[SelectItem], key: &syntax::Expr) -> Option<String> {
    output_of(items, key).filter(|at| wanted.contains(at)).map(|at| (at + 1).to_string())
}

/// Returns whether an expression calls a function, which may be volatile.
fn has_call(expr: &syntax::Expr) -> bool {
    let found = walk::expressions(expr, |part| match part {
        syntax::Expr::Call(_)
        | syntax::Expr::ValueFunction(_)
        | syntax::Expr::Subquery(_)
        | syntax::Expr::ArrayQuery { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

fn is_star(item: &SelectItem) -> bool {
    matches!(item, SelectItem::Star(_) | SelectItem::Fields(_))
}

impl Printer<'_, '_> {
    /// Replaces each star that the stored text still has with the columns that it stands for.
    pub(super) fn without_stars<'s>(
        &mut self,
        items: &'s [SelectItem],
    ) -> SqlResult<Cow<'s, [SelectItem]>> {
        if !items.iter().any(is_star) {
            return Ok(Cow::Borrowed(items));
        }
        let mut expanded = Vec::new();
        for item in items {
            if !is_star(item) {
                expanded.push(item.clone());
                continue;
            }
            for output in self.binder.bind_select_list(std::slice::from_ref(item), None)? {
                let expr = self.column_of_star(item, &output)?;
                expanded.push(SelectItem::Expr { expr, alias: None });
            }
        }
        Ok(Cow::Owned(expanded))
    }

    /// Returns the expression for one of a star's columns.
    fn column_of_star(&self, star: &SelectItem, output: &Output) -> SqlResult<syntax::Expr> {
        let column = Ident::quoted(&output.name);
        let field = |root: syntax::Expr, steps: &[Step]| {
            let steps = steps.iter().cloned().chain([Step::Field(column.clone())]).collect();
            syntax::Expr::Access { root: Box::new(root), steps }
        };
        let qualifier: Vec<String> = match star {
            SelectItem::Fields(fields) => return Ok(field(fields.root.clone(), &fields.steps)),
            SelectItem::Star(star) if let Some(table) = &star.table => {
                table.parts().map(str::to_owned).collect()
            }
            _ => {
                let scope = &self.binder.levels.last().ok_or_else(|| unknown("*"))?.scope;
                let mut entries = scope.star.iter().map(|at| &scope.entries[*at]);
                let entry = entries.find(|it| it.expr == output.expr && it.name == output.name);
                entry.and_then(|entry| scope.prefix_of(entry)).into_iter().collect()
            }
        };
        let mut parts: Vec<Ident> = qualifier.iter().map(Ident::quoted).collect();
        Ok(match qualifier.last() {
            None => syntax::Expr::Identifier(column),
            // `table.column.*` names the fields of a column.
            Some(last) if self.row_name(last).is_none() => {
                field(syntax::Expr::Qualified(parts), &[])
            }
            Some(_) => {
                parts.push(column);
                syntax::Expr::Qualified(parts)
            }
        })
    }

    /// Prints a select list without stars, using `names` for its columns if given. Returns the
    /// printed expressions.
    pub(super) fn targets(
        &mut self,
        items: &[SelectItem],
        names: Option<&[String]>,
        text: &mut String,
    ) -> SqlResult<Vec<String>> {
        let mut printed = Vec::with_capacity(items.len());
        for (at, item) in items.iter().enumerate() {
            let SelectItem::Expr { expr, alias } = item else { return Err(unknown("*")) };
            let piece = self.expr(expr)?.into_item();
            let piece = match self.result_types.get(at).copied() {
                Some(ty) if piece.is_open() => self.converted(piece, ty)?,
                _ => self.settled(piece)?,
            };
            let name = names.and_then(|names| names.get(at));
            let name =
                name.or(alias.as_ref()).cloned().unwrap_or_else(|| output::column_name(expr));
            let own = self.column_of(expr);
            text.push_str(if at == 0 { " " } else { ", " });
            if at > 0 && !piece.text.starts_with(LINE) {
                text.push_str(&self.line("", -CLAUSE, CLAUSE, ITEM));
            }
            text.push_str(&piece.text);
            // Without a cast, the list would expand a whole row into its columns.
            if piece.is_whole_row() {
                let row = match expr.bare() {
                    syntax::Expr::Identifier(ident) => self.row_name(&ident.name),
                    _ => None,
                };
                let ty = match row {
                    Some((_, Some(table))) => self.relation(&table)?,
                    _ => self.type_name(piece.ty)?,
                };
                text.push_str(&format!("::{ty}"));
            }
            let known = own.as_deref().or((!self.visible).then_some("?column?"));
            if known != Some(name.as_str()) {
                text.push_str(&format!(" AS {}", quoted_identifier(&name)));
            }
            printed.push(piece.text);
        }
        Ok(printed)
    }

    /// Prints the items of GROUP BY or GROUPING SETS.
    pub(super) fn group(
        &mut self,
        items: &[SelectItem],
        by: &[Grouping],
    ) -> SqlResult<Vec<String>> {
        let mut printed = Vec::with_capacity(by.len());
        for grouping in by {
            match grouping {
                Grouping::Key(key) => {
                    printed.extend(self.group_keys(items, std::slice::from_ref(key))?)
                }
                Grouping::Rollup(all) => {
                    printed.push(format!("ROLLUP({})", self.elements(items, all)?))
                }
                Grouping::Cube(all) => {
                    printed.push(format!("CUBE({})", self.elements(items, all)?))
                }
                Grouping::Sets(sets) => {
                    let mut texts = Vec::with_capacity(sets.len());
                    for set in sets {
                        let text = self.group(items, std::slice::from_ref(set))?.join(", ");
                        texts.push(if matches!(set, Grouping::Key(_)) {
                            format!("({text})")
                        } else {
                            text
                        });
                    }
                    printed.push(format!("GROUPING SETS ({})", texts.join(", ")));
                }
            }
        }
        Ok(printed)
    }

    /// Prints the elements of ROLLUP or CUBE.
    fn elements(&mut self, items: &[SelectItem], all: &[Vec<syntax::Expr>]) -> SqlResult<String> {
        let mut printed = Vec::with_capacity(all.len());
        for element in all {
            printed.push(match self.group_keys(items, element)?.as_slice() {
                [only] => only.clone(),
                keys => format!("({})", keys.join(", ")),
            });
        }
        Ok(printed.join(", "))
    }

    /// Prints group keys. A row stands for its fields.
    fn group_keys(
        &mut self,
        items: &[SelectItem],
        exprs: &[syntax::Expr],
    ) -> SqlResult<Vec<String>> {
        let mut keys = Vec::with_capacity(exprs.len());
        for expr in exprs.iter().map(syntax::Expr::bare) {
            if let syntax::Expr::Row(fields) = expr {
                keys.extend(self.group_keys(items, fields)?);
                continue;
            }
            // An input column takes precedence over an output of the same name.
            let is_input = match (expr, self.binder.levels.last()) {
                (syntax::Expr::Identifier(ident), Some(level)) => {
                    level.scope.entries.iter().any(|it| it.name == ident.name && !it.qualified)
                }
                _ => false,
            };
            if !is_input && let Some(ordinal) = ordinal_among(&self.twins.grouped, items, expr) {
                keys.push(ordinal);
                continue;
            }
            let key = if is_input { expr } else { output_expression(items, expr) };
            let piece = self.expr(key)?;
            keys.push(self.key(&piece));
        }
        Ok(keys)
    }
}

/// Returns whether a GROUP BY item has a key that may print as a chain of AND or OR.
pub(super) fn has_logic_key(items: &[SelectItem], item: &Grouping) -> bool {
    match item {
        Grouping::Key(key) => is_logic_key(items, key),
        Grouping::Rollup(all) | Grouping::Cube(all) => {
            all.iter().flatten().any(|key| is_logic_key(items, key))
        }
        Grouping::Sets(sets) => sets.iter().any(|set| has_logic_key(items, set)),
    }
}

fn is_logic_key(items: &[SelectItem], key: &syntax::Expr) -> bool {
    use syntax::Expr as E;
    let is_row = |expr: &E| match expr.bare() {
        E::Call(call) => call.is_bare && call.name.name == "row",
        expr => matches!(expr, E::Row(_)),
    };
    match key.bare() {
        E::Row(fields) => fields.iter().any(|key| is_logic_key(items, key)),
        key => match output_expression(items, key).bare() {
            E::Logic { .. } | E::Between { .. } | E::InList { .. } => true,
            E::Infix { left, .. } | E::DistinctFrom { left, negated: false, .. } => is_row(left),
            _ => false,
        },
    }
}

/// Returns the expression and alias of each item of a select list without stars.
fn outputs(items: &[SelectItem]) -> impl Iterator<Item = (&syntax::Expr, Option<&String>)> {
    items.iter().filter_map(|item| match item {
        SelectItem::Expr { expr, alias } => Some((expr, alias.as_ref())),
        _ => None,
    })
}

/// Resolves an output name or ordinal to its index in the select list.
fn output_of(items: &[SelectItem], key: &syntax::Expr) -> Option<usize> {
    match key.bare() {
        syntax::Expr::Identifier(ident) => outputs(items).position(|(expr, alias)| {
            alias.cloned().unwrap_or_else(|| output::column_name(expr)) == ident.name
        }),
        syntax::Expr::Literal(it) => it.value.to_string().parse::<usize>().ok()?.checked_sub(1),
        _ => None,
    }
}

/// Resolves an output name or ordinal to its select list expression.
pub(super) fn output_expression<'s>(
    items: &'s [SelectItem],
    key: &'s syntax::Expr,
) -> &'s syntax::Expr {
    output_of(items, key).and_then(|at| outputs(items).nth(at)).map_or(key, |(expr, _)| expr)
}
