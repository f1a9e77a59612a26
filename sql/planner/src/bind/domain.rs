//! Coercion to domains and to types that contain them.

use std::sync::Arc;

use sql_catalog::function::CastContext;
use sql_parse::VALUE;
use sql_plan::{DomainConstraints, Expr};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CompositeType, Datum, DomainType, Handle, SqlType};

use super::Binder;
use super::level::{Clause, Level};
use super::operand::SharedOperand;
use super::scope::{Item, Scope};

/// Returns the type of a value that is computed from a value of `ty`. No constraint has checked it,
/// so it has a domain's collation but is not of the domain.
pub(super) fn without_domain(ty: SqlType) -> SqlResult<SqlType> {
    match ty.uncollated() {
        SqlType::Domain(_) => ty.underlying().collated(ty.derivation()),
        _ => Ok(ty),
    }
}

/// Returns whether a check calls a function that only the executor can run.
fn waits(rule: &DomainConstraints) -> bool {
    match rule {
        DomainConstraints::Domain { checks, within, .. } => {
            checks.iter().any(|(_, check)| check.waits()) || within.as_deref().is_some_and(waits)
        }
        DomainConstraints::Elements(rule) | DomainConstraints::Bounds(rule) => waits(rule),
        DomainConstraints::Fields(rules) => rules.iter().flatten().any(waits),
    }
}

fn nested_waiting_check() -> SqlError {
    SqlError::unsupported(
        "within an array, a range or a row, a domain whose check calls a function that cannot be inlined",
    )
}

