//! The one traversal of sqlparser's syntax tree.
//!
//! sqlparser's traversal is generic, so every visitor would compile it again for several hundred
//! node types. Here a single visitor passes the nodes to a callback.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Visit, Visitor};

/// A node of the tree. Parents come before their children.
#[derive(Clone, Copy)]
pub enum Node<'a> {
    /// A statement.
    Statement(&'a ast::Statement),
    /// A query, with its WITH, ORDER BY and LIMIT clauses.
    Query(&'a ast::Query),
    /// A SELECT.
    Select(&'a ast::Select),
    /// An item of a FROM list.
    TableFactor(&'a ast::TableFactor),
    /// The name of a relation.
    Relation(&'a ast::ObjectName),
    /// An expression.
    Expr(&'a ast::Expr),
}

type Callback<'c> = &'c mut dyn FnMut(Node<'_>) -> ControlFlow<()>;

/// A root of a traversal.
pub trait Tree {
    /// Passes each node to `callback` until that breaks.
    fn walk(&self, callback: Callback<'_>) -> ControlFlow<()>;
}

macro_rules! trees {
    ($($root:ty),+) => {$(
        impl Tree for $root {
            // Inlining would compile the traversal in the caller's crate.
            #[inline(never)]
            fn walk(&self, callback: Callback<'_>) -> ControlFlow<()> {
                self.visit(&mut Forward(callback))
            }
        }
    )+};
}

trees!(ast::Statement, ast::Query, ast::SetExpr, ast::Expr);

struct Forward<'c>(Callback<'c>);

impl Visitor for Forward<'_> {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<()> {
        self.0(Node::Statement(statement))
    }

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<()> {
        self.0(Node::Query(query))
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<()> {
        self.0(Node::Select(select))
    }

    fn pre_visit_table_factor(&mut self, factor: &ast::TableFactor) -> ControlFlow<()> {
        self.0(Node::TableFactor(factor))
    }

    fn pre_visit_relation(&mut self, name: &ast::ObjectName) -> ControlFlow<()> {
        self.0(Node::Relation(name))
    }

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        self.0(Node::Expr(expr))
    }
}

/// Passes each node to `visit`, until that breaks with a result.
pub fn nodes<B>(
    tree: &impl Tree,
    mut visit: impl FnMut(Node<'_>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut result = ControlFlow::Continue(());
    let _: ControlFlow<()> =
        tree.walk(&mut |node| visit(node).map_break(|value| result = ControlFlow::Break(value)));
    result
}

/// Like [`nodes`], for expressions.
pub fn expressions<B>(
    tree: &impl Tree,
    mut visit: impl FnMut(&ast::Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    nodes(tree, |node| match node {
        Node::Expr(expr) => visit(expr),
        _ => ControlFlow::Continue(()),
    })
}

/// Like [`nodes`], for the names of relations.
pub fn relations<B>(
    tree: &impl Tree,
    mut visit: impl FnMut(&ast::ObjectName) -> ControlFlow<B>,
) -> ControlFlow<B> {
    nodes(tree, |node| match node {
        Node::Relation(name) => visit(name),
        _ => ControlFlow::Continue(()),
    })
}
