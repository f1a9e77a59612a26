//! Operands that an expression reads several times but must compute once, such as that of
//! `CASE floor(random() * 3) WHEN 0 … WHEN 1 …`.

use sql_plan::Expr;
use sql_values::types::SqlType;

/// A volatile operand that was taken out of the expression being bound.
///
/// Other operands are copied instead, so that the optimizer sees plain conditions.
#[derive(Default)]
#[must_use]
pub(super) struct SharedOperand(Option<Expr>);

impl SharedOperand {
    /// Replaces a volatile operand with a reference to its value, which may be copied.
    pub(super) fn take(operand: &mut Expr) -> SharedOperand {
        let ty = operand.ty();
        // Only the expression of an anonymous row describes its fields.
        let is_shared = !matches!(ty, SqlType::Record | SqlType::Unknown) && operand.is_volatile();
        SharedOperand(is_shared.then(|| std::mem::replace(operand, Expr::Operand(ty))))
    }

    /// Like [`SharedOperand::take`], for both sides of a comparison.
    pub(super) fn take_both(left: &mut Expr, right: &mut Expr) -> SharedOperand {
        match (SharedOperand::take(left).0, SharedOperand::take(right).0) {
            (Some(one), Some(other)) => {
                // An expression has one operand, so the two become the fields of a row.
                for (at, side) in [left, right].into_iter().enumerate() {
                    *side = Expr::Field(Box::new(Expr::Operand(SqlType::Record)), at, side.ty());
                }
                SharedOperand(Some(Expr::Row(vec![one, other], None)))
            }
            (one, other) => SharedOperand(one.or(other)),
        }
    }

    /// Computes the operand before the expression that reads it.
    pub(super) fn around(self, body: Expr) -> Expr {
        match self.0 {
            Some(operand) => Expr::WithOperand(Box::new((operand, body))),
            None => body,
        }
    }
}
