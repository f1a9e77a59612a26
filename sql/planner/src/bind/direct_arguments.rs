//! Volatile direct arguments of ordered-set aggregates, which are computed once for each group.
//!
//! The aggregate reads its direct arguments from every input row. For a volatile one it reads a
//! placeholder slot instead, which a window fills from the first row of the group.

use sql_catalog::function::Registry;
use sql_plan::{AggregateCall, Expr, Frame, Node, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::bound_select::BoundSelect;
use super::level::{AGGREGATES, DIRECT_ARGUMENTS, Level, Window};

const ANY_VALUE: u32 = 6291;
const INT8_EQUALS: u32 = 467;
const ROW_NUMBER: u32 = 3100;

/// Registers a direct argument with its query. With `is_own`, which says that the aggregate belongs
/// to that query, a volatile one becomes a placeholder.
pub(super) fn register(level: &mut Level, argument: &mut Expr, is_own: bool) {
    let repeated =
        level.direct.iter().position(|known| level.clause.repeats() && known == argument);
    let at = repeated.unwrap_or(level.direct.len());
    if repeated.is_none() {
        level.direct.push(argument.clone());
    }
    if is_own && argument.is_volatile() && argument.slots().iter().all(|slot| *slot < AGGREGATES) {
        *argument = Expr::Slot(DIRECT_ARGUMENTS + at, argument.ty());
    }
}

/// Adds the values of the placeholders to the input of an aggregation.
pub(super) fn compute(
    functions: &Registry,
    mut input: Node,
    parts: &BoundSelect,
    level: &mut Level,
) -> SqlResult<Node> {
    if !level.direct.iter().any(Expr::is_volatile) {
        return Ok(input);
    }
    // The row's number follows the input's slots, and then come the arguments.
    let width = input.types().len();
    let mut used = Vec::<usize>::new();
    for call in &mut level.aggregates {
        for expr in call.args.iter_mut().chain(&mut call.filter) {
            expr.map_slots(&mut |slot, ty| {
                let Some(argument) = slot.checked_sub(DIRECT_ARGUMENTS) else {
                    return Expr::Slot(slot, ty);
                };
                let at = used.iter().position(|known| *known == argument).unwrap_or(used.len());
                if at == used.len() {
                    used.push(argument);
                }
                Expr::Slot(width + 1 + at, ty)
            });
        }
    }
    if used.is_empty() {
        return Ok(input);
    }
    let function = |oid: u32| {
        functions.function(oid).ok_or_else(|| SqlError::internal(format!("no function {oid}")))
    };
    let call = |oid: u32, args: Vec<Expr>, filter: Option<Expr>, ty: SqlType| {
        function(oid).map(|found| AggregateCall {
            function: found.into(),
            args,
            distinct: false,
            filter,
            order: Vec::new(),
            ty,
            fold: None,
        })
    };
    let is_first = Expr::Call {
        function: function(INT8_EQUALS)?.into(),
        args: vec![Expr::Slot(width, SqlType::Int8), Expr::Const(Datum::Int8(1), SqlType::Int8)],
        ty: SqlType::Bool,
    };
    let mut values = Vec::with_capacity(used.len());
    for argument in used.into_iter().map(|at| &level.direct[at]) {
        let mut argument = argument.clone();
        level.scope.virtual_values.expand(&mut argument);
        values.push(call(
            ANY_VALUE,
            vec![argument.clone()],
            Some(is_first.clone()),
            argument.ty(),
        )?);
    }
    // Leaving out a key only makes groups share a value, whereas a group must not be divided.
    let keys = parts.groups.iter().enumerate();
    let keys = keys
        .filter(|(at, key)| !key.is_volatile() && parts.sets.iter().all(|set| set.contains(at)));
    let mut partition: Vec<Expr> = keys.map(|(_, key)| key.clone()).collect();
    partition.iter_mut().for_each(|key| level.scope.virtual_values.expand(key));
    let window = Window { partition, order: Vec::new(), frame: Frame::DEFAULT };
    if !window.partition.is_empty() {
        let keys = window.sort_keys();
        input = node::Sort::of(input, keys);
    }
    for calls in [vec![call(ROW_NUMBER, Vec::new(), None, SqlType::Int8)?], values] {
        let Window { partition, order, frame } = window.clone();
        input =
            Node::Window(node::Window { input: Box::new(input), partition, order, frame, calls });
    }
    Ok(input)
}
