//! The names and subscripts of the geometric types.
//!
//! Users of earlier releases could define types and functions with these names, so theirs come first.

use sql_catalog::descriptor::extension::Provider;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};

use super::udf::Callee;
use super::{Binder, LocatedExpr};

/// Returns the user's type that a call names.
pub(super) fn user_type(binder: &mut Binder<'_>, callee: &Callee) -> SqlResult<Option<SqlType>> {
    if callee.is_built_in {
        return Ok(None);
    }
    let found = binder.catalog.type_descriptor(callee.schema.as_deref(), &callee.name)?;
    let found = found.inspect(|found| binder.depend(found));
    Ok(found.and_then(|found| found.user_type()).map(UserType::ty))
}

/// Returns the target type if a call with a geometric name and one argument is a cast.
pub(super) fn type_called(
    binder: &mut Binder<'_>,
    callee: &Callee,
    from: SqlType,
) -> SqlResult<Option<SqlType>> {
    let schema = callee.schema.as_deref();
    if !callee.is_built_in && binder.catalog.has_routines(schema, &callee.name) {
        return Ok(None);
    }
    if let Some(own) = user_type(binder, callee)? {
        // A range type's name means its constructors.
        return Ok(own.as_range().is_none().then_some(own));
    }
    let is_core = schema.is_none_or(|schema| Provider::parse(schema) == Some(Provider::Core));
    let is_cast = |to: &SqlType| from == SqlType::Unknown || from.is_text() || from.base() == *to;
    Ok(SqlType::from_name(&callee.name).filter(|to| is_core && is_cast(to)))
}

/// Returns the element type of a `point` or `box`.
pub(super) fn element_of(ty: SqlType) -> Option<SqlType> {
    match ty.underlying() {
        SqlType::Point => Some(SqlType::Float8),
        SqlType::Box => Some(SqlType::Point),
        _ => None,
    }
}

/// Reads an element of a `point` or `box`, or replaces it with `new`. `places` has the subscripts,
/// two for each slice.
pub(super) fn element(
    binder: &mut Binder<'_>,
    value: LocatedExpr,
    mut places: Vec<Expr>,
    new: Option<LocatedExpr>,
) -> SqlResult<Expr> {
    let (Some(index), true) = (places.pop(), places.is_empty()) else {
        let text = "slices of fixed-length arrays not implemented";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    };
    let (ty, position) = (value.0.ty().underlying().name(), value.1);
    let name = format!("{ty}_{}element", if new.is_some() { "set_" } else { "" });
    let args = [value, (index, position)].into_iter().chain(new);
    binder.invoke(&name, args.collect(), position)
}
