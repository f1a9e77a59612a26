//! WITH RECURSIVE: `non-recursive term UNION [ALL] recursive term`.
//!
//! SEARCH and CYCLE add tracking columns: the path to a row, its depth and the cycle mark. The
//! recursive term sees them under internal names.

use std::ops::ControlFlow;

use sql_parse::syntax::{
    self, Body, Cycle, FromItem, Ident, JoinTree, Recursion, Search, SelectItem, SetOperation,
    SetOperator, Value,
};
use sql_parse::walk;

use sql_plan::{Expr, JoinKind, Node, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, TypeId};

use super::{Kind, With, pop_with, rename};
use crate::bind::Binder;
use crate::bind::level::{Clause, Level};
use crate::bind::scope::Scope;

fn invalid(text: String) -> SqlError {
    SqlError::new(SqlState::INVALID_RECURSION, text)
}

/// Returns the source positions of references to `name`, in order.
fn references(body: &Body, name: &str) -> Vec<Option<u32>> {
    let mut found = Vec::new();
    let _: ControlFlow<()> = walk::relations(body, |relation| {
        if relation.unqualified() == Some(name) {
            found.push(relation.position);
        }
        ControlFlow::Continue(())
    });
    found
}

/// Internal names of the tracking columns.
const WAY: &str = "*way*";
const DEPTH: &str = "*depth*";
const MARK: &str = "*mark*";
const PATH: &str = "*path*";

/// A tracking column for SEARCH or CYCLE.
struct TrackingColumn {
    name: &'static str,
    /// The initial value, over a row of the non-recursive term.
    first: Expr,
    /// The next value, over a new row followed by its parent's tracking columns.
    next: Expr,
}

