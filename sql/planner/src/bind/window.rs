//! Binds window calls and definitions, and places them in a SELECT's plan.

use sql_catalog::function::{Body, CastContext, ParamType};
use sql_parse::syntax::{self, FrameExclude, Over};

use sql_plan::{
    AggregateCall, Expr, Frame, FrameBound, FrameExclusion, FrameOffset, FrameUnit, Node, SortKey,
    node,
};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::bound_select::BoundSelect;
use super::collate::in_collation;
use super::level::{Clause, Level, Levels, NamedWindow, WINDOWS, Window};
use super::udf::Callee;
use super::{Binder, Resolver, output};

fn wrong(text: impl Into<String>, position: Option<u32>) -> SqlError {
    SqlError::new(SqlState::WINDOWING_ERROR, text).at_if(position)
}

impl Binder<'_> {
    /// Binds the WINDOW clause.
    pub(super) fn define_windows(
        &mut self,
        definitions: &[(syntax::Ident, syntax::Window)],
    ) -> SqlResult<()> {
        for (ident, spec) in definitions {
            let name = ident.name.clone();
            let position = ident.position;
            if named_window(&self.levels, &name).is_some() {
                return Err(wrong(format!("window \"{name}\" is already defined"), position));
            }
            let (window, has_frame) = self.bind_window(spec)?;
            if let Some(level) = self.levels.last_mut() {
                level.named_windows.push(NamedWindow { name, window, has_frame });
            }
        }
        Ok(())
    }

    fn known_window(&self, ident: &syntax::Ident) -> SqlResult<NamedWindow> {
        let name = &ident.name;
        named_window(&self.levels, name).cloned().ok_or_else(|| {
            let text = format!("window \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, text).at_if(ident.position)
        })
    }

    /// Registers a call with OVER and returns its placeholder slot.
    pub(super) fn bind_window_call(
        &mut self,
        callee: &Callee,
        call: &syntax::Call,

        over: &Over,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        enter_window(&mut self.levels, position)?;
        let name = callee.name.as_str();
        let given = self.arguments_of(callee, &call.args, position)?;
        let filter = self.filter(call)?;
        if let Some(level) = self.levels.last_mut() {
            level.in_window = false;
        }
        let (function, args, ty) = self.any_function(callee, given, position)?;
        let is_aggregate = matches!(function.body, Body::Aggregate(_) | Body::UserAggregate(_));
        if is_aggregate {
            self.require_star(callee, call, position)?;
        }
        let fold = self.bind_user_aggregate(&function, &args)?;
        let (function, args) = in_collation(&self.resolver, function, args)?;
        if !is_aggregate && !matches!(function.body, Body::Window(_)) {
            let text = format!(
                "OVER specified, but {name} is not a window function nor an aggregate function"
            );
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).at_if(position));
        }
        let refused = match () {
            () if call.is_distinct => "DISTINCT is not implemented for window functions",
            () if !call.order.is_empty() => {
                "aggregate ORDER BY is not implemented for window functions"
            }
            () if filter.is_some() && !is_aggregate => {
                "FILTER is not implemented for non-aggregate window functions"
            }
            () => "",
        };
        if !refused.is_empty() {
            let error = SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, refused);
            return Err(error.at_if(position));
        }
        let window = match over {
            Over::Named(ident) => self.known_window(ident)?.window,
            Over::Window(spec) => self.bind_window(spec)?.0,
        };
        let distinct = false;
        let order = Vec::new();
        let call = (window, AggregateCall { function, args, distinct, filter, order, ty, fold });
        let Some(level) = self.levels.last_mut() else {
            return Err(SqlError::internal("an expression outside of a query"));
        };
        let shared = level.clause.repeats() || !call.1.is_volatile();
        let known = level.windows.iter().position(|known| shared && *known == call);
        let index = known.unwrap_or_else(|| {
            level.windows.push(call);
            level.windows.len() - 1
        });
        Ok(Expr::Slot(WINDOWS + index, ty))
    }

    /// Binds a window definition and returns whether it has a frame clause.
    fn bind_window(&mut self, spec: &syntax::Window) -> SqlResult<(Window, bool)> {
        let clause = self.levels.last().map_or(Clause::Select, |level| level.clause);
        self.clause(Clause::Window);
        let result = self.bind_window_spec(spec);
        self.clause(clause);
        result
    }

    fn bind_window_spec(&mut self, spec: &syntax::Window) -> SqlResult<(Window, bool)> {
        let mut partition = Vec::with_capacity(spec.partition_by.len());
        for expr in &spec.partition_by {
            let (expr, place) = self.located(expr)?;
            let expr = self.settle(expr, place)?;
            output::check_ordered(expr.ty(), "equality").map_err(|error| error.at_if(place))?;
            partition.push(expr);
        }
        let mut order = Vec::with_capacity(spec.order_by.len());
        for key in &spec.order_by {
            let (expr, place) = self.located(&key.expr)?;
            let expr = self.settle(expr, place)?;
            order.push(self.sort_key(expr, &key.options)?);
        }
        if let Some(ident) = &spec.base {
            let NamedWindow { name, window, has_frame } = self.known_window(ident)?;
            let position = ident.position;
            let overrides = |clause| {
                Err(wrong(
                    format!("cannot override {clause} clause of window \"{name}\""),
                    position,
                ))
            };
            if !partition.is_empty() {
                return overrides("PARTITION BY");
            }
            if !order.is_empty() && !window.order.is_empty() {
                return overrides("ORDER BY");
            }
            if has_frame {
                let text = format!("cannot copy window \"{name}\" because it has a frame clause");
                let error = wrong(text, position);
                return Err(match order.is_empty() && spec.frame.is_none() {
                    true => error.hint("Omit the parentheses in this OVER clause."),
                    false => error,
                });
            }
            partition = window.partition;
            if order.is_empty() {
                order = window.order;
            }
        }
        let frame = match &spec.frame {
            None => Frame::DEFAULT,
            Some(frame) => self.bind_frame(frame, &order)?,
        };
        Ok((Window { partition, order, frame }, spec.frame.is_some()))
    }

    fn bind_frame(&mut self, frame: &syntax::Frame, order: &[SortKey]) -> SqlResult<Frame> {
        use syntax::FrameBound::{CurrentRow, Following, Preceding};
        let end = frame.end.as_ref().unwrap_or(&CurrentRow);
        let refused = match (&frame.start, end) {
            (Following(None), _) => "frame start cannot be UNBOUNDED FOLLOWING",
            (_, Preceding(None)) => "frame end cannot be UNBOUNDED PRECEDING",
            (CurrentRow, Preceding(_)) => {
                "frame starting from current row cannot have preceding rows"
            }
            (Following(_), CurrentRow) if frame.end.is_none() => {
                "frame starting from following row cannot end with current row"
            }
            (Following(_), CurrentRow | Preceding(_)) => {
                "frame starting from following row cannot have preceding rows"
            }
            _ => "",
        };
        if !refused.is_empty() {
            return Err(wrong(refused, None));
        }
        let unit = match frame.unit {
            syntax::FrameUnit::Rows => FrameUnit::Rows,
            syntax::FrameUnit::Range => FrameUnit::Range,
            syntax::FrameUnit::Groups => FrameUnit::Groups,
        };
        if unit == FrameUnit::Groups && order.is_empty() {
            return Err(wrong("GROUPS mode requires an ORDER BY clause", None));
        }
        let start = self.bind_frame_bound(&frame.start, unit, order)?;
        let end = self.bind_frame_bound(end, unit, order)?;
        let exclude = match frame.exclude {
            FrameExclude::Nothing => FrameExclusion::None,
            FrameExclude::CurrentRow => FrameExclusion::CurrentRow,
            FrameExclude::Group => FrameExclusion::Group,
            FrameExclude::Ties => FrameExclusion::Ties,
        };
        Ok(Frame { unit, start, end, exclude })
    }

    fn bind_frame_bound(
        &mut self,
        bound: &syntax::FrameBound,
        unit: FrameUnit,
        order: &[SortKey],
    ) -> SqlResult<FrameBound> {
        let (offset, make): (_, fn(FrameOffset) -> FrameBound) = match bound {
            syntax::FrameBound::CurrentRow => return Ok(FrameBound::Current),
            syntax::FrameBound::Preceding(None) | syntax::FrameBound::Following(None) => {
                return Ok(FrameBound::Unbounded);
            }
            syntax::FrameBound::Preceding(Some(offset)) => (offset, FrameBound::Preceding),
            syntax::FrameBound::Following(Some(offset)) => (offset, FrameBound::Following),
        };

        let (what, clause) = match unit {
            FrameUnit::Rows => ("ROWS", "window ROWS"),
            FrameUnit::Range => ("RANGE", "window RANGE"),
            FrameUnit::Groups => ("GROUPS", "window GROUPS"),
        };
        self.clause(Clause::Frame(clause));
        let (value, position) = self.located(offset)?;
        self.clause(Clause::Window);
        if !value.slots().is_empty() {
            let text = format!("argument of {what} must not contain variables");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text).at_if(position));
        }
        if unit == FrameUnit::Range {
            return Ok(make(self.range_offset(value, position, order)?));
        }
        let ty = value.ty();
        match self.try_coerce(value, SqlType::Int8, CastContext::Assignment, position)? {
            Some(value) => Ok(make(FrameOffset { value, in_range: None })),
            None => {
                let name = ty.name();
                let text = format!("argument of {what} must be type bigint, not type {name}");
                Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(position))
            }
        }
    }

    /// Binds a RANGE offset for the window's sort key.
    fn range_offset(
        &mut self,
        value: Expr,
        position: Option<u32>,
        order: &[SortKey],
    ) -> SqlResult<FrameOffset> {
        let [key] = order else {
            let text = "RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column";
            return Err(wrong(text, None));
        };
        let ordered = key.expr.ty().base();
        let given = value.ty().base();
        let preferred = if given == SqlType::Unknown { ordered } else { given };
        let functions = self.resolver.functions.functions("in_range").iter();
        let offsets = functions.filter_map(|function| match &*function.args {
            [ParamType::Exact(of), _, ParamType::Exact(offset), ..] if *of == ordered => {
                Some((*offset, function.built_in()?))
            }
            _ => None,
        });
        let offsets: Vec<_> = offsets.collect();
        let fits = |ty: SqlType| self.resolver.can_coerce(given, ty, CastContext::Implicit);
        let matching: Vec<_> = offsets.iter().filter(|(ty, _)| fits(*ty)).collect();
        let preferred = matching.iter().find(|(ty, _)| *ty == preferred);
        let refused = |text: String, hint: Option<&str>| {
            let text = format!("RANGE with offset PRECEDING/FOLLOWING {text}");
            let error = SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).at_if(position);
            Err(match hint {
                Some(hint) => error.hint(hint),
                None => error,
            })
        };
        let types = format!("for column type {} and offset type {}", ordered.name(), given.name());
        let (ty, in_range) = match (preferred, matching.as_slice()) {
            (Some(preferred), _) => **preferred,
            (None, [only]) => **only,
            (None, []) if offsets.is_empty() => {
                let name = ordered.name();
                return refused(format!("is not supported for column type {name}"), None);
            }
            (None, []) => {
                let hint = "Cast the offset value to an appropriate type.";
                return refused(format!("is not supported {types}"), Some(hint));
            }
            _ => {
                let hint = "Cast the offset value to the exact intended type.";
                return refused(format!("has multiple interpretations {types}"), Some(hint));
            }
        };
        let value = self.common(value, ty, "RANGE", position)?;
        Ok(FrameOffset { value, in_range: Some(in_range) })
    }
}

