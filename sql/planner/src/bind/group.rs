//! Resolves ORDER BY and GROUP BY keys, and builds the aggregation.

use std::collections::BTreeSet;

use sql_parse::syntax::{self, GroupBy, Grouping};
use sql_plan::walk::own_slot;
use sql_plan::{Expr, Node, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TypeId};

use super::aggregate::query_of;
use super::bound_select::BoundSelect;
use super::level::{AGGREGATES, GROUPINGS, Level, SETS, WINDOWS};
use super::list::check_targets;
use super::order_limit::ordinal;
use super::output::{Output, check_ordered};
use super::{Binder, Origin};

impl Binder<'_> {
    /// Resolves an ORDER BY or DISTINCT ON key: an output name, an ordinal or an expression.
    pub(super) fn sort_target(
        &mut self,
        expr: &syntax::Expr,
        parts: &mut BoundSelect,
        clause: &str,
    ) -> SqlResult<usize> {
        let position = expr.position();
        if let syntax::Expr::Identifier(ident) = expr {
            let name = &ident.name;
            let mut found: Option<usize> = None;
            for (index, output) in parts.outputs.iter().enumerate() {
                if output.name != *name {
                    continue;
                }
                match found {
                    Some(before) if parts.outputs[before].expr != output.expr => {
                        return Err(SqlError::new(
                            SqlState::AMBIGUOUS_COLUMN,
                            format!("{clause} \"{name}\" is ambiguous"),
                        )
                        .at_if(position));
                    }
                    Some(_) => {}
                    None => found = Some(index),
                }
            }
            if let Some(index) = found {
                self.qualify_output(expr, parts.outputs.get(index));
                return Ok(index);
            }
        }
        if let Some(index) = ordinal(expr, parts.outputs.len(), clause, position)? {
            self.qualify_output(expr, parts.outputs.get(index));
            return Ok(index);
        }
        let bound = self.expr(expr)?;
        let bound = self.settle(bound, position)?;
        if let Some(index) = parts.outputs.iter().position(|output| output.expr == bound) {
            return Ok(index);
        }
        let width = parts.outputs.len();
        if let Some(index) = parts.extras.iter().position(|extra| *extra == bound) {
            return Ok(width + index);
        }
        parts.extras.push(bound);
        check_targets(width + parts.extras.len())?;
        Ok(width + parts.extras.len() - 1)
    }

    /// Binds GROUP BY as the cross product of its items' grouping sets.
    pub(super) fn bind_group_by(
        &mut self,
        clause: &GroupBy,
        parts: &mut BoundSelect,
    ) -> SqlResult<()> {
        parts.is_grouped = !clause.items.is_empty();
        let mut sets: Vec<Vec<usize>> = vec![Vec::new()];

        parts.output_keys = clause.has_sets().then(Vec::new);
        for item in &clause.items {
            let more = self.grouping_sets(item, parts)?;

            check_sets(sets.len().saturating_mul(more.len()))?;
            let mut product = Vec::with_capacity(sets.len() * more.len());
            for set in sets {
                product.extend(more.iter().map(|more| union(&set, more)));
            }
            sets = product;
        }
        if clause.is_distinct {
            let mut seen = BTreeSet::new();
            sets.retain(|set| seen.insert(set.iter().copied().collect::<BTreeSet<_>>()));
        }
        if clause.has_sets() {
            parts.sets = sets;
        }
        Ok(())
    }

    /// Expands a GROUP BY item into grouping sets.
    fn grouping_sets(
        &mut self,
        item: &Grouping,
        parts: &mut BoundSelect,
    ) -> SqlResult<Vec<Vec<usize>>> {
        let items = match item {
            Grouping::Key(key) => return Ok(vec![self.group_key(key, parts)?]),
            Grouping::Sets(items) => {
                let mut sets = Vec::new();
                for item in items {
                    sets.extend(self.grouping_sets(item, parts)?);
                    check_sets(sets.len())?;
                }
                return Ok(sets);
            }
            Grouping::Rollup(items) | Grouping::Cube(items) => items,
        };
        let mut keys = Vec::with_capacity(items.len());
        for item in items {
            keys.push(self.group_keys(item, parts)?);
        }
        let of = |chosen: &dyn Fn(usize) -> bool| {
            let chosen = keys.iter().enumerate().filter(|(at, _)| chosen(*at));
            chosen.fold(Vec::new(), |set, (_, keys)| union(&set, keys))
        };
        if let Grouping::Rollup(_) = item {
            check_sets(keys.len() + 1)?;
            return Ok((0..=keys.len()).rev().map(|count| of(&|at| at < count)).collect());
        }
        if keys.len() > MAX_CUBE {
            let text = format!("CUBE is limited to {MAX_CUBE} elements");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, text));
        }
        let count = 1usize << keys.len();
        Ok((0..count).rev().map(|bits| of(&|at| bits >> at & 1 == 1)).collect())
    }

    fn group_keys(
        &mut self,
        exprs: &[syntax::Expr],
        parts: &mut BoundSelect,
    ) -> SqlResult<Vec<usize>> {
        let mut keys = Vec::new();
        for expr in exprs {
            keys = union(&keys, &self.group_key(expr, parts)?);
        }
        Ok(keys)
    }

    /// Resolves a GROUP BY key as an input column, output name, ordinal or expression, in that
    /// order. A row expands to its fields.
    fn group_key(&mut self, expr: &syntax::Expr, parts: &mut BoundSelect) -> SqlResult<Vec<usize>> {
        let position = expr.position();
        match expr {
            syntax::Expr::Row(exprs) => return self.group_keys(exprs, parts),
            syntax::Expr::Nested(inner) => return self.group_key(inner, parts),
            syntax::Expr::Identifier(ident) => {
                let name = ident.name.as_str();
                let is_column = self.levels.last().is_some_and(|level| {
                    level.scope.entries.iter().any(|e| !e.qualified && e.name == name)
                });
                let output = parts.outputs.iter().position(|output| output.name == name);
                if let (false, Some(index)) = (is_column, output) {
                    let mut namesakes = parts.outputs.iter().filter(|output| output.name == name);
                    if namesakes.any(|other| other.expr != parts.outputs[index].expr) {
                        let text = format!("GROUP BY \"{name}\" is ambiguous");
                        return Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, text).at_if(position));
                    }
                    self.qualify_output(expr, sole_output(parts, index));
                    return group_output(index, parts, position);
                }
            }
            _ => {}
        }
        if let Some(index) = ordinal(expr, parts.outputs.len(), "GROUP BY", position)? {
            self.qualify_output(expr, sole_output(parts, index));
            return group_output(index, parts, position);
        }
        let bound = self.expr(expr)?;
        let bound = self.settle(bound, position)?;
        check_ordered(bound.ty(), "equality").map_err(|error| error.at_if(position))?;
        key(bound, parts)
    }

    /// Binds GROUPING(…), a bit mask of the arguments absent from the row's grouping set.
    pub(super) fn bind_grouping_call(
        &mut self,
        written: &[syntax::Argument],
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let mut args = Vec::new();
        for (expr, place) in self.arguments("grouping", written, position)? {
            args.push((self.settle(expr, place)?, place));
        }
        if args.len() > 31 {
            let text = "GROUPING must have fewer than 32 arguments";
            return Err(SqlError::new(SqlState::TOO_MANY_ARGUMENTS, text).at_if(position));
        }
        let out = query_of(args.iter().map(|(arg, _)| arg));
        // As in PostgreSQL, a subquery can match only plain columns to outer group keys.
        let is_column = |arg: &Expr| matches!(arg, Expr::Slot(..) | Expr::Outer { .. });
        if let Some((_, place)) = args.iter().find(|(arg, _)| out > 0 && !is_column(arg)) {
            return Err(ungrouped_argument(*place));
        }
        args.iter_mut().for_each(|(arg, _)| arg.lower(out));
        let whose = self.levels.len().checked_sub(1 + out);
        let Some(level) = whose.and_then(|whose| self.levels.get_mut(whose)) else {
            return Err(SqlError::internal("an expression outside of a query"));
        };
        if !level.clause.aggregates() {
            let clause = level.clause.name();
            let text = format!("grouping operations are not allowed in {clause}");
            return Err(SqlError::new(SqlState::GROUPING_ERROR, text).at_if(position));
        }
        // Equal calls share a slot, so that ORDER BY finds its key in the list of a SELECT DISTINCT.
        let is_same =
            |known: &Vec<(Expr, _)>| known.iter().map(|it| &it.0).eq(args.iter().map(|it| &it.0));
        let at = level.groupings.iter().position(is_same).unwrap_or(level.groupings.len());
        if at == level.groupings.len() {
            level.groupings.push(args);
        }
        let mut slot = Expr::Slot(GROUPINGS + at, SqlType::Int4);
        slot.lift(out);
        Ok(slot)
    }
}

