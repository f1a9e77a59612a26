//! Subscripts of the `name` type, which are zero-based as in PostgreSQL.

use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use sqlparser::ast::Subscript;

use super::Binder;

impl Binder<'_> {
    /// Selects one character of a `name`, or NULL past its end.
    pub(crate) fn letter(
        &mut self,
        name: Expr,
        written: &[&Subscript],
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let [Subscript::Index { index }] = written else {
            return Err(SqlError::unsupported("slicing a value of type name").at_if(position));
        };
        let at = |expr| (expr, position);
        let one = || (Expr::Const(Datum::Int4(1), SqlType::Int4), position);
        let place = self.array_place(index)?;
        let from = self.operator("+", vec![at(place), one()], position)?;
        let text = self.explicit_cast(name, SqlType::Text, position, position)?;
        let letter = self.invoke("substr", vec![at(text), at(from), one()], position)?;
        let nothing = Expr::Const(Datum::text(""), SqlType::Text);
        let is_none = self.operator("=", vec![at(letter.clone()), at(nothing)], position)?;
        let letter = self.explicit_cast(letter, SqlType::InternalChar, position, position)?;
        let null = Expr::Const(Datum::Null, SqlType::InternalChar);
        Ok(Expr::Case {
            branches: vec![(is_none, null)],
            otherwise: Some(Box::new(letter)),
            ty: SqlType::InternalChar,
        })
    }
}
