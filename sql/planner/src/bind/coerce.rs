//! Type coercion and casts.

use sql_catalog::CatalogPreload;
use sql_catalog::function::{CastContext, CastMethod, ParamType, newer};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{
    DateOrder, Datum, Derivation, Form, IntervalStyle, SqlType, TextFormat, TextStyle,
};

use super::collate::{derivation_of, labelled, together, with_collation};
use super::fold::fold_constant;
use super::user_cast::{self, Route};
use super::{Binder, Resolver, search_object};

/// A day and a second, in microseconds: changes both the date and the time of day.
pub(super) const CLOCK_PROBE: i64 = 86_401_000_000;

impl Binder<'_> {
    /// Coerces `expr` to `to`, or returns `None` if `context` has no such cast. Keeps the collation
    /// unless `to` has one.
    pub(crate) fn try_coerce(
        &mut self,
        expr: Expr,
        to: SqlType,
        context: CastContext,
        position: Option<u32>,
    ) -> SqlResult<Option<Expr>> {
        let own = match derivation_of(&expr) {
            None => self.resolver.collation_from_name(expr.ty(), to)?,
            own => own,
        };
        if own.is_none() && expr.ty().derivation().is_none() && to == to.uncollated() {
            return self.coerce_value(expr, to, context, position);
        }
        let value = match expr.ty().uncollated() == to.uncollated() {
            true if !expr.ty().uncollated().has_other_domain_than(to.uncollated()) => Some(expr),
            _ => self.coerce_value(expr, to.uncollated(), context, position)?,
        };
        let is_explicit = matches!(own, Some(Derivation::Explicit(_)));
        let labelled = |value: Expr| match to {
            SqlType::Collated(_) => Ok(labelled(value, to)),
            _ if to.derivation().is_some() && !is_explicit => Ok(value),
            _ => with_collation(value, own),
        };
        value.map(labelled).transpose()
    }

    /// Like `try_coerce`, but ignores collations.
    fn coerce_value(
        &mut self,
        expr: Expr,
        to: SqlType,
        context: CastContext,
        position: Option<u32>,
    ) -> SqlResult<Option<Expr>> {
        let from = expr.ty();
        let explicit = context == CastContext::Explicit;
        if from != to {
            // Otherwise the expression keeps its own version of the type.
            from.check_field_positions(to)?;
            self.check_kept_elements(from, to)?;
        }
        if from.has_other_domain_than(to) {
            // The value predates a change of the domain, which has waited only for writers.
            return self.with_domain_checks(expr, to).map(Some);
        }
        if from == to {
            return Ok(Some(expr));
        }
        if matches!(to, SqlType::Domain(_)) {
            let value = self.try_coerce(expr, to.underlying(), context, position)?;
            return value.map(|value| self.with_domain_checks(value, to)).transpose();
        }
        if from == SqlType::Unknown {
            let value = self.decide(expr, to, explicit, position)?;
            return self.with_domain_checks(value, to).map(Some);
        }
        if self.resolver.inherits(from, to) {
            return self.as_ancestor(expr, to).map(Some);
        }
        let converted = match self.cast_route(from, to, context)? {
            Route::BuiltIn if self.resolver.has_built_in_cast(from, to, context) => Err(expr),
            Route::BuiltIn
                if explicit
                    && let Some(oid) = newer::cast(from.base(), to.base())
                    && let Some(function) = self.resolver.functions.function(oid) =>
            {
                let call =
                    Expr::Call { function: function.into(), args: vec![expr], ty: to.base() };
                Ok(fold_constant(&self.resolver, call, position)?)
            }
            Route::BuiltIn | Route::Refused => return Ok(None),
            Route::Function(function) => {
                Ok(self.call_cast_function(function, (expr, position), to, explicit)?)
            }
            Route::InOut => Ok(user_cast::through_text(&mut self.resolver, expr, to.base())),
        };
        let expr = match converted {
            Ok(value) if to == to.base() => return self.with_domain_checks(value, to).map(Some),
            Ok(value) => return self.coerce_value(value, to, context, position),
            Err(unconverted) => unconverted,
        };
        if is_string(from) || is_string(to) {
            search_object::note_type(&mut self.resolver, from);
            search_object::note_type(&mut self.resolver, to);
        }
        if to.holds_names() && is_string(from) || from.holds_names() && is_string(to) {
            self.resolver.look_up(CatalogPreload::Objects);
        }
        let from_base = from.base();
        let to_base = to.base();
        match (from_base, to_base) {
            (SqlType::Record, SqlType::Composite(ty)) => {
                return self.cast_row(expr, ty, context, position).map(Some);
            }
            (SqlType::Composite(_), SqlType::Record) => return Ok(Some(expr)),
            _ if to_base.element() == Some(SqlType::Record)
                && matches!(from_base.element(), Some(SqlType::Composite(_))) =>
            {
                return Ok(Some(expr));
            }
            _ => {}
        }
        let takes_modifier =
            |function| self.resolver.functions.function(function).is_some_and(|f| f.args.len() > 1);
        if from_base != to_base
            && let Some(CastMethod::Function(function)) =
                self.resolver.functions.cast(from_base, to_base).map(|cast| cast.method)
            && takes_modifier(function)
        {
            return Ok(Some(Expr::Cast { input: Box::new(expr), ty: to, explicit }));
        }
        let mut expr = expr;
        if from_base == to {
            // Dropping the modifier leaves the value unchanged.
            return Ok(Some(relabelled(expr, to)));
        }
        if from_base != to_base {
            expr = match (expr, self.resolver.functions.cast(from_base, to_base)) {
                (Expr::Const(Datum::Null, _), _) => Expr::Const(Datum::Null, to_base),
                (Expr::Const(datum @ Datum::Text(_), _), Some(cast))
                    if cast.method == CastMethod::Binary && to_base.is_text() =>
                {
                    Expr::Const(datum, to_base)
                }
                (expr, Some(cast)) => match cast.method {
                    CastMethod::Function(oid)
                        if let Some(function) = self.resolver.functions.function(oid)
                            && function.args.len() == 1
                            // PostgreSQL's smallint-to-oid cast reuses a function that returns
                            // integer.
                            && (function.result != ParamType::Exact(SqlType::Int4)
                                || to_base == SqlType::Int4) =>
                    {
                        let mut args = vec![expr];
                        if function.with_type {
                            args.push(Expr::Const(Datum::Int8(to_base.number()), SqlType::Int8));
                        }
                        fold_constant(
                            &self.resolver,
                            Expr::Call { function: function.into(), args, ty: to_base },
                            position,
                        )?
                    }
                    _ => Expr::Cast { input: Box::new(expr), ty: to_base, explicit },
                },
                (expr, None) => Expr::Cast { input: Box::new(expr), ty: to_base, explicit },
            };
        }
        // Only assignment and explicit casts apply a type modifier.
        if to != to_base && context >= CastContext::Assignment && (from != to) {
            expr = match expr {
                Expr::Const(Datum::Null, _) => Expr::Const(Datum::Null, to),
                expr => Expr::Cast { input: Box::new(expr), ty: to, explicit },
            };
        }
        let value = fold_constant(&self.resolver, expr, position)?;
        self.with_domain_checks(value, to).map(Some)
    }

    /// Resolves an untyped literal or parameter to type `to`.
    fn decide(
        &mut self,
        expr: Expr,
        to: SqlType,
        explicit: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        match expr {
            Expr::Const(Datum::Null, _) => Ok(Expr::Const(Datum::Null, to)),
            Expr::Const(Datum::Text(text), _) => {
                self.origin.record_constant(&text, to);
                self.literal(&text, to, explicit).map_err(|error| error.at_if(position))
            }
            Expr::Param(index, _) => {
                let base = to.base();
                if base.holds_names() {
                    self.resolver.look_up(CatalogPreload::Objects);
                }
                let known = self.parameters.set_parameter(index, base, position)?;
                let expr = super::param(index, known);
                if known == to || (known == base && to == base) {
                    return Ok(expr);
                }
                Ok(Expr::Cast { input: Box::new(expr), ty: to, explicit })
            }
            other => Ok(Expr::Cast { input: Box::new(other), ty: to, explicit }),
        }
    }

    /// Converts a string literal to `ty`. A value that depends on the time zone, the clock or table
    /// names stays a run-time cast, because the plan outlives those. Sequence names are resolved
    /// now and become plan dependencies.
    pub(crate) fn literal(&mut self, text: &str, ty: SqlType, explicit: bool) -> SqlResult<Expr> {
        if ty == SqlType::Unknown {
            return Ok(Expr::Const(Datum::text(text), ty));
        }
        if ty.is_search_object() {
            let may_hide = self.lets_users_hide();
            let value = search_object::constant(&mut self.resolver, text, ty, may_hide)?;
            return Ok(Expr::Const(value, ty));
        }
        let later = || {
            let input = Box::new(Expr::Const(Datum::text(text), SqlType::Text));
            Ok(Expr::Cast { input, ty, explicit })
        };
        let figures = text.trim();
        let number = !figures.is_empty() && figures.bytes().all(|b| b.is_ascii_digit());
        match (ty == SqlType::RegClass).then(|| self.resolver.sequence_named(text)) {
            Some(Ok(Some(sequence))) => {
                if !number {
                    self.require_named(&sequence);
                }
                return Ok(Expr::Const(Datum::Oid(sequence.id.0), ty));
            }
            Some(Err(error)) if error.state == SqlState::INSUFFICIENT_PRIVILEGE => {
                return Err(error);
            }
            _ => {}
        }
        let is_in_statement = self.origin.source_map.is_written
            && self.origin.recorder.is_none()
            && !self.mode.keeps_calls
            && !self.levels.is_in_stored_clause();
        if ty.holds_names() && !number {
            if is_in_statement {
                self.resolver.object_names.push((Datum::text(text), ty));
            }
            // A cached plan runs without the descriptors that its binding has loaded.
            self.resolver.look_up(CatalogPreload::Objects);
            return later();
        }
        // The cast sends a notice, which a constant in a cached plan could not repeat.
        if ty == SqlType::TsQuery && text.trim_ascii().is_empty() && is_in_statement {
            return later();
        }
        self.check_xml_option(text, ty)?;
        // An interval's fields affect parsing. A string's length is applied afterwards.
        let read_as = if matches!(ty, SqlType::Interval(_)) { ty } else { ty.base() };
        let read = |format: TextFormat, order, intervals| {
            let style = TextStyle { order, intervals, ..TextStyle::DEFAULT };
            Datum::parse_text(read_as, text, &format.with_style(style))
        };
        let is_same = matches!(
            ty.form(),
            Form::Text | Form::Bytea | Form::Packed | Form::Jsonb | Form::Uuid | Form::Enum
        );
        if is_same && !matches!(ty, SqlType::TimeTz(_)) {
            // Parse only once: the value is session-independent and may be long.
            let value = read(TextFormat::UTC, DateOrder::Mdy, IntervalStyle::Postgres)?;
            return Ok(modified(value, read_as, ty, explicit));
        }
        let here = || TextFormat::new("UTC", 0);
        let elsewhere = TextFormat::new("Asia/Kolkata", 86_400_000_000_000_000);
        let one = read(here(), DateOrder::Mdy, IntervalStyle::Postgres);
        let others = [
            read(elsewhere, DateOrder::Dmy, IntervalStyle::Sql),
            read(here(), DateOrder::Ymd, IntervalStyle::Postgres),
        ];
        match one {
            // Invalid under every setting.
            Err(error) if others.iter().all(Result::is_err) => Err(error),
            Ok(one) if others.iter().all(|other| other.as_ref() == Ok(&one)) => {
                Ok(modified(one, read_as, ty, explicit))
            }
            _ => {
                let zone = self.resolver.catalog.time_zone();
                let style = self.resolver.catalog.style();
                let earlier = self.origin.source_map.earlier_format(zone, style);
                if let Some(now) = self.origin.source_map.literal_time {
                    let (zone, style) =
                        earlier.map_or((zone, style), |(zone, style)| (&**zone, *style));
                    let format = TextFormat::new(zone, now).with_style(style);
                    return Ok(modified(
                        Datum::parse_text(read_as, text, &format)?,
                        read_as,
                        ty,
                        explicit,
                    ));
                }
                if let Some((zone, style)) = earlier {
                    let at = |now| {
                        let format = TextFormat::new(zone, now).with_style(*style);
                        Datum::parse_text(read_as, text, &format)
                    };
                    let value = at(0)?;
                    // A literal such as 'now' keeps following the clock.
                    let is_fixed = at(CLOCK_PROBE)? == value;
                    return if is_fixed {
                        Ok(modified(value, read_as, ty, explicit))
                    } else {
                        later()
                    };
                }
                // Report input invalid in this session now, while its position is known.
                let style = TextStyle {
                    intervals: IntervalStyle::Postgres,
                    ..self.resolver.catalog.style()
                };
                Datum::parse_text(read_as, text, &here().with_style(style))?;
                later()
            }
        }
    }

    /// Applies `xmloption` to a literal. A stored definition's literals were checked at its creation.
    fn check_xml_option(&mut self, text: &str, ty: SqlType) -> SqlResult<()> {
        let zone = self.resolver.catalog.time_zone();
        let style = self.resolver.catalog.style();
        let style = self.origin.source_map.earlier_format(zone, style).map_or(style, |it| it.1);
        if style.xml_documents && ty.holds(SqlType::Xml.oid()) && !self.origin.is_in_bound_sql() {
            Datum::parse_text(ty.base(), text, &TextFormat::new(zone, 0).with_style(style))?;
        }
        Ok(())
    }

    /// Coerces a condition, such as WHERE, to boolean.
    pub(crate) fn boolean(
        &mut self,
        expr: Expr,
        what: &str,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let ty = expr.ty();
        match self.try_coerce(expr, SqlType::Bool, CastContext::Implicit, position)? {
            Some(expr) => Ok(expr),
            None => Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!("argument of {what} must be type boolean, not type {}", ty.name()),
            )
            .at_if(position)),
        }
    }

    /// Applies an explicit cast.
    pub(crate) fn explicit_cast(
        &mut self,
        expr: Expr,
        to: SqlType,
        literal: Option<u32>,
        cast: Option<u32>,
    ) -> SqlResult<Expr> {
        let from = expr.ty();
        let position = if from == SqlType::Unknown { literal } else { cast };
        match self.try_coerce(expr, to, CastContext::Explicit, position)? {
            Some(expr) => Ok(expr),
            None => Err(SqlError::new(
                SqlState::CANNOT_COERCE,
                format!("cannot cast type {} to {}", from.base().name(), to.base().name()),
            )
            .at_if(cast)),
        }
    }

    /// Applies the assignment cast for a column.
    pub(crate) fn assign(
        &mut self,
        expr: Expr,
        column: &str,
        to: SqlType,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let from = expr.ty();
        from.check_field_positions(to)?;
        match self.try_coerce(expr, to, CastContext::Assignment, position)? {
            Some(expr) => Ok(expr),
            None => Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!(
                    "column \"{column}\" is of type {} but expression is of type {}",
                    to.base().name(),
                    from.base().name()
                ),
            )
            .hint("You will need to rewrite or cast the expression.")
            .at_if(position)),
        }
    }

    /// Coerces an expression to the common type.
    pub(crate) fn common(
        &mut self,
        expr: Expr,
        to: SqlType,
        what: &str,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let from = expr.ty();
        match self.try_coerce(expr, to, CastContext::Implicit, position)? {
            Some(expr) => Ok(expr),
            None => Err(SqlError::new(
                SqlState::CANNOT_COERCE,
                format!("{what} could not convert type {} to {}", from.name(), to.name()),
            )
            .at_if(position)),
        }
    }

    /// Coerces all expressions to their common type.
    pub(crate) fn unify(
        &mut self,
        exprs: Vec<Expr>,
        positions: &[Option<u32>],
        what: &str,
    ) -> SqlResult<(Vec<Expr>, SqlType)> {
        let place = |index: usize| positions.get(index).copied().flatten();
        let own = |expr: &Expr| match expr.ty() {
            ty @ SqlType::Collated(_) => ty.collated(derivation_of(expr)),
            ty => Ok(ty),
        };
        let types = exprs.iter().enumerate().map(|(i, e)| Ok((own(e)?, place(i))));
        let types = types.collect::<SqlResult<Vec<_>>>()?;
        let ty = self.resolver.common_type(&types, what)?;
        let exprs = exprs
            .into_iter()
            .enumerate()
            .map(|(index, expr)| self.common(expr, ty, what, place(index)))
            .collect::<SqlResult<Vec<_>>>()?;
        Ok((exprs, ty))
    }

    /// An output whose type is still unknown becomes text.
    pub(crate) fn settle(&mut self, expr: Expr, position: Option<u32>) -> SqlResult<Expr> {
        if expr.ty() != SqlType::Unknown {
            return Ok(expr);
        }
        self.decide(expr, SqlType::Text, false, position)
    }
}

