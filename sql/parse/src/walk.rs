//! The one traversal of the [syntax tree](crate::syntax). It passes the nodes to a callback, so that
//! callers share its code.

use std::ops::ControlFlow::{self, Continue};

use sql_values::stack::grow_stack;

use crate::syntax::{
    Argument, AssignedColumn, Assignment, Body, Call, Distinct, Expr, FrameBound, FromItem,
    FunctionSource, Grouping, JoinCondition, JoinTree, MergeAction, Name, Operand, OrderKey, Over,
    Query, Returning, Select, SelectItem, Step, Subscript, Where, Window,
};

/// A node of the tree. Parents come before their children.
#[derive(Clone, Copy)]
pub enum Node<'a> {
    /// A query or a data-changing statement.
    Query(&'a Query),
    /// The name of a relation that is read or written.
    Relation(&'a Name),
    /// An expression.
    Expr(&'a Expr),
}

type Callback<'c> = &'c mut dyn FnMut(Node<'_>) -> ControlFlow<()>;

/// A root of a traversal.
pub trait Tree {
    /// Passes each node to `callback` until that breaks.
    fn walk(&self, callback: Callback<'_>) -> ControlFlow<()>;
}

impl Tree for Query {
    fn walk(&self, callback: Callback<'_>) -> ControlFlow<()> {
        Walk(callback).query(self)
    }
}

impl Tree for Body {
    fn walk(&self, callback: Callback<'_>) -> ControlFlow<()> {
        Walk(callback).body(self)
    }
}

impl Tree for Expr {
    fn walk(&self, callback: Callback<'_>) -> ControlFlow<()> {
        Walk(callback).expr(self)
    }
}

/// Passes each node to `visit`, until that breaks with a result.
pub fn nodes<B>(
    tree: &impl Tree,
    mut visit: impl FnMut(Node<'_>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut result = Continue(());
    let _: ControlFlow<()> =
        tree.walk(&mut |node| visit(node).map_break(|value| result = ControlFlow::Break(value)));
    result
}

/// Like [`nodes`], for expressions.
pub fn expressions<B>(
    tree: &impl Tree,
    mut visit: impl FnMut(&Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    nodes(tree, |node| match node {
        Node::Expr(expr) => visit(expr),
        _ => Continue(()),
    })
}

/// Like [`nodes`], for the names of relations.
pub fn relations<B>(
    tree: &impl Tree,
    mut visit: impl FnMut(&Name) -> ControlFlow<B>,
) -> ControlFlow<B> {
    nodes(tree, |node| match node {
        Node::Relation(name) => visit(name),
        _ => Continue(()),
    })
}

struct Walk<'c>(Callback<'c>);

impl Walk<'_> {
    fn query(&mut self, query: &Query) -> ControlFlow<()> {
        self.0(Node::Query(query))?;
        for cte in query.with.iter().flat_map(|with| &with.ctes) {
            grow_stack(|| self.query(&cte.query))?;
        }
        self.body(&query.body)?;
        self.order(&query.order)?;
        self.all(query.limit.iter().chain(&query.offset))
    }

    fn body(&mut self, body: &Body) -> ControlFlow<()> {
        grow_stack(|| match body {
            Body::Select(select) => self.select(select),
            Body::Values(rows) => self.all(rows.iter().flatten()),
            Body::Nested(query) => self.query(query),
            Body::Refused(_) => Continue(()),
            Body::SetOperation(operation) => {
                self.body(&operation.left)?;
                self.body(&operation.right)
            }
            Body::Insert(insert) => {
                self.0(Node::Relation(&insert.target.name))?;
                self.columns(&insert.columns)?;
                insert.source.iter().try_for_each(|source| self.query(source))?;
                for update in insert.on_conflict.iter().flat_map(|conflict| &conflict.update) {
                    self.assignments(&update.assignments)?;
                    self.all(&update.filter)?;
                }
                self.returning(insert.returning.as_ref())
            }
            Body::Update(update) => {
                self.0(Node::Relation(&update.target.name))?;
                self.assignments(&update.assignments)?;
                self.from(&update.from)?;
                self.filter(update.filter.as_ref())?;
                self.returning(update.returning.as_ref())
            }
            Body::Delete(delete) => {
                self.0(Node::Relation(&delete.target.name))?;
                self.from(&delete.using)?;
                self.filter(delete.filter.as_ref())?;
                self.returning(delete.returning.as_ref())
            }
            Body::Merge(merge) => {
                self.0(Node::Relation(&merge.target.name))?;
                self.item(&merge.source)?;
                self.expr(&merge.on)?;
                for clause in &merge.clauses {
                    self.all(&clause.condition)?;
                    match &clause.action {
                        MergeAction::Nothing | MergeAction::Delete => {}
                        MergeAction::Update(assignments) => self.assignments(assignments)?,
                        MergeAction::Insert { columns, overriding: _, values } => {
                            self.columns(columns)?;
                            self.all(values)?;
                        }
                    }
                }
                self.returning(merge.returning.as_ref())
            }
        })
    }

    fn select(&mut self, select: &Select) -> ControlFlow<()> {
        let Select { distinct, items, from, filter, group_by, having, windows } = select;
        if let Some(Distinct::On(keys)) = distinct {
            self.all(keys)?;
        }
        self.list(items)?;
        self.from(from)?;
        self.all(filter)?;
        self.groupings(&group_by.items)?;
        self.all(having)?;
        windows.iter().try_for_each(|(_, window)| self.window(window))
    }

    fn list(&mut self, items: &[SelectItem]) -> ControlFlow<()> {
        items.iter().try_for_each(|item| match item {
            SelectItem::Expr { expr, alias: _ } => self.expr(expr),
            SelectItem::Star(_) => Continue(()),
            SelectItem::Fields(fields) => {
                self.expr(&fields.root)?;
                self.steps(&fields.steps)
            }
        })
    }

    fn groupings(&mut self, items: &[Grouping]) -> ControlFlow<()> {
        items.iter().try_for_each(|item| match item {
            Grouping::Key(key) => self.expr(key),
            Grouping::Rollup(keys) | Grouping::Cube(keys) => self.all(keys.iter().flatten()),
            Grouping::Sets(items) => self.groupings(items),
        })
    }

    fn order(&mut self, keys: &[OrderKey]) -> ControlFlow<()> {
        self.all(keys.iter().map(|key| &key.expr))
    }

    fn window(&mut self, window: &Window) -> ControlFlow<()> {
        self.all(&window.partition_by)?;
        self.order(&window.order_by)?;
        let Some(frame) = &window.frame else { return Continue(()) };
        [&frame.start].into_iter().chain(&frame.end).try_for_each(|bound| match bound {
            FrameBound::CurrentRow => Continue(()),
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => self.all(offset),
        })
    }

    fn from(&mut self, from: &[JoinTree]) -> ControlFlow<()> {
        for tree in from {
            self.item(&tree.first)?;
            for join in &tree.joins {
                self.item(&join.item)?;
                if let JoinCondition::On(condition) = &join.condition {
                    self.expr(condition)?;
                }
            }
        }
        Continue(())
    }

    fn item(&mut self, item: &FromItem) -> ControlFlow<()> {
        match item {
            FromItem::Table(table) => {
                self.0(Node::Relation(&table.name))?;
                self.all(table.sample.iter().map(|sample| &sample.percent))
            }
            FromItem::Subquery { query, .. } => self.query(query),
            FromItem::Function(item) => match &item.source {
                FunctionSource::Call(call) => self.call(call),
                FunctionSource::RowsFrom { functions, position: _ } => {
                    self.all(functions.iter().map(|(function, _)| function))
                }
            },
            FromItem::Joined { tree, alias: _ } => {
                grow_stack(|| self.from(std::slice::from_ref(tree)))
            }
        }
    }

    fn columns(&mut self, columns: &[AssignedColumn]) -> ControlFlow<()> {
        columns.iter().try_for_each(|column| self.steps(&column.steps))
    }

    fn assignments(&mut self, assignments: &[Assignment]) -> ControlFlow<()> {
        assignments.iter().try_for_each(|assignment| {
            let (columns, value) = match assignment {
                Assignment::Column(column, value) => (std::slice::from_ref(column), value),
                Assignment::Columns(columns, value) => (columns.as_slice(), value),
            };
            self.columns(columns)?;
            self.expr(value)
        })
    }

    fn filter(&mut self, filter: Option<&Where>) -> ControlFlow<()> {
        match filter {
            Some(Where::Condition(condition)) => self.expr(condition),
            Some(Where::CurrentOf(_)) | None => Continue(()),
        }
    }

    fn returning(&mut self, returning: Option<&Returning>) -> ControlFlow<()> {
        returning.map_or(Continue(()), |returning| self.list(&returning.items))
    }

    fn all<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> ControlFlow<()> {
        exprs.into_iter().try_for_each(|expr| self.expr(expr))
    }

    fn expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.0(Node::Expr(expr))?;
        grow_stack(|| match expr {
            Expr::Identifier(_)
            | Expr::Qualified(_)
            | Expr::WholeRow(_)
            | Expr::Literal(_)
            | Expr::TypedLiteral { .. }
            | Expr::Interval { .. }
            | Expr::ValueFunction(_) => Continue(()),
            Expr::Nested(operand)
            | Expr::Not(operand)
            | Expr::Prefix { operand, .. }
            | Expr::Is { operand, .. }
            | Expr::Cast { operand, .. }
            | Expr::Collate { operand, .. } => self.expr(operand),
            Expr::Logic { left, right, .. }
            | Expr::Infix { left, right, .. }
            | Expr::DistinctFrom { left, right, .. }
            | Expr::Quantified { left, right, .. } => {
                self.expr(left)?;
                self.expr(right)
            }
            Expr::InList { value, list, .. } => {
                self.expr(value)?;
                self.all(list)
            }
            Expr::InQuery { value, query, .. } => {
                self.expr(value)?;
                self.query(query)
            }
            Expr::Between { value, low, high, .. } => self.all([&**value, low, high]),
            Expr::Pattern(it) => self.all([&it.value, &it.pattern].into_iter().chain(&it.escape)),
            Expr::Case(case) => {
                self.all(&case.operand)?;
                self.all(case.branches.iter().flat_map(|(when, then)| [when, then]))?;
                self.all(&case.otherwise)
            }
            Expr::Exists { query, .. } | Expr::Subquery(query) | Expr::ArrayQuery { query, .. } => {
                self.query(query)
            }
            Expr::Array(parts) | Expr::Row(parts) => self.all(parts),
            Expr::Call(call) => self.call(call),
            Expr::Form(form) => self.all(&form.args),
            Expr::Access { root, steps } => {
                self.expr(root)?;
                self.steps(steps)
            }
        })
    }

    fn steps(&mut self, steps: &[Step]) -> ControlFlow<()> {
        steps.iter().try_for_each(|step| match step {
            Step::Field(_) => Continue(()),
            Step::Subscript(Subscript::Index(index)) => self.expr(index),
            Step::Subscript(Subscript::Slice { lower, upper }) => {
                self.all(lower.iter().chain(upper))
            }
        })
    }

    fn call(&mut self, call: &Call) -> ControlFlow<()> {
        call.args.iter().try_for_each(|argument| match argument {
            Argument::Value(value) | Argument::Variadic(value) | Argument::Named { value, .. } => {
                self.expr(value)
            }
            Argument::Star | Argument::WholeRow(_) => Continue(()),
            Argument::Clauses(all) => all.iter().try_for_each(|clause| match &clause.operand {
                Operand::Expr(expr) => self.expr(expr),
                Operand::Query(query) => self.query(query),
                Operand::None | Operand::Type(_) | Operand::Name(_) => Continue(()),
            }),
        })?;
        self.order(&call.order)?;
        self.order(&call.within_group)?;
        self.all(&call.filter)?;
        match &call.over {
            Some(Over::Window(window)) => self.window(window),
            Some(Over::Named(_)) | None => Continue(()),
        }
    }
}