/// Returns an output, unless grouping sets must tell it from another with the same expression.
fn sole_output(parts: &BoundSelect, index: usize) -> Option<&Output> {
    let output = parts.outputs.get(index)?;
    let same = parts.outputs.iter().filter(|other| other.expr == output.expr);
    (parts.output_keys.is_none() || same.count() == 1).then_some(output)
}

fn group_output(
    index: usize,
    parts: &mut BoundSelect,
    position: Option<u32>,
) -> SqlResult<Vec<usize>> {
    let Some(output) = parts.outputs.get(index) else { return Ok(Vec::new()) };
    let refused = output.expr.slots().into_iter().find_map(|slot| match slot {
        AGGREGATES..SETS => Some((SqlState::GROUPING_ERROR, "aggregate functions")),
        WINDOWS..GROUPINGS => Some((SqlState::WINDOWING_ERROR, "window functions")),
        GROUPINGS.. => Some((SqlState::GROUPING_ERROR, "grouping operations")),
        _ => None,
    });
    if let Some((state, what)) = refused {
        let text = format!("{what} are not allowed in GROUP BY");
        return Err(SqlError::new(state, text).at_if(output.position.or(position)));
    }
    check_ordered(output.expr.ty(), "equality").map_err(|error| error.at_if(position))?;
    let expr = output.expr.clone();
    let mut found = key(expr.clone(), parts)?;
    let Some(named) = &mut parts.output_keys else { return Ok(found) };
    if let Some((_, own)) = named.iter().find(|(output, _)| *output == index) {
        return Ok(vec![*own]);
    }
    // Two outputs with one expression are separate keys, since a set may omit just one of them.
    if named.iter().any(|(_, key)| found.contains(key)) {
        found = vec![parts.groups.len()];
        parts.groups.push(expr);
    }
    named.extend(found.iter().map(|key| (index, *key)));
    Ok(found)
}

