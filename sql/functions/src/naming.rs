//! Parses and resolves object names for the `reg` types and the catalog functions.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::{resolve, system};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType, UserType};

use super::{EvalContext, ParamType};

/// Finds a user-defined function by oid. Returns its descriptor and the oid.
pub(super) fn written_function(
    ctx: &EvalContext<'_>,
    oid: u32,
) -> SqlResult<Option<(Descriptor, u32)>> {
    if ctx.functions.function(oid).is_some() {
        return Ok(None);
    }
    for (schema, _) in ctx.catalog.schemas() {
        if system::is_virtual_schema(&schema) {
            continue;
        }
        let found = ctx.catalog.descriptors(&schema)?.into_iter();
        if let Some(group) = found.filter(|table| table.routine(oid).is_some()).last() {
            return Ok(Some((group, oid)));
        }
    }
    Ok(None)
}

/// Returns a user-defined function's name, qualified unless the search path finds it first.
pub(super) fn routine_called(
    ctx: &EvalContext<'_>,
    group: &Descriptor,
    oid: u32,
) -> SqlResult<String> {
    let name = quoted_identifier(group.routine_name());
    let visible = resolve::functions(ctx.catalog, ctx.functions, None, group.routine_name())?;
    Ok(match visible.iter().any(|overload| overload.oid == oid) {
        true => name,
        false => format!("{}.{name}", quoted_identifier(&group.schema)),
    })
}

/// Returns a type's name, qualified if it is not on the search path, as during a dump.
pub(super) fn type_called(ctx: &EvalContext<'_>, ty: ParamType) -> String {
    let ParamType::Exact(exact) = ty else { return ty.name() };
    let element = match exact {
        SqlType::Array(element) => element.scalar(),
        ty => ty,
    };
    let has_schema = UserType::of(element).is_some() || element.extension().is_some();
    let known = has_schema.then(|| ctx.output(SqlType::RegType, &Datum::Oid(exact.oid())));
    known.and_then(Result::ok).unwrap_or_else(|| ty.name())
}

/// The oid of a schema, if there is one of this name.
pub(super) fn schema_oid(ctx: &EvalContext<'_>, schema: &str) -> Option<u32> {
    let known = ctx.catalog.schemas().into_iter().find(|(known, _)| known == schema);
    known.map(|(_, oid)| oid)
}

/// Splits `schema.name` and folds unquoted parts to lower case.
pub(super) fn split_name(ctx: &EvalContext<'_>, text: &str) -> SqlResult<(Option<String>, String)> {
    split_name_in(ctx.catalog.database(), text)
}

/// Like [`split_name`], given the name of the current database.
pub(super) fn split_name_in(database: &str, text: &str) -> SqlResult<(Option<String>, String)> {
    let invalid = || SqlError::new(SqlState::INVALID_NAME, "invalid name syntax");
    let mut parts = vec![String::new()];
    let mut quoted = false;
    let mut chars = text.trim().chars().peekable();
    while let Some(c) = chars.next() {
        let Some(part) = parts.last_mut() else { return Err(invalid()) };
        match c {
            '"' if quoted && chars.next_if_eq(&'"').is_some() => part.push('"'),
            '"' => quoted = !quoted,
            '.' if !quoted => parts.push(String::new()),
            c if !quoted && c.is_whitespace() => {
                // Reject unquoted whitespace inside the name.
                if chars.by_ref().any(|c| !c.is_whitespace()) {
                    return Err(invalid());
                }
            }
            c if quoted => part.push(c),
            c => part.extend(c.to_lowercase()),
        }
    }
    if quoted || parts.iter().any(String::is_empty) {
        return Err(invalid());
    }
    let name = parts.pop().ok_or_else(invalid)?;
    let schema = parts.pop();
    match (parts.pop(), parts.is_empty()) {
        (None, _) => Ok((schema, name)),
        (Some(other), true) if other == database => Ok((schema, name)),
        (Some(_), true) => Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            format!("cross-database references are not implemented: \"{}\"", text.trim()),
        )),
        (Some(_), false) => Err(SqlError::new(
            SqlState::SYNTAX_ERROR,
            format!("improper relation name (too many dotted names): {}", text.trim()),
        )),
    }
}

/// Resolves a type name to its oid, including table row types and arrays.
pub(super) fn type_oid(ctx: &EvalContext<'_>, name: &str) -> SqlResult<Option<u32>> {
    let bare = name.strip_prefix("pg_catalog.").unwrap_or(name).trim_matches('"');
    if let Some(ty) = ParamType::named(bare) {
        return Ok(Some(ty.oid()));
    }
    match ctx.catalog.type_named(name) {
        Ok(ty) => Ok(Some(ty.oid())),
        Err(error) if error.state == SqlState::UNDEFINED_OBJECT => Ok(None),
        Err(error) => Err(SqlError { position: None, ..error }),
    }
}
