//! Functions that examine a type or its input without raising an error.

use sql_catalog::descriptor::TableId;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType, UserType};

use super::signature::*;
use super::system::reg_name;
use super::{EvalContext, Function, SetRows};

/// Returns whether a type has domain constraints, which only the executor can evaluate.
fn has_constraints(ty: SqlType) -> bool {
    grow_stack(|| match ty.element().unwrap_or(ty).uncollated() {
        _ if let SqlType::Domain(domain) = ty.uncollated() => {
            let domain = domain.get();
            domain.not_null || !domain.checks.is_empty() || has_constraints(domain.over)
        }
        element @ SqlType::Domain(_) => has_constraints(element),
        SqlType::Composite(row) => row.get().fields.iter().any(|field| has_constraints(field.ty)),
        SqlType::Range(range) | SqlType::Multirange(range) => has_constraints(range.get().subtype),
        _ => false,
    })
}

/// Returns the error that the input of a text raises, if the text is at fault.
fn input_error(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Option<SqlError>> {
    let ty = ctx.catalog.type_named(text(args, 1)?)?;
    let value = super::cast::input(ctx, ty, text(args, 0)?);
    match value.and_then(|value| value.apply_modifier(ty.underlying(), false)) {
        Ok(_) if has_constraints(ty) => {
            Err(SqlError::unsupported("an input check for a domain with constraints"))
        }
        Ok(_) => Ok(None),
        Err(error)
            if ["22", "3F", "42"].iter().any(|class| error.state.as_str().starts_with(class))
                && error.state != SqlState::INSUFFICIENT_PRIVILEGE =>
        {
            // The message may quote the input.
            ctx.reserve(error.message.len() + error.detail.as_ref().map_or(0, String::len))?;
            Ok(Some(error))
        }
        Err(error) => Err(error),
    }
}

fn is_valid(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(input_error(ctx, args)?.is_none()))
}

fn error_info(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let fields = input_error(ctx, args)?.map_or_else(Default::default, |error| {
        [Some(error.message), error.detail, error.hint, Some(error.state.as_str().to_owned())]
    });
    let row = fields.map(|field| field.map_or(Datum::Null, Datum::text));
    Ok(Box::new(std::iter::once(Ok(row.to_vec()))))
}

fn type_modifier(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match ctx.catalog.type_named(text(args, 0)?) {
        Ok(SqlType::Domain(_)) => Ok(Datum::Int4(-1)),
        Ok(ty) => Ok(Datum::Int4(ty.typmod())),
        Err(error) if error.state == SqlState::UNDEFINED_OBJECT => Ok(Datum::Null),
        Err(error) => Err(error),
    }
}

fn base_type(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let own = oid(args, 0)?;
    if SqlType::from_oid(own).is_some() {
        return Ok(Datum::Oid(own));
    }
    Ok(match ctx.catalog.descriptor_by_id(TableId(own))?.and_then(|found| found.user_type()) {
        Some(domain @ UserType::Domain(_)) => Datum::Oid(domain.ty().underlying().oid()),
        _ => reg_name(ctx, SqlType::RegType, own)?.map_or(Datum::Null, |_| Datum::Oid(own)),
    })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6210, "pg_input_is_valid", &[TEXT, TEXT], BOOL, is_valid).stable(),
    set(6211, "pg_input_error_info", &[TEXT, TEXT], RECORD, error_info, &["message", "detail", "hint", "sql_error_code"]).stable(),
    scalar(6315, "pg_basetype", &[REGTYPE], REGTYPE, base_type).stable(),
    scalar(6317, "to_regtypemod", &[TEXT], INT4, type_modifier).stable(),
];
