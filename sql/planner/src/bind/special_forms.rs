//! Expressions with special syntax, such as IS tests, LIKE and EXTRACT.

use sql_catalog::function::ParamType;
use sql_parse::syntax::{self, Form, FormKind, Operator, Pattern, Test};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::resolve::catalog_operator;
use super::{Binder, LocatedExpr};

impl Binder<'_> {
    /// Binds IS or IS NOT, with the keywords after it.
    pub(super) fn bind_test(
        &mut self,
        operand: &syntax::Expr,
        test: Test,
        negated: bool,
    ) -> SqlResult<Expr> {
        let (value, place) = self.located(operand)?;
        let (test, negated) = match test {
            Test::Null => return self.bind_null_test(value, negated),
            Test::Unknown => {
                let value = self.boolean(value, "IS UNKNOWN", place)?;
                return self.bind_null_test(value, negated);
            }
            Test::Truth(truth) => {
                let what = match (truth, negated) {
                    (true, false) => "IS TRUE",
                    (true, true) => "IS NOT TRUE",
                    (false, false) => "IS FALSE",
                    (false, true) => "IS NOT FALSE",
                };
                // NULL counts as the opposite of the tested value.
                let default = Expr::Const(Datum::Bool(!truth), SqlType::Bool);
                let sides = vec![self.boolean(value, what, place)?, default];
                (Expr::Coalesce(sides, SqlType::Bool), truth == negated)
            }
            Test::Normalized(form) => {
                let form = (Expr::Const(Datum::text(form.unwrap_or("nfc")), SqlType::Text), None);
                (self.invoke("is_normalized", vec![(value, place), form], place)?, negated)
            }
            Test::Json { kind, unique_keys } => {
                (self.bind_json_test((value, place), kind, unique_keys == Some(true))?, negated)
            }
        };
        Ok(if negated { Expr::Not(Box::new(test)) } else { test })
    }

    /// Binds BETWEEN, given its value and its bounds.
    pub(super) fn written_between(
        &mut self,
        [value, low, high]: [&syntax::Expr; 3],
        negated: bool,
        is_symmetric: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let value = self.located(value)?;
        let from = self.located(low)?;
        // The first comparison gives a parameter its type before the upper bound uses it.
        if matches!(from.0, Expr::Param(_, SqlType::Unknown)) {
            let value = self.budget.copy_located(&value)?;
            let from = from.clone();
            self.compare_or_call(if negated { "<" } else { ">=" }, value, from, position)?;
        }
        let to = self.located(high)?;
        if !is_symmetric {
            return self.bind_between(value, from, to, negated, position);
        }
        let again = self.budget.copy_located(&value)?;
        let low = self.budget.copy_located(&from)?;
        let high = self.budget.copy_located(&to)?;
        let one = self.bind_between(again, low, high, negated, position)?;
        let other = self.bind_between(value, to, from, negated, position)?;
        let both = vec![one, other];
        Ok(if negated { Expr::And(both) } else { Expr::Or(both) })
    }

    /// Binds a function with keywords among its arguments.
    pub(super) fn bind_form(&mut self, form: &Form, position: Option<u32>) -> SqlResult<Expr> {
        let mut args = Vec::with_capacity(form.args.len() + 1);
        if let FormKind::Extract(field) = &form.kind {
            args.push((Expr::Const(Datum::text(field.as_str()), SqlType::Text), None));
        }
        for arg in &form.args {
            args.push(self.located(arg)?);
        }
        self.invoke(form.kind.function(), args, position)
    }

    /// Binds LIKE, ILIKE or SIMILAR TO.
    pub(super) fn bind_pattern(&mut self, written: &Pattern) -> SqlResult<Expr> {
        let position = written.position;
        let value = self.located(&written.value)?;
        let mut pattern = self.located(&written.pattern)?;
        if let Some(function) = written.translation() {
            let mut args = vec![pattern];
            args.extend(written.escape.as_ref().map(|escape| self.located(escape)).transpose()?);
            pattern = (self.invoke(function, args, position)?, position);
        }
        self.operator(written.operator(), vec![value, pattern], position)
    }

    /// `x op ANY (…)`, `x op ALL (…)`: over a subquery or an array.
    pub(super) fn bind_quantified(
        &mut self,
        left: &syntax::Expr,
        operator: &Operator,
        right: &syntax::Expr,
        all: bool,
    ) -> SqlResult<Expr> {
        let name = catalog_operator(&operator.name);
        let position = operator.position;
        let right = right.bare();
        let input = self.located(left)?;
        if let syntax::Expr::Subquery(query) = right {
            return self.quantified_subquery(name, input, query, all, position);
        }
        let array = self.located(right)?;
        let wanted = input.0.ty().base().array();
        let types = [input.0.ty(), array.0.ty().element().unwrap_or(SqlType::Unknown)];
        if self.find_user_operator(&operator.name, &types, None, position)?.is_some() {
            return Err(SqlError::unsupported("a user-defined operator with ANY or ALL")
                .hint("Use EXISTS with unnest.")
                .at_if(position));
        }
        let wanted = wanted.unwrap_or(sql_values::types::TypeId::Text.array());
        let (array, place) = self.as_collated_array(right, array, wanted, false)?;
        let array = match (array.ty(), &array) {
            (SqlType::Unknown, _) => {
                let ty = self.untyped_array_type(name, input.0.ty(), &array);
                self.common(array, ty, "ANY", place)?
            }
            _ => array,
        };
        self.quantified_array(name, input, (array, place), all, position)
    }

    /// Returns the type of an untyped `array` in `left op ANY (array)`. Its elements have the type
    /// that a single untyped operand would have.
    pub(super) fn untyped_array_type(&self, name: &str, left: SqlType, array: &Expr) -> SqlType {
        let own = if left == SqlType::Unknown { SqlType::Text } else { left.base() };
        let right_of =
            |right| Some(self.resolver.find_operator(name, &[own, right], None).ok()?.right);
        // The elements may name objects, although their operators take OIDs. Drivers encode a
        // parameter by the type of the column.
        let prefers_own = own.holds_names()
            || own.ignores_case()
            || matches!((own, array), (SqlType::Varchar(_), Expr::Param(..)));
        let element = match right_of(SqlType::Unknown) {
            _ if prefers_own && right_of(own).is_some() => own,
            Some(ParamType::Exact(ty)) if ty != SqlType::Record => ty,
            _ => own,
        };
        element.array().unwrap_or(sql_values::types::TypeId::Text.array())
    }

    /// `x op ANY (array)`, `x op ALL (array)`, for an array of known type.
    pub(super) fn quantified_array(
        &mut self,
        name: &str,
        input: LocatedExpr,
        (array, place): LocatedExpr,
        all: bool,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let operands = vec![input, (array, place)];
        let name = super::extension::plain_operator(name, &operands).to_owned();
        let (operands, _) = self.collated_operands(&name, operands, true)?;
        let rules = super::collate::operator_rules(&self.resolver, &name, &operands);
        let Ok([input, (array, _)]) = <[LocatedExpr; 2]>::try_from(operands) else {
            return Err(SqlError::internal("an operator without its operands"));
        };
        let Some(element) = array.ty().element() else {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires array on right side",
            )
            .at_if(position));
        };
        let operator = self.written_operator(&name, &[input.0.ty(), element], position)?;
        if operator.result != ParamType::Exact(SqlType::Bool) {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                "op ANY/ALL (array) requires operator to yield boolean",
            )
            .at_if(position));
        }
        let param = |param: Option<ParamType>, own: SqlType| match param {
            Some(ParamType::Exact(ty)) => ty,
            _ => own,
        };
        let left_ty = param(
            operator.left,
            if input.0.ty() == SqlType::Unknown { element } else { input.0.ty() },
        );
        let right_ty = param(Some(operator.right), element);
        let input = self.common(input.0, left_ty, "ANY", input.1)?;
        let array = if right_ty.base() == element.base() || right_ty == SqlType::Record {
            array
        } else {
            let ty = right_ty.array().unwrap_or(array.ty());
            self.common(array, ty, "ANY", place)?
        };
        let function = self.resolver.functions.function_of(&operator)?;
        let function = super::collate::matching_function(&self.resolver, function, rules, None)?;
        let Ok([input, array]) =
            <[Expr; 2]>::try_from(self.normalize_operands(function, vec![input, array])?)
        else {
            return Err(SqlError::internal("an operator without its operands"));
        };
        Ok(Expr::Quantified { input: Box::new(input), array: Box::new(array), function, all })
    }
}
