//! Column names in stored expressions.

use std::ops::ControlFlow;

use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::stack::grow_stack;
use sqlparser::ast::{self, AccessExpr, Expr, FunctionArg, FunctionArguments};
use sqlparser::tokenizer::Span;

use crate::dialect::each_expression;
use crate::dialect::operators::plain_call;
use crate::display::{Edits, edited};
use crate::name::fold;
use crate::source::Source;
use crate::source_map::SourceMap;

/// Finds where an expression names a column. Fields and argument names do not count.
fn column_spans(text: &str, name: &str) -> SqlResult<Vec<Span>> {
    let parsed = Source::parse_all(text, "an expression", |parser| parser.parse_expr())?;
    let mut columns = Vec::new();
    let mut others = Vec::new();
    let span = |expr: &Expr| match expr {
        Expr::Identifier(ident) => Some(ident.span),
        _ => None,
    };
    each_expression(&*parsed, &mut |part| {
        match part {
            Expr::Identifier(ident) => columns.push(ident.clone()),
            Expr::CompoundIdentifier(idents) => columns.extend(idents.last().cloned()),
            Expr::CompoundFieldAccess { root, access_chain } => {
                // In `new.a[1].b`, the first step is the column.
                for step in access_chain.iter().skip(usize::from(span(root).is_some())) {
                    if let AccessExpr::Dot(field) = step {
                        others.extend(span(field));
                    }
                }
            }
            Expr::Function(ast::Function { args: FunctionArguments::List(list), .. }) => {
                for arg in &list.args {
                    if let FunctionArg::ExprNamed { name, .. } = arg {
                        others.extend(span(name));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    columns.retain(|ident| fold(ident) == name && !others.contains(&ident.span));
    Ok(columns.into_iter().map(|ident| ident.span).collect())
}

/// True if an expression names a column.
pub fn mentions_column(text: &str, name: &str) -> bool {
    column_spans(text, name).is_ok_and(|spans| !spans.is_empty())
}

/// Renames a column in an expression's text.
pub fn with_column_renamed(text: &str, from: &str, to: &str) -> SqlResult<String> {
    let source_map = SourceMap::of(text, 0);
    let edit =
        |span| Some((source_map.of_span(span)?, (source_map.end_of(span)?, quoted_identifier(to))));
    let edits: Edits = column_spans(text, from)?.into_iter().filter_map(edit).collect();
    Ok(edited(text, &edits))
}

/// Spells an expression as CREATE INDEX and CHECK store it, so that copies compare equal.
pub fn normalized_expression(text: &str) -> SqlResult<String> {
    let expr = Source::parse_all(text, "an expression", |parser| parser.parse_expr())?;
    Ok(grow_stack(|| plainly(&expr)))
}

/// Formats an expression for storage, with folded names that are quoted only where necessary.
pub(crate) fn plainly(expr: &Expr) -> String {
    let mut expr = expr.clone();
    let plain = |ident: &mut ast::Ident| {
        let name = fold(ident);
        if ident.quote_style.is_none() || quoted_identifier(&name) == name {
            *ident = ast::Ident::new(name);
        }
    };
    let _: ControlFlow<()> = ast::visit_expressions_mut(&mut expr, |part| {
        match part {
            Expr::Identifier(ident) => plain(ident),
            Expr::CompoundIdentifier(idents) => idents.iter_mut().for_each(plain),
            Expr::Function(call) => {
                for part in &mut call.name.0 {
                    if let ast::ObjectNamePart::Identifier(ident) = part {
                        plain(ident);
                    }
                }
            }
            // sqlparser has a special node for this ordinary function call.
            Expr::Substring { expr, substring_from, substring_for, special: true, shorthand } => {
                let name = if *shorthand { "substr" } else { "substring" };
                let args = [Some(&*expr), substring_from.as_ref(), substring_for.as_ref()];
                let args = args.into_iter().flatten().map(|arg| (**arg).clone());
                *part = plain_call(ast::Ident::new(name), args.collect());
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    expr.to_string()
}
