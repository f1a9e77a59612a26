//! Names of relations within expressions that are kept: texts that are read as `regclass` when the expression is made.

use std::ops::ControlFlow;

use sql_values::error::SqlResult;
use sqlparser::ast::{
    self, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Value, Visit,
};

use crate::Name;
use crate::name::{fold, fold_text, parts};
use crate::place::Places;
use crate::shown::{Edits, edited};
use crate::source::Source;

/// Functions whose first argument is a relation.
const TAKE_RELATIONS: [&str; 3] = ["nextval", "currval", "setval"];

/// The oid of the relation that a text names, if it is to be kept by that.
pub type Numbering<'a> = &'a mut dyn FnMut(&str) -> Option<u32>;

/// The expression with the oids of relations in the place of their names, as far as `oid` knows them:
/// `nextval('16385'::regclass)`.
pub fn with_relations(text: &str, oid: Numbering<'_>) -> SqlResult<String> {
    if !text.contains('\'') {
        return Ok(text.to_owned());
    }
    let tree = Source::parse_all(text, "an expression", |parser| parser.parse_expr())?;
    Ok(numbered(text, &*tree, &Places::of(text, 0), oid))
}

/// The same of a query.
pub fn query_with_relations(text: &str, oid: Numbering<'_>) -> SqlResult<String> {
    let query = crate::parse_query(text)?;
    Ok(numbered(text, &*query.ast, &query.places, oid))
}

fn numbered(text: &str, tree: &impl Visit, places: &Places, oid: Numbering<'_>) -> String {
    const CAST: &str = "::regclass";
    let mut edits = Edits::new();
    let _: ControlFlow<()> = ast::visit_expressions(tree, |part| {
        if let Some((Expr::Value(value), is_cast)) = relation_in(part)
            && let Value::SingleQuotedString(name) = &value.value
            && let (Some(from), Some(to)) = (places.at(value.span.start), places.at(value.span.end))
            && let Some(oid) = oid(name)
        {
            // It is known again by these very letters.
            let has_them = is_cast && text[places.byte_of(text, to)..].starts_with(CAST);
            edits.insert(from, (to, format!("'{oid}'{}", if has_them { "" } else { CAST })));
        }
        ControlFlow::Continue(())
    });
    edited(text, &edits)
}

/// What an expression takes for a relation, and whether by `::`.
fn relation_in(expr: &Expr) -> Option<(&Expr, bool)> {
    match expr {
        Expr::Cast { kind, expr, data_type, .. } if is_regclass(data_type) => {
            Some((expr, *kind == CastKind::DoubleColon))
        }
        Expr::Function(ast::Function { name, args: FunctionArguments::List(list), .. }) => {
            let takes = TAKE_RELATIONS.contains(&parts(name).ok()?.last()?.as_str());
            match list.args.first() {
                Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) if takes => {
                    Some((first, false))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

fn is_regclass(ty: &DataType) -> bool {
    match ty {
        DataType::Regclass => true,
        DataType::Custom(name, _) => parts(name)
            .is_ok_and(|parts| parts == ["regclass"] || parts == ["pg_catalog", "regclass"]),
        _ => false,
    }
}

/// The name that a text of type `regclass` says, if it says one.
pub fn relation_name(text: &str) -> Option<Name> {
    let tree = Source::parse_all(text, "a name", |parser| parser.parse_object_name(false)).ok()?;
    crate::name::object(&tree, &Places::none()).ok()
}

/// An expression over a table's columns, after one of them was renamed.
pub fn with_column_renamed(text: &str, from: &str, to: &str) -> SqlResult<String> {
    let parsed = Source::parse_all(text, "an expression", |parser| parser.parse_expr())?;
    let mut expr = (*parsed).clone();
    let mut changed = false;
    let _: ControlFlow<()> = ast::visit_expressions_mut(&mut expr, |part| {
        let ident = match part {
            Expr::Identifier(ident) => Some(ident),
            Expr::CompoundIdentifier(idents) => idents.last_mut(),
            _ => None,
        };
        if let Some(ident) = ident.filter(|ident| fold(ident) == from) {
            *ident = match fold_text(to, false) == to && !to.contains(|c: char| !is_plain(c)) {
                true => ast::Ident::new(to),
                false => ast::Ident::with_quote('"', to),
            };
            changed = true;
        }
        ControlFlow::Continue(())
    });
    Ok(if changed { expr.to_string() } else { text.to_owned() })
}

/// An expression as it is kept: names in lower case, and quoted only where they must be.
pub(crate) fn plainly(expr: &Expr) -> String {
    let mut expr = expr.clone();
    let plain = |ident: &mut ast::Ident| {
        let name = fold(ident);
        if name.chars().all(is_plain) {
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
            // An ordinary call, for which sqlparser has an expression of its own.
            Expr::Substring { expr, substring_from, substring_for, special: true, shorthand } => {
                let name = if *shorthand { "substr" } else { "substring" };
                let args = [Some(&*expr), substring_from.as_ref(), substring_for.as_ref()];
                let args = args.into_iter().flatten().map(|arg| (**arg).clone());
                *part = call(name, args);
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    expr.to_string()
}

fn call(name: &str, args: impl Iterator<Item = Expr>) -> Expr {
    let arg = |arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg));
    Expr::Function(ast::Function {
        name: ast::ObjectName::from(ast::Ident::new(name)),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(ast::FunctionArgumentList {
            duplicate_treatment: None,
            args: args.map(arg).collect(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

fn is_plain(c: char) -> bool {
    c.is_ascii_lowercase() || c == '_'
}