impl Binder<'_> {
    /// Binds a recursive query.
    pub(super) fn bind_recursive(
        &mut self,
        cte: &syntax::Cte,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let query = &cte.query;
        let recursion = &cte.recursion;
        let name = cte.name.name.as_str();
        let own = cte.name.position;
        if query.body.writes() {
            let text =
                format!("recursive query \"{name}\" must not contain data-modifying statements");
            return Err(invalid(text).at_if(own));
        }
        let operation = if let Body::SetOperation(it) = &query.body { Some(&**it) } else { None };
        let Some(SetOperation { left, operator: SetOperator::Union, all, right }) = operation
        else {
            return Err(invalid(format!(
                "recursive query \"{name}\" does not have the form non-recursive-term UNION [ALL] recursive-term"
            ))
            .at_if(own));
        };
        check_tail(query)?;
        if let Some(position) = references(left, name).first() {
            return Err(invalid(format!(
                "recursive reference to query \"{name}\" must not appear within its non-recursive term"
            ))
            .at_if(*position));
        }
        let before = self.push_with(query.with.as_ref())?;
        let (base, mut columns) = self.bind_set_expr(left, None)?;
        rename(&mut columns, cte, name).map_err(|error| error.at_if(own))?;
        let carried = self.tracking_columns(&columns, recursion)?;
        let mut working = columns.clone();
        working
            .extend(carried.iter().map(|column| OutputColumn::new(column.name, column.first.ty())));
        self.subplans.recursions += 1;
        let number = self.subplans.recursions;
        let kind = Kind::Recursion(number, working, carried.len());
        self.subplans.withs.push(With { name: name.to_owned(), kind });
        self.subplans.steps += 1;
        let step = match carried.is_empty() {
            true => self.bind_set_expr(right, Some(&[])),
            false => self.bind_tracked_term(right, name, &carried),
        };
        self.subplans.steps -= 1;
        pop_with(&mut self.subplans, before);
        let (step, found) = step?;
        check_references(&step, number, name, &references(right, name))?;
        let found = &found[..found.len() - carried.len()];
        let step = self.coerce_recursive_term(name, step, &columns, found, &carried).map_err(
            |mut error| {
                // Point at the mismatched column in the non-recursive term.
                if let (Some(column), Body::Select(first)) = (error.position.take(), left) {
                    error = error.at_if(item_position(first, column as usize));
                }
                error
            },
        )?;
        let distinct = !all;
        let (base, step) = self.add_tracking_columns(base, step, &columns, carried, recursion)?;
        let base = Box::new(base);
        let step = Box::new(step);
        let union = Node::RecursiveUnion(node::RecursiveUnion { base, step, number, distinct });
        Ok(shown(union, columns, recursion))
    }

    /// Coerces the recursive term to the non-recursive term's types, which must be the common
    /// types. A mismatch error carries the zero-based column number as its position.
    fn coerce_recursive_term(
        &mut self,
        name: &str,
        step: Node,
        columns: &[OutputColumn],
        found: &[OutputColumn],
        carried: &[TrackingColumn],
    ) -> SqlResult<Node> {
        if found.len() != columns.len() {
            let text = "each UNION query must have the same number of columns";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        let mut types = Vec::with_capacity(columns.len() + carried.len());
        for (number, (column, found)) in columns.iter().zip(found).enumerate() {
            let both =
                self.resolver.common_type(&[(column.ty, None), (found.ty, None)], "UNION")?;
            if both.uncollated() == column.ty.uncollated()
                && both.collation_oid() != column.ty.collation_oid()
            {
                let named = |ty: SqlType| {
                    ty.collation().map_or("default".to_owned(), |known| known.def.name.clone())
                };
                let text = format!(
                    "recursive query \"{name}\" column {} has collation \"{}\" in non-recursive term but collation \"{}\" overall",
                    number + 1,
                    named(column.ty),
                    named(both)
                );
                return Err(SqlError::new(SqlState::COLLATION_MISMATCH, text).hint(
                    "Use the COLLATE clause to set the collation of the non-recursive term.",
                ));
            }
            if both.uncollated() != column.ty.uncollated() {
                let text = format!(
                    "recursive query \"{name}\" column {} has type {} in non-recursive term but type {} overall",
                    number + 1,
                    column.ty.name(),
                    both.name()
                );
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text)
                    .hint("Cast the output of the non-recursive term to the correct type.")
                    .at(number as u32));
            }
            types.push(both);
        }
        types.extend(carried.iter().map(|column| column.first.ty()));
        self.cast_outputs(step, &types, "UNION")
    }

    /// Binds the recursive term with the parent row's tracking columns appended.
    fn bind_tracked_term(
        &mut self,
        right: &Body,
        name: &str,
        carried: &[TrackingColumn],
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let alias = match right {
            Body::Select(select) => alias_in(&select.from, name),
            _ => None,
        };
        let (Body::Select(select), Some(alias)) = (right, alias) else {
            let text = format!(
                "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{name}\" must be at the top level of its right-hand SELECT"
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        };
        let mut select = select.clone();
        for column in carried {
            let expr =
                syntax::Expr::Qualified(vec![Ident::quoted(alias), Ident::quoted(column.name)]);
            select.items.push(SelectItem::Expr { expr, alias: None });
        }
        self.bind_set_expr(&Body::Select(select), Some(&[]))
    }

    /// Builds the tracking columns for SEARCH and CYCLE.
    fn tracking_columns(
        &mut self,
        columns: &[OutputColumn],
        Recursion { search, cycle }: &Recursion,
    ) -> SqlResult<Vec<TrackingColumn>> {
        let mut carried = Vec::new();
        let width = columns.len();
        let appended = |before: Expr, row: Expr, binder: &Binder<'_>| -> SqlResult<Expr> {
            let function = binder.resolver.functions.functions("array_append").first().cloned();
            let function = function.ok_or_else(|| SqlError::internal("no array_append"))?;
            let ty = before.ty();
            Ok(Expr::Call { function, args: vec![before, row], ty })
        };
        let records = TypeId::Record.array();
        if let Some(search) = search {
            let key = key_of(columns, &search.columns, "search").and_then(|key| {
                check_new(columns, &search.sequence, "search sequence column name")?;
                Ok(key)
            });
            let key = key.map_err(|error| error.at_if(search.position))?;
            if search.depth_first {
                let next = appended(Expr::Slot(width, records), key.clone(), self)?;
                carried.push(TrackingColumn {
                    name: WAY,
                    first: Expr::Array(vec![key], records),
                    next,
                });
            } else {
                let one = (Expr::Const(Datum::Int8(1), SqlType::Int8), None);
                let before = (Expr::Slot(width, SqlType::Int8), None);
                let next = self.operator("+", vec![before, one], None)?;
                let first = Expr::Const(Datum::Int8(0), SqlType::Int8);
                carried.push(TrackingColumn { name: DEPTH, first, next });
            }
        }
        let Some(cycle) = cycle else { return Ok(carried) };
        let place = cycle.position;
        let key = cycle_key(columns, cycle).map_err(|error| error.at_if(place))?;
        let sequence = search.as_ref().map(|search| (&search.sequence, search.position));
        for (other, what) in [(&cycle.mark, "mark"), (&cycle.path, "path")] {
            if let Some((_, place)) = sequence.filter(|(name, _)| *name == other) {
                let text = format!(
                    "search sequence column name and cycle {what} column name are the same"
                );
                let error = SqlError::new(SqlState::SYNTAX_ERROR, text);
                return Err(error.at_if(place));
            }
        }
        let (value, default) = self.cycle_marks(cycle)?;
        let place = width + carried.len();
        let path = Expr::Slot(place + 1, records);
        let equals = self.resolver.find_operator("=", &[SqlType::Record, SqlType::Record], None)?;
        let is_cycle = Expr::Quantified {
            input: Box::new(key.clone()),
            array: Box::new(path.clone()),
            function: self.resolver.functions.function_of(&equals)?,
            all: false,
        };
        let ty = value.ty();
        let branches = vec![(is_cycle, value)];
        let otherwise = Some(Box::new(default.clone()));
        let next = Expr::Case { branches, otherwise, ty };
        carried.push(TrackingColumn { name: MARK, first: default, next });
        let next = appended(path, key.clone(), self)?;
        carried.push(TrackingColumn { name: PATH, first: Expr::Array(vec![key], records), next });
        Ok(carried)
    }

    /// The two values of a cycle's mark.
    fn cycle_marks(&mut self, cycle: &Cycle) -> SqlResult<(Expr, Expr)> {
        let (value, default) =
            cycle.values.clone().unwrap_or((Value::Boolean(true), Value::Boolean(false)));
        let level = Level::new(Scope::default(), Clause::Values);
        let (both, _) = self.within(level, |binder| {
            let both = vec![binder.expr(&value.into())?, binder.expr(&default.into())?];
            Ok(binder.unify(both, &[None, None], "CYCLE")?.0)
        })?;
        let mut both = both.into_iter();
        match (both.next(), both.next()) {
            (Some(value), Some(default)) => Ok((value, default)),
            _ => Err(SqlError::internal("missing CYCLE mark values")),
        }
    }

    /// Adds the tracking columns to both terms. Rows that close a cycle are not expanded.
    fn add_tracking_columns(
        &mut self,
        base: Node,
        step: Node,
        columns: &[OutputColumn],
        carried: Vec<TrackingColumn>,
        recursion: &Recursion,
    ) -> SqlResult<(Node, Node)> {
        if carried.is_empty() {
            return Ok((base, step));
        }
        let mut step = step;
        if let Some(cycle) = &recursion.cycle {
            let (value, _) = self.cycle_marks(cycle)?;
            let mark = Expr::Slot(columns.len() + carried.len() - 2, value.ty());
            let predicate = self.operator("<>", vec![(mark, None), (value, None)], None)?;
            step = Node::Filter(node::Filter { input: Box::new(step), predicate });
        }
        let own = || columns.iter().enumerate().map(|(slot, column)| Expr::Slot(slot, column.ty));
        let (first, next): (Vec<Expr>, Vec<Expr>) =
            carried.into_iter().map(|column| (column.first, column.next)).unzip();
        let project = |input: Node, exprs: Vec<Expr>| {
            let exprs = own().chain(exprs).collect();
            Node::Project(node::Project { input: Box::new(input), exprs })
        };
        Ok((project(base, first), project(step, next)))
    }
}