/// Adds the Aggregate node and HAVING, and rewrites the expressions above them.
pub(super) fn add_aggregation(
    origin: &mut Origin,
    node: Node,
    parts: &mut BoundSelect,
    level: &mut Level,
) -> SqlResult<Node> {
    let keys = std::mem::take(&mut parts.groups);
    let mut sets = std::mem::take(&mut parts.sets);
    let groupings = std::mem::take(&mut level.groupings);
    let bits = groupings.iter().map(|args| grouping_bits(args, &keys, &sets));
    let bits = bits.collect::<SqlResult<Vec<_>>>()?;
    let is_common = |(at, _): &(usize, &Expr)| sets.iter().all(|set| set.contains(at));
    let common: Vec<Expr> =
        keys.iter().enumerate().filter(is_common).map(|(_, key)| key.clone()).collect();
    let scope = std::mem::take(&mut level.scope);
    let reads = std::mem::take(&mut level.reads);
    let reaches_in = level.reaches_in;
    // Direct arguments of ordered-set aggregates are only validated here.
    let mut direct = std::mem::take(&mut level.direct);
    let mut exprs = parts.over_rows(level);
    exprs.extend(&mut direct);
    let written = keys.len();
    let mut keys = super::aggregate::over_groups(keys, &common, exprs, &scope, &reads, reaches_in)?;
    origin.record_determined(&keys[written..], &scope);
    for (output, key) in parts.output_keys.take().unwrap_or_default() {
        parts.outputs[output].expr = Expr::Slot(key, keys[key].ty());
    }
    // Direct arguments are evaluated on input rows, where omitted keys are not NULL.
    let is_left_out = |slot: &usize| *slot < written && !common.contains(&keys[*slot]);
    if direct.iter().any(|expr| expr.slots().iter().any(is_left_out)) {
        let what =
            "a key that some grouping sets lack as a direct argument of an ordered-set aggregate";
        return Err(SqlError::unsupported(what));
    }
    for set in &mut sets {
        // The added keys depend on keys common to all sets.
        set.extend(written..keys.len());
    }
    let mut aggregates = std::mem::take(&mut level.aggregates);
    let inputs = aggregates.iter_mut().flat_map(|call| {
        let order = call.order.iter_mut().map(|key| &mut key.expr);
        call.args.iter_mut().chain(&mut call.filter).chain(order)
    });
    inputs.chain(&mut keys).for_each(|expr| scope.virtual_values.expand(expr));
    level.aggregate_hashes.clear();
    let number = Expr::Slot(keys.len() + aggregates.len(), SqlType::Int4);
    for expr in parts.over_rows(level) {
        expr.change(0, &mut |part, depth| {
            let Some((slot, ty)) = own_slot(part, depth) else { return true };
            let Some(bits) = slot.checked_sub(GROUPINGS).and_then(|call| bits.get(call)) else {
                return false;
            };
            *part = Expr::Const(Datum::Int4(0), ty);
            if !sets.is_empty() {
                let values = bits.iter().map(|bits| Datum::Int4(*bits)).collect();
                let values = Expr::Const(Datum::Array(values), TypeId::Int4.array());
                *part = Expr::Subscript(Box::new(values), vec![number.clone()], ty);
                part.lift(depth);
            }
            false
        });
    }
    let input = Box::new(node);
    let mut node = Node::Aggregate(node::Aggregate { input, keys, sets, aggregates });
    if let Some(predicate) = parts.having.take() {
        node = Node::Filter(node::Filter { input: Box::new(node), predicate });
    }
    Ok(node)
}