impl Resolver<'_> {
    /// Returns whether a cast exists in `context`, ignoring type modifiers.
    pub(crate) fn can_coerce(&self, from: SqlType, to: SqlType, context: CastContext) -> bool {
        self.has_built_in_cast(from, to, context)
            || self.inherits(from, to)
            || !self.ignores_user_casts.get() && user_cast::exists(self, from, to, context)
    }

    /// Like [`Self::can_coerce`], without user-defined casts.
    pub(super) fn has_built_in_cast(
        &self,
        from: SqlType,
        to: SqlType,
        context: CastContext,
    ) -> bool {
        let from = from.base();
        let to = to.base();
        if from == to || from == SqlType::Unknown {
            return true;
        }
        if let Some(cast) = self.functions.cast(from, to) {
            return cast.context <= context;
        }
        match (from, to) {
            (SqlType::Composite(_), SqlType::Record) | (SqlType::Record, SqlType::Composite(_)) => {
                return true;
            }
            (SqlType::Composite(_), SqlType::Composite(_)) => return false,
            _ => {}
        }
        if let (Some(from), SqlType::Array(to)) = (from.element(), to) {
            let to = to.scalar();
            return from != SqlType::Unknown && self.has_built_in_cast(from, to, context);
        }
        // I/O casts are assignment casts to strings, and explicit casts from strings.
        if is_string(to) {
            return context >= CastContext::Assignment;
        }
        is_string(from) && context == CastContext::Explicit
    }

    /// Resolves the common type and collation for UNION, CASE, VALUES, etc. As in PostgreSQL, the
    /// first known type wins unless it has a one-way implicit cast to a later type of its category.
    pub(crate) fn common_type(
        &self,
        types: &[(SqlType, Option<u32>)],
        what: &str,
    ) -> SqlResult<SqlType> {
        let derivation = together(types.iter().map(|(ty, place)| (ty.derivation(), *place)))?;
        if derivation.is_none() {
            let common = self.common_plain_type(types, what)?;
            for (ty, _) in types.iter().filter(|_| self.locale.is_set()) {
                if let of_name @ Some(_) = self.collation_from_name(*ty, common)? {
                    return common.collated(of_name);
                }
            }
            return Ok(common);
        }
        let plain: Vec<_> = types.iter().map(|(ty, place)| (ty.uncollated(), *place)).collect();
        let common = self.common_plain_type(&plain, what)?;
        if common.derivation() == derivation { Ok(common) } else { common.collated(derivation) }
    }

    fn common_plain_type(
        &self,
        types: &[(SqlType, Option<u32>)],
        what: &str,
    ) -> SqlResult<SqlType> {
        let mut known = types.iter().filter(|(ty, _)| *ty != SqlType::Unknown);
        let Some((first, _)) = known.next() else { return Ok(SqlType::Text) };
        known.clone().try_for_each(|(ty, _)| ty.check_field_positions(*first))?;
        if types.iter().all(|(ty, _)| ty == first) {
            return Ok(*first);
        }
        let mut candidate = first.base();
        for (ty, position) in known {
            let ty = ty.base();
            if ty == candidate {
                continue;
            }
            if ty.category() != candidate.category() {
                return Err(SqlError::new(
                    SqlState::DATATYPE_MISMATCH,
                    format!(
                        "{what} types {} and {} cannot be matched",
                        candidate.name(),
                        ty.name()
                    ),
                )
                .at_if(*position));
            }
            if !candidate.preferred()
                && self.can_coerce(candidate, ty, CastContext::Implicit)
                && !self.can_coerce(ty, candidate, CastContext::Implicit)
            {
                candidate = ty;
            }
        }
        Ok(candidate)
    }
}