/// Where an item of a select list begins, by its number from 0.
fn item_position(select: &syntax::Select, number: usize) -> Option<u32> {
    let SelectItem::Expr { expr, .. } = select.items.get(number)? else { return None };
    expr.position()
}

/// Projects the query's columns, followed by its SEARCH and CYCLE columns.
fn shown(
    union: Node,
    mut columns: Vec<OutputColumn>,
    Recursion { search, cycle }: &Recursion,
) -> (Node, Vec<OutputColumn>) {
    let width = columns.len();
    let mut exprs: Vec<Expr> =
        union.types().into_iter().enumerate().map(|(slot, ty)| Expr::Slot(slot, ty)).collect();
    let mut names = Vec::new();
    if let Some(Search { depth_first, columns: by, sequence, .. }) = search {
        names.push(sequence);
        if !depth_first {
            let key = by.iter().filter_map(|name| columns.iter().position(|c| c.name == *name));
            let parts = [width].into_iter().chain(key).map(|slot| exprs[slot].clone()).collect();
            exprs[width] = Expr::Row(parts, None);
        }
    }
    if let Some(cycle) = cycle {
        names.extend([&cycle.mark, &cycle.path]);
    }
    if names.is_empty() {
        return (union, columns);
    }
    for (name, expr) in names.into_iter().zip(&exprs[width..]) {
        columns.push(OutputColumn::new(name.clone(), expr.ty()));
    }
    (Node::Project(node::Project { input: Box::new(union), exprs }), columns)
}