fn named_window<'b>(levels: &'b Levels, name: &str) -> Option<&'b NamedWindow> {
    levels.last()?.named_windows.iter().find(|window| window.name == name)
}

fn enter_window(levels: &mut Levels, position: Option<u32>) -> SqlResult<()> {
    let Some(level) = levels.last_mut() else {
        return Err(SqlError::internal("an expression outside of a query"));
    };
    if level.in_aggregate {
        let text = "aggregate function calls cannot contain window function calls";
        return Err(SqlError::new(SqlState::GROUPING_ERROR, text).at_if(position));
    }
    if level.in_window {
        return Err(wrong("window function calls cannot be nested", position));
    }
    if !matches!(level.clause, Clause::Select | Clause::OrderBy | Clause::DistinctOn) {
        let text = format!("window functions are not allowed in {}", level.clause.name());
        return Err(wrong(text, position));
    }
    level.in_window = true;
    Ok(())
}

/// Adds Window nodes above the aggregation. Windows with the same order share a sort. As in
/// PostgreSQL, the first one written usually runs last and so determines the output order.
pub(crate) fn look(
    mut node: Node,
    parts: &mut BoundSelect,
    level: &mut Level,
    resolver: &Resolver<'_>,
) -> SqlResult<Node> {
    if level.windows.is_empty() {
        return Ok(node);
    }
    let mut windows: Vec<(Window, Vec<SortKey>, Vec<usize>)> = Vec::new();
    let mut calls = Vec::new();
    for (index, (window, call)) in std::mem::take(&mut level.windows).into_iter().enumerate() {
        calls.push(Some(call));
        resolver.report_comparisons(windows.len())?;
        match windows.iter_mut().find(|(known, ..)| *known == window) {
            Some((.., calls)) => calls.push(index),
            None => {
                let keys = window.sort_keys();
                windows.push((window, keys, vec![index]));
            }
        }
    }
    let mut known: Vec<Expr> = Vec::new();
    let mut rank = |key: &SortKey| -> SqlResult<usize> {
        resolver.report_comparisons(known.len())?;
        Ok(known.iter().position(|expr| *expr == key.expr).unwrap_or_else(|| {
            known.push(key.expr.clone());
            known.len() - 1
        }))
    };
    let ranks = windows.iter().map(|(_, keys, _)| keys.iter().map(&mut rank).collect());
    let ranks: Vec<Vec<usize>> = ranks.collect::<SqlResult<_>>()?;
    let mut windows: Vec<_> = ranks.into_iter().zip(windows).collect();
    windows.sort_by(|(a, _), (b, _)| b.cmp(a));
    let mut next = node.types().len();
    let mut places = vec![0; calls.len()];
    let mut sorted: Vec<SortKey> = Vec::new();
    for (_, (window, keys, indexes)) in windows {
        if !sorted.starts_with(&keys) {
            sorted = keys.clone();
            node = node::Sort::of(node, keys);
        }
        let mut own = Vec::with_capacity(indexes.len());
        for index in indexes {
            own.extend(calls[index].take());
            places[index] = next;
            next += 1;
        }
        let Window { partition, order, frame } = window;
        let input = Box::new(node);
        node = Node::Window(node::Window { input, partition, order, frame, calls: own });
    }
    for expr in parts.over_rows(level) {
        expr.map_slots(&mut |slot, ty| {
            let place = slot.checked_sub(WINDOWS).and_then(|call| places.get(call));
            Expr::Slot(place.copied().unwrap_or(slot), ty)
        });
    }
    Ok(node)
}