/// Applies a type modifier to a literal. If the value does not fit, the error is deferred to
/// execution.
fn modified(value: Datum, read_as: SqlType, ty: SqlType, explicit: bool) -> Expr {
    match value.clone().apply_modifier(ty, explicit) {
        Ok(value) => Expr::Const(value, ty),
        Err(_) => Expr::Cast { input: Box::new(Expr::Const(value, read_as)), ty, explicit },
    }
}

/// Relabels a value with a less specific type.
pub(super) fn relabelled(expr: Expr, to: SqlType) -> Expr {
    match expr {
        Expr::Slot(slot, _) => Expr::Slot(slot, to),
        Expr::Outer { level, slot, .. } => Expr::Outer { level, slot, ty: to },
        Expr::Const(value, _) => Expr::Const(value, to),
        Expr::Case { branches, otherwise, .. } => Expr::Case { branches, otherwise, ty: to },
        Expr::WithOperand(parts) => Expr::WithOperand(Box::new((parts.0, relabelled(parts.1, to)))),
        Expr::Coalesce(parts, _) => Expr::Coalesce(parts, to),
        Expr::Subquery { kind: kind @ sql_plan::SubqueryKind::Scalar, plan, .. } => {
            Expr::Subquery { kind, plan, ty: to }
        }
        other => other,
    }
}

/// True iff output and input functions serve as casts from and to it.
fn is_string(ty: SqlType) -> bool {
    ty.category() == 'S'
}