/// The row of the columns that SEARCH or CYCLE names.
fn key_of(columns: &[OutputColumn], names: &[String], what: &str) -> SqlResult<Expr> {
    let mut slots = Vec::with_capacity(names.len());
    for name in names {
        let slot = columns.iter().position(|column| column.name == *name).ok_or_else(|| {
            let text = format!("{what} column \"{name}\" not in WITH query column list");
            SqlError::new(SqlState::SYNTAX_ERROR, text)
        })?;
        if slots.contains(&slot) {
            let text = format!("{what} column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, text));
        }
        slots.push(slot);
    }
    let parts = slots.into_iter().map(|slot| Expr::Slot(slot, columns[slot].ty)).collect();
    Ok(Expr::Row(parts, None))
}

/// Validates a CYCLE clause and returns its key as a row.
fn cycle_key(columns: &[OutputColumn], cycle: &Cycle) -> SqlResult<Expr> {
    let key = key_of(columns, &cycle.columns, "cycle")?;
    check_new(columns, &cycle.mark, "cycle mark column name")?;
    check_new(columns, &cycle.path, "cycle path column name")?;
    if cycle.mark == cycle.path {
        let text = "cycle mark column name and cycle path column name are the same";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
    }
    Ok(key)
}

fn check_new(columns: &[OutputColumn], name: &str, what: &str) -> SqlResult<()> {
    if columns.iter().all(|column| column.name != name) {
        return Ok(());
    }
    let text = format!("{what} \"{name}\" already used in WITH query column list");
    Err(SqlError::new(SqlState::SYNTAX_ERROR, text))
}

/// Rejects ORDER BY, OFFSET, LIMIT and locking clauses, which would apply to each iteration.
fn check_tail(query: &syntax::Query) -> SqlResult<()> {
    let refused = [
        (query.order.first().map(|key| key.expr.position()), "ORDER BY"),
        (query.offset.as_ref().map(syntax::Expr::position), "OFFSET"),
        (query.limit.as_ref().map(syntax::Expr::position), "LIMIT"),
        (query.locks.first().map(|_| None), "FOR UPDATE/SHARE"),
    ];
    for (clause, what) in refused {
        if let Some(position) = clause {
            let text = format!("{what} in a recursive query is not implemented");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(position));
        }
    }
    Ok(())
}

/// Returns a table's alias or name, if it is at the top level of FROM or in a parenthesized join.
fn alias_in<'f>(from: &'f [JoinTree], name: &str) -> Option<&'f str> {
    from.iter().flat_map(JoinTree::items).find_map(|item| match item {
        FromItem::Table(table) if table.name.unqualified() == Some(name) => {
            Some(table.visible_name())
        }
        // A printed view has parentheses around each join.
        FromItem::Joined { tree, alias: None } => alias_in(std::slice::from_ref(&**tree), name),
        _ => None,
    })
}

/// Rejects the recursive references that PostgreSQL does: repeated ones, and those in a subquery,
/// aggregate, outer join, INTERSECT or EXCEPT.
fn check_references(
    step: &Node,
    number: usize,
    name: &str,
    positions: &[Option<u32>],
) -> SqlResult<()> {
    let mut count = 0;
    find(step, number, None, &mut |wrong| {
        count += 1;
        let place = positions.get(count - 1).copied().flatten();
        let invalid = |text: String| invalid(text).at_if(place);
        match wrong {
            Some("aggregate") => Err(SqlError {
                position: None,
                ..invalid(
                    "aggregate functions are not allowed in a recursive query's recursive term"
                        .into(),
                )
            }),
            Some(place) => Err(invalid(format!(
                "recursive reference to query \"{name}\" must not appear within {place}"
            ))),
            None if count > 1 => Err(invalid(format!(
                "recursive reference to query \"{name}\" must not appear more than once"
            ))),
            None => Ok(()),
        }
    })
}

type ReferenceVisitor<'f> = dyn FnMut(Option<&'static str>) -> SqlResult<()> + 'f;

fn find(
    node: &Node,
    number: usize,
    within: Option<&'static str>,
    found: &mut ReferenceVisitor<'_>,
) -> SqlResult<()> {
    if matches!(node, Node::WorkTableScan(scan) if scan.number == number) {
        return found(within);
    }
    let mut inputs = Vec::new();
    node.inputs(&mut |input, _| inputs.push(input));
    for plan in node.subplans() {
        grow_stack(|| find(plan, number, within.or(Some("a subquery")), found))?;
    }
    for (at, input) in inputs.into_iter().enumerate() {
        let here = match node {
            Node::Aggregate(node) if !node.aggregates.is_empty() => Some("aggregate"),
            Node::Join(node::Join { kind: JoinKind::Full, .. }) => Some("an outer join"),
            Node::Join(node::Join { kind: JoinKind::Left, .. })
            | Node::Apply(node::Apply { kind: JoinKind::Left, .. })
                if at == 1 =>
            {
                Some("an outer join")
            }
            Node::SetOp(node::SetOp { except: false, .. }) => Some("INTERSECT"),
            Node::SetOp(node::SetOp { except: true, .. }) => Some("EXCEPT"),
            _ => None,
        };
        grow_stack(|| find(input, number, within.or(here), found))?;
    }
    Ok(())
}
