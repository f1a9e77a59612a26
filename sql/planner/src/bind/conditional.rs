//! COALESCE, NULLIF, GREATEST and LEAST.

use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::collate::{agreed, collated_min_max};
use super::fold::fold_constant;
use super::{Binder, LocatedExpr};

/// The conditional expressions that look like calls.
pub(super) const CONDITIONALS: [&str; 4] = ["coalesce", "greatest", "least", "nullif"];

impl Binder<'_> {
    /// Binds one of [`CONDITIONALS`].
    pub(super) fn conditional(
        &mut self,
        name: &str,
        args: Vec<LocatedExpr>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        match name {
            "nullif" => self.nullif(args, position),
            "coalesce" => {
                let (args, places): (Vec<_>, Vec<_>) = args.into_iter().unzip();
                let (args, ty) = self.unify(args, &places, "COALESCE")?;
                Ok(Expr::Coalesce(args, ty))
            }
            _ => self.extreme(name, args, position),
        }
    }

    fn nullif(&mut self, args: Vec<LocatedExpr>, position: Option<u32>) -> SqlResult<Expr> {
        let mut args = args.into_iter();
        let (Some(left), Some(right), None) = (args.next(), args.next(), args.next()) else {
            return Err(
                SqlError::new(SqlState::SYNTAX_ERROR, "NULLIF takes two arguments").at_if(position)
            );
        };
        let (value, place) = left;
        let mut value = self.settle_like(value, &right.0, place)?;
        let shared = super::operand::SharedOperand::take(&mut value);
        let own = value.ty();
        let has_modifier = own.underlying() == own && own.base() != own;
        let modified = has_modifier.then(|| self.budget.copy(&value)).transpose()?;
        let (operands, derivation) = agreed(vec![(value, place), right])?;
        let (equals, sides, ty) = self.resolve_operator("=", operands, position)?;
        let equals = self.resolver.functions.function_of(&equals)?;
        // The result is the coerced left operand: `NULLIF(1, 2.5)` is numeric.
        let value = match (sides.first(), modified) {
            // Keep the type modifier, which the comparison drops.
            (Some(side), Some(modified)) if side.ty() == own.base() => modified,
            (Some(Expr::Cast { input, ty, explicit: false }), _) if input.ty().base() == *ty => {
                self.budget.copy(input)?
            }
            (Some(value), _) => self.budget.copy(value)?,
            (None, _) => Expr::Const(Datum::Null, ty),
        };
        let same = match derivation {
            Some(_) => {
                self.operator("=", sides.into_iter().map(|side| (side, None)).collect(), position)?
            }
            None => fold_constant(
                &self.resolver,
                Expr::Call {
                    function: equals.into(),
                    args: self.normalize_operands(equals, sides)?,
                    ty,
                },
                position,
            )?,
        };
        let ty = value.ty();
        let null = Expr::Const(Datum::Null, ty);
        let branches = vec![(same, null)];
        let otherwise = Some(Box::new(value));
        Ok(shared.around(Expr::Case { branches, otherwise, ty }))
    }

    /// Gives an untyped expression the base type of `other`, whose constraints and modifier do not
    /// apply to it.
    fn settle_like(&mut self, expr: Expr, other: &Expr, place: Option<u32>) -> SqlResult<Expr> {
        match (expr.ty(), other.ty()) {
            (SqlType::Unknown, SqlType::Unknown) => self.settle(expr, place),
            (SqlType::Unknown, ty) => self.common(expr, ty.base(), "NULLIF", place),
            _ => Ok(expr),
        }
    }

    /// GREATEST and LEAST.
    fn extreme(
        &mut self,
        name: &str,
        args: Vec<LocatedExpr>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let (args, places): (Vec<_>, Vec<_>) = args.into_iter().unzip();
        let (mut args, ty) = self.unify(args, &places, &name.to_ascii_uppercase())?;
        if let Some(call) = collated_min_max(&self.resolver, name, &mut args, ty)? {
            return Ok(call);
        }
        let beats = if name == "greatest" { ">" } else { "<" };
        let operator = self.resolver.find_operator(beats, &[ty, ty], position)?;
        Ok(Expr::Extreme { args, beats: self.resolver.functions.function_of(&operator)?, ty })
    }
}
