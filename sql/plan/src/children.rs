//! The single definition of each expression's children. All traversals ([`super::visit`],
//! [`super::walk`], EXPLAIN, the optimizer) use it and the visitors in [`super::node`].

use super::{Expr, SubqueryKind};

/// Generates the shared or mutable child visitor.
macro_rules! children {
    ($parts:ident $(, $mut:tt)?) => {
        impl Expr {
            /// Visits the direct children. These include a subquery's left operand but not its
            /// plan.
            pub fn $parts<'e>(&'e $($mut)? self, visit: &mut dyn FnMut(&'e $($mut)? Expr)) {
                match self {
                    Expr::Const(..) | Expr::Slot(..) | Expr::Outer { .. } | Expr::Param(..) | Expr::Operand(_) => {}
                    Expr::Call { args: parts, .. }
                    | Expr::Extreme { args: parts, .. }
                    | Expr::And(parts)
                    | Expr::Or(parts)
                    | Expr::Coalesce(parts, _)
                    | Expr::Array(parts, _)
                    | Expr::Row(parts, _) => parts.into_iter().for_each(visit),
                    Expr::Cast { input, .. }
                    | Expr::Not(input)
                    | Expr::IsNull(input)
                    | Expr::Field(input, ..)
                    | Expr::Elements(input)
                    | Expr::Guarded(input, _)
                    | Expr::Checked { input, .. } => visit(input),
                    Expr::IsDistinct { sides, .. } | Expr::WithOperand(sides) => {
                        let (left, right) = &$($mut)? **sides;
                        visit(left);
                        visit(right);
                    }
                    Expr::Case { branches, otherwise, .. } => {
                        for (condition, result) in branches {
                            visit(condition);
                            visit(result);
                        }
                        otherwise.into_iter().for_each(|otherwise| visit(otherwise));
                    }
                    Expr::Quantified { input, array, .. } => {
                        visit(input);
                        visit(array);
                    }
                    Expr::InList { input, list, .. } => {
                        visit(input);
                        list.into_iter().for_each(visit);
                    }
                    Expr::Subscript(array, places, _) | Expr::Slice(array, places) => {
                        visit(array);
                        places.into_iter().for_each(visit);
                    }
                    Expr::Changed { array, places, value, .. } => {
                        visit(array);
                        places.into_iter().for_each(&mut *visit);
                        visit(value);
                    }
                    Expr::Subquery { kind, .. } => match kind {
                        SubqueryKind::In { input, .. } => visit(input),
                        SubqueryKind::Hashed { keys, .. } => keys.into_iter().for_each(visit),
                        SubqueryKind::Scalar | SubqueryKind::Shared(_) | SubqueryKind::Exists | SubqueryKind::Array | SubqueryKind::Any => {}
                    },
                }
            }
        }
    };
}

children!(parts);
children!(each_part_mut, mut);

impl Expr {
    /// Returns the direct children mutably, including a subquery's left operand but not its plan.
    pub fn parts_mut(&mut self) -> Vec<&mut Expr> {
        let mut parts = Vec::new();
        self.each_part_mut(&mut |part| parts.push(part));
        parts
    }
}