/// The place of a key, which is added if it is new.
fn key(expr: Expr, parts: &mut BoundSelect) -> SqlResult<Vec<usize>> {
    if let Some(at) = parts.groups.iter().position(|key| *key == expr) {
        return Ok(vec![at]);
    }
    parts.groups.push(expr);
    check_targets(parts.groups.len())?;
    Ok(vec![parts.groups.len() - 1])
}

/// Returns the union of two grouping sets.
fn union(one: &[usize], other: &[usize]) -> Vec<usize> {
    let mut both = one.to_vec();
    both.extend(other.iter().filter(|key| !one.contains(key)));
    both
}

/// How many grouping sets a query may have.
const MAX_SETS: usize = 4_096;

/// How many elements CUBE may have.
const MAX_CUBE: usize = 12;

fn check_sets(count: usize) -> SqlResult<()> {
    if count <= MAX_SETS {
        return Ok(());
    }
    let text = format!("too many grouping sets present (maximum {MAX_SETS})");
    Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, text))
}

fn ungrouped_argument(position: Option<u32>) -> SqlError {
    let text = "arguments to GROUPING must be grouping expressions of the associated query level";
    SqlError::new(SqlState::GROUPING_ERROR, text).at_if(position)
}

/// For each grouping set, the value of GROUPING over some keys: the last one is the lowest bit.
fn grouping_bits(
    args: &[(Expr, Option<u32>)],
    keys: &[Expr],
    sets: &[Vec<usize>],
) -> SqlResult<Vec<i32>> {
    let mut places = Vec::with_capacity(args.len());
    for (arg, position) in args {
        let place = keys.iter().position(|key| key == arg);
        places.push(place.ok_or_else(|| ungrouped_argument(*position))?);
    }
    let bits = |set: &Vec<usize>| {
        places.iter().fold(0, |bits, place| bits << 1 | i32::from(!set.contains(place)))
    };
    Ok(sets.iter().map(bits).collect())
}