impl Binder<'_> {
    /// Wraps a value, already in the representation of `ty`, in that type's domain checks.
    pub(super) fn with_domain_checks(&mut self, value: Expr, ty: SqlType) -> SqlResult<Expr> {
        let is_made = |ty: SqlType| {
            matches!(
                ty.uncollated(),
                SqlType::Domain(_)
                    | SqlType::Composite(_)
                    | SqlType::Range(_)
                    | SqlType::Multirange(_)
            )
        };
        if !is_made(ty) && !ty.element().is_some_and(is_made) {
            return Ok(value);
        }
        let rule = self.constraints_of_type(ty)?;
        match (rule, ty) {
            (None, SqlType::Domain(_)) => {
                Ok(Expr::Checked { input: Box::new(value), rule: None, ty })
            }
            (None, _) => Ok(value),
            (Some(rule), _) if !self.mode.keeps_calls && waits(&rule) => {
                self.with_waiting_checks(value, rule, ty)
            }
            (Some(rule), _) => {
                Ok(Expr::Checked { input: Box::new(value), rule: Some(Arc::new(rule)), ty })
            }
        }
    }

    /// Applies a domain whose checks call functions. The executor can make such a call only for an
    /// expression of the plan, so each check becomes a branch that raises the check's error.
    fn with_waiting_checks(
        &mut self,
        mut value: Expr,
        rule: DomainConstraints,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        let DomainConstraints::Domain { identity, not_null, checks, within } = rule else {
            return Err(nested_waiting_check());
        };
        if within.as_deref().is_some_and(waits) {
            return Err(nested_waiting_check());
        }
        let shared = SharedOperand::take(&mut value);
        let checked = |input: Expr, checks: Vec<(String, Expr)>| {
            let identity = identity.clone();
            let within = within.clone();
            let rule = DomainConstraints::Domain { identity, not_null, checks, within };
            Expr::Checked { input: Box::new(input), rule: Some(Arc::new(rule)), ty }
        };
        let mut branches = Vec::new();
        for (name, condition) in checks {
            let fails = self.violation(condition, &value)?;
            let failing = vec![(name, Expr::Const(Datum::Bool(false), SqlType::Bool))];
            branches.push((fails, checked(self.budget.copy(&value)?, failing)));
        }
        let otherwise = Some(Box::new(checked(value, Vec::new())));
        Ok(shared.around(Expr::Case { branches, otherwise, ty }))
    }

    /// Returns the condition under which `value` fails a check.
    fn violation(&mut self, mut check: Expr, value: &Expr) -> SqlResult<Expr> {
        if check.any(&mut |part| matches!(part, Expr::WithOperand(_))) {
            return Err(nested_waiting_check());
        }
        let mut copied = Ok(());
        check.change(0, &mut |part, _| {
            let is_value = matches!(part, Expr::Slot(..));
            if is_value && copied.is_ok() {
                copied = self.budget.copy(value).map(|copy| *part = copy);
            }
            !is_value
        });
        copied.map(|()| Expr::Not(Box::new(check)))
    }

    /// Like [`Self::with_domain_checks`], but yields `fallback` for a value that the domain refuses.
    pub(super) fn checked_or(
        &mut self,
        mut value: Expr,
        fallback: Expr,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        let Some(DomainConstraints::Domain { not_null, checks, .. }) =
            self.constraints_of_type(ty)?
        else {
            return self.with_domain_checks(value, ty);
        };
        let shared = SharedOperand::take(&mut value);
        let is_null = Expr::Not(Box::new(Expr::IsNull(Box::new(Expr::Slot(0, value.ty())))));
        let checks =
            not_null.then_some(is_null).into_iter().chain(checks.into_iter().map(|it| it.1));
        let refused =
            checks.map(|check| self.violation(check, &value)).collect::<SqlResult<_>>()?;
        let branches = vec![(Expr::Or(refused), fallback)];
        let base = value.ty();
        let chosen =
            shared.around(Expr::Case { branches, otherwise: Some(Box::new(value)), ty: base });
        self.with_domain_checks(chosen, ty)
    }

    /// Binds a type's domain constraints, if it has any.
    fn constraints_of_type(&mut self, ty: SqlType) -> SqlResult<Option<DomainConstraints>> {
        self.deeper(|binder| match ty.uncollated() {
            SqlType::Domain(domain) => binder.constraints_of_domain(domain),
            SqlType::Array(_) => {
                let Some(element) = ty.element() else { return Ok(None) };
                Ok(binder
                    .constraints_of_type(element)?
                    .map(|rule| DomainConstraints::Elements(Box::new(rule))))
            }
            SqlType::Range(range) => Ok(binder
                .constraints_of_type(range.get().subtype)?
                .map(|rule| DomainConstraints::Bounds(Box::new(rule)))),
            SqlType::Multirange(range) => Ok(binder
                .constraints_of_type(SqlType::Range(range))?
                .map(|rule| DomainConstraints::Elements(Box::new(rule)))),
            SqlType::Composite(ty) => {
                let ty = ty.get();
                let rules = ty.fields.iter().map(|field| binder.constraints_of_type(field.ty));
                let rules = rules.collect::<SqlResult<Vec<_>>>()?;
                Ok(rules.iter().any(Option::is_some).then_some(DomainConstraints::Fields(rules)))
            }
            _ => Ok(None),
        })
    }

    fn constraints_of_domain(
        &mut self,
        domain: Handle<DomainType>,
    ) -> SqlResult<Option<DomainConstraints>> {
        let mut not_null = false;
        let mut checks = Vec::new();
        let mut levels = Vec::new();
        let mut over = SqlType::Domain(domain);
        while let SqlType::Domain(next) = over {
            let next = next.get();
            over = next.over.uncollated();
            levels.push(next);
        }
        // Check base domains first.
        for level in levels.into_iter().rev() {
            not_null |= level.not_null;
            let mut conditions: Vec<_> = level.checks.iter().collect();
            conditions.sort_by(|a, b| a.name.cmp(&b.name));
            // As in PostgreSQL, VALUE has the collation of the type below, and not the domain's own.
            let value = over.collated(level.over.uncollated().derivation())?;
            for check in conditions {
                let expression = sql_parse::parse_expression(&check.expr)?;
                checks.push((check.name.to_string(), self.bind_domain_check(&expression, value)?));
            }
        }
        let within = self.constraints_of_type(over)?.map(Box::new);
        if !not_null && checks.is_empty() && within.is_none() {
            return Ok(None);
        }
        let identity = domain.get().identity.clone();
        Ok(Some(DomainConstraints::Domain { identity, not_null, checks, within }))
    }

    /// Binds a domain check, with the value as the only slot.
    fn bind_domain_check(
        &mut self,
        expression: &sql_parse::Expression,
        ty: SqlType,
    ) -> SqlResult<Expr> {
        let mut scope = Scope::default();
        scope.add(Item::derived(String::new()), [(VALUE.to_owned(), ty, None, false)]);
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        let mut level = Level::new(scope, Clause::Check);
        level.closed = false;
        // The enclosing query's names are not in scope.
        let around = std::mem::take(&mut self.levels);
        let result = self.within(level, |binder| {
            let expr = binder.expr(&expression.ast)?;
            binder.boolean(expr, "CHECK", None)
        });
        self.levels = around;
        self.origin.source_map = source_map;
        let (expr, _) = result?;
        if expr.has_subquery() {
            let text = "cannot use subquery in check constraint";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        Ok(expr)
    }

    /// Casts a row constructor to a composite type, field by field. Other records are rejected.
    pub(super) fn cast_row(
        &mut self,
        row: Expr,
        ty: Handle<CompositeType>,
        context: CastContext,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let refused = |detail: String| {
            let text = format!("cannot cast type record to {}", SqlType::Composite(ty).name());
            let error = SqlError::new(SqlState::CANNOT_COERCE, text);
            match detail.is_empty() {
                true => error.at_if(position),
                false => error.detail(detail).at_if(position),
            }
        };
        let Expr::Row(mut parts, names) = row else { return Err(refused(String::new())) };
        self.origin.record_constructor(ty.oid(), parts.len(), names.as_ref());
        if let Some(names) = &names {
            self.check_kept_columns(SqlType::Composite(ty), names)?;
        }
        let definition = ty.get();
        // A stored constructor lacks the fields that were added to the type later.
        if self.is_in_stored_definition() {
            let added = definition.fields.iter().skip(parts.len());
            parts.extend(added.map(|field| Expr::Const(Datum::Null, field.ty)));
        }
        if parts.len() != definition.fields.len() {
            let many = if parts.len() < definition.fields.len() { "few" } else { "many" };
            return Err(refused(format!("Input has too {many} columns.")));
        }
        let mut fields = Vec::with_capacity(parts.len());
        for ((part, field), number) in parts.into_iter().zip(definition.fields.iter()).zip(1..) {
            let from = part.ty();
            from.check_field_positions(field.ty)?;
            let part = self.try_coerce(part, field.ty, context, position)?;
            fields.push(part.ok_or_else(|| {
                refused(format!(
                    "Cannot cast type {} to {} in column {number}.",
                    from.name(),
                    field.ty.name()
                ))
            })?);
        }
        let input = Box::new(Expr::Row(fields, None));
        let ty = SqlType::Composite(ty);
        Ok(Expr::Cast { input, ty, explicit: false })
    }

    /// Returns a type's default: that of the nearest domain with one, or NULL.
    pub(super) fn default_of_type(&mut self, ty: SqlType) -> SqlResult<Expr> {
        let ty = ty.uncollated();
        let mut level = ty;
        while let SqlType::Domain(domain) = level {
            let domain = domain.get();
            if let Some(text) = &domain.default {
                let expression = sql_parse::parse_expression(text)?;
                return self.stored_expression(&expression, None, ty);
            }
            level = domain.over.uncollated();
        }
        match ty {
            SqlType::Domain(_) => {
                let null = Expr::Const(Datum::Null, ty.underlying());
                self.with_domain_checks(null, ty)
            }
            _ => Ok(Expr::Const(Datum::Null, ty)),
        }
    }
}
