//! The functions that a kept text calls, by their names.

use std::ops::ControlFlow;

use sql_values::error::SqlResult;
use sqlparser::ast::{self, Expr, Spanned, TableFactor, Visit, Visitor};

use crate::Name;
use crate::name::object;
use crate::place::Places;
use crate::shown::{Edits, edited};
use crate::source::Source;

/// What is to stand for a name, if anything else.
pub type Renaming<'a> = &'a mut dyn FnMut(&Name) -> Option<String>;

struct Calls<'a> {
    places: &'a Places,
    edits: Edits,
    called: Renaming<'a>,
}

impl Calls<'_> {
    fn call(&mut self, name: &ast::ObjectName) -> ControlFlow<()> {
        let span = name.span();
        if let (Some(from), Some(to)) = (self.places.at(span.start), self.places.at(span.end))
            && let Some(new) = object(name, self.places).ok().and_then(|name| (self.called)(&name))
        {
            self.edits.insert(from, (to, new));
        }
        ControlFlow::Continue(())
    }
}

impl Visitor for Calls<'_> {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        let (TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. }) =
            factor
        else {
            return ControlFlow::Continue(());
        };
        self.call(name)
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        match expr {
            Expr::Function(call) if call.args != ast::FunctionArguments::None => {
                self.call(&call.name)
            }
            _ => ControlFlow::Continue(()),
        }
    }
}

fn renamed(text: &str, tree: &impl Visit, places: &Places, called: Renaming<'_>) -> String {
    let mut calls = Calls { places, edits: Edits::new(), called };
    let _: ControlFlow<()> = tree.visit(&mut calls);
    edited(text, &calls.edits)
}

/// An expression with other names for the functions that it calls.
pub fn with_calls(text: &str, called: Renaming<'_>) -> SqlResult<String> {
    if !text.contains('(') {
        return Ok(text.to_owned());
    }
    let tree = Source::parse_all(text, "an expression", |parser| parser.parse_expr())?;
    Ok(renamed(text, &*tree, &Places::of(text, 0), called))
}

/// The same of a query.
pub fn query_with_calls(text: &str, called: Renaming<'_>) -> SqlResult<String> {
    let query = crate::parse_query(text)?;
    Ok(renamed(text, &*query.ast, &query.places, called))
}
