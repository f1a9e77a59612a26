//! Input and output for `regprocedure`, `regoper`, `regoperator`, `regrole` and `regcollation`.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::roles::{name_of_role, role_of_name};
use sql_catalog::function::Operator;
use sql_catalog::resolve;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{CollationDef, Datum, SqlType};

use super::naming::{
    routine_called, schema_oid, split_name, type_called, type_oid, written_function,
};
use super::signature::*;
use super::{EvalContext, Function, ParamType, io};

/// Splits SQL text at the commas outside quotes and brackets, and trims the parts.
pub(super) fn list_items(text: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    let mut quote = None;
    for (at, c) in text.char_indices() {
        match c {
            _ if quote.is_some() => quote = quote.filter(|open| *open != c),
            '"' | '\'' => quote = Some(c),
            '(' | '[' => depth += 1,
            ')' | ']' => depth = depth.saturating_sub(1),
            ',' if depth == 0 => {
                items.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    items.push(text[start..].trim());
    items
}

/// Splits `name(type, ...)` into the name and the type oids.
fn with_types<'t>(ctx: &EvalContext<'_>, text: &'t str) -> SqlResult<(&'t str, Vec<Option<u32>>)> {
    let invalid = |what: &str| {
        let text = format!("expected a {what} parenthesis");
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text)
    };
    let mut is_quoted = false;
    let opens = |c: char| {
        is_quoted ^= c == '"';
        c == '(' && !is_quoted
    };
    let (name, rest) = text.split_once(opens).ok_or_else(|| invalid("left"))?;
    let types = rest.trim_end().strip_suffix(')').ok_or_else(|| invalid("right"))?;
    let types = list_items(types).into_iter().filter(|ty| !ty.is_empty()).map(|ty| {
        if ty.eq_ignore_ascii_case("none") {
            return Ok(None);
        }
        let known = ParamType::named(&ty.to_lowercase()).map(ParamType::oid);
        let found = match known {
            Some(oid) => oid,
            None if ty.eq_ignore_ascii_case("internal") => io::INTERNAL,
            None => type_oid(ctx, ty)?.ok_or_else(|| {
                SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type \"{ty}\" does not exist"))
            })?,
        };
        Ok(Some(found))
    });
    Ok((name.trim(), types.collect::<SqlResult<_>>()?))
}

/// Returns an operator's unqualified name, or `None` if its schema has no operators.
fn operator_name<'t>(ctx: &EvalContext<'_>, text: &'t str) -> SqlResult<Option<&'t str>> {
    let is_sign = |c: char| "+-*/<>=~!@#%^&|`?".contains(c);
    let (schema, name) = match text.rfind('.') {
        Some(at) if !text[at + 1..].is_empty() => (Some(&text[..at]), &text[at + 1..]),
        _ => (None, text),
    };
    if name.is_empty() || !name.chars().all(is_sign) {
        // This cannot name an operator, but still report bad syntax or a missing schema.
        return match split_name(ctx, text)? {
            (Some(schema), _) if schema_oid(ctx, &schema).is_none() => Err(no_schema(&schema)),
            _ => Ok(None),
        };
    }
    match schema {
        None | Some("pg_catalog") => Ok(Some(name)),
        Some(schema) if schema_oid(ctx, schema).is_none() => Err(no_schema(schema)),
        Some(_) => Ok(None),
    }
}

fn no_schema(schema: &str) -> SqlError {
    let text = format!("schema \"{schema}\" does not exist");
    SqlError::new(SqlState::INVALID_SCHEMA_NAME, text)
}

fn sides(operator: &Operator) -> [Option<u32>; 2] {
    [operator.left.map(ParamType::oid), Some(operator.right.oid())]
}

fn role_named(ctx: &EvalContext<'_>, name: &str) -> Option<u32> {
    role_of_name(ctx.catalog.roles(), ctx.catalog.bootstrap_name(), name)
}

/// Resolves a name to an oid.
pub(super) fn oid_of(ctx: &EvalContext<'_>, ty: SqlType, text: &str) -> SqlResult<Option<u32>> {
    match ty {
        SqlType::RegProcedure => {
            let (name, types) = with_types(ctx, text)?;
            let (schema, name) = split_name(ctx, name)?;
            if schema.as_ref().is_some_and(|schema| schema_oid(ctx, schema).is_none()) {
                return Err(no_schema(schema.as_deref().unwrap_or_default()));
            }
            let takes = |args: &[u32]| args.iter().copied().map(Some).eq(types.iter().copied());
            let all = resolve::functions(ctx.catalog, ctx.functions, schema.as_deref(), &name)?;
            let of_type = io::functions().iter().find(|io| io.name == name && takes(&io.args));
            let of_type = of_type.filter(|_| schema.is_none_or(|schema| schema == resolve::CORE));
            let found = all.iter().find(|overload| takes(&overload.inputs));
            Ok(of_type.map(|io| io.oid).or(found.map(|found| found.oid)))
        }
        SqlType::RegOper => {
            let Some(name) = operator_name(ctx, text)? else { return Ok(None) };
            match ctx.functions.operators(name).as_slice() {
                [] => Ok(None),
                [only] => Ok(Some(only.oid)),
                _ => {
                    let text = format!("more than one operator named {text}");
                    Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, text))
                }
            }
        }
        SqlType::RegOperator => {
            let (name, types) = with_types(ctx, text)?;
            let Ok(Some(name)) = operator_name(ctx, name) else { return Ok(None) };
            let operators = ctx.functions.operators(name);
            let found = operators.iter().find(|operator| sides(operator)[..] == types[..]);
            Ok(found.map(|operator| operator.oid))
        }
        SqlType::RegRole => {
            let (None, name) = split_name(ctx, text)? else {
                return Err(SqlError::new(SqlState::INVALID_NAME, "invalid name syntax"));
            };
            Ok(role_named(ctx, &name))
        }
        _ => {
            let (schema, name) = split_name(ctx, text)?;
            match schema {
                Some(schema) if schema_oid(ctx, &schema).is_none() => Err(no_schema(&schema)),
                schema => Ok(ctx
                    .catalog
                    .collation(schema.as_deref(), &name)?
                    .map(|(found, _)| found.def.oid)),
            }
        }
    }
}

/// Returns the error for a name that does not resolve.
pub(super) fn missing(ctx: &EvalContext<'_>, ty: SqlType, text: &str) -> SqlError {
    match ty {
        SqlType::RegProcedure => {
            let text = format!("function \"{text}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_FUNCTION, text)
        }
        SqlType::RegOper | SqlType::RegOperator => {
            let text = format!("operator does not exist: {text}");
            SqlError::new(SqlState::UNDEFINED_FUNCTION, text)
        }
        _ => {
            let name = split_name(ctx, text).map_or_else(|_| text.to_owned(), |(_, name)| name);
            match ty {
                SqlType::RegRole => {
                    let text = format!("role \"{name}\" does not exist");
                    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
                }
                _ => {
                    let text = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
                    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
                }
            }
        }
    }
}

/// Returns the display name of an oid.
pub(super) fn name_of(ctx: &EvalContext<'_>, ty: SqlType, oid: u32) -> SqlResult<Option<String>> {
    Ok(match ty {
        SqlType::RegProcedure => match ctx.functions.function(oid) {
            Some(known) => {
                let types: Vec<String> = known.args.iter().map(|arg| arg.name()).collect();
                Some(format!("{}({})", known.name, types.join(",")))
            }
            None => {
                let Some((group, oid)) = written_function(ctx, oid)? else {
                    return Ok(io::signature(oid));
                };
                let Some(routine) = group.routine(oid) else { return Ok(None) };
                let inputs = routine.inputs().map(|input| type_called(ctx, input.ty));
                let types: Vec<String> = inputs.collect();
                Some(format!("{}({})", routine_called(ctx, &group, oid)?, types.join(",")))
            }
        },
        // Only the operator types print oid 0 as `0` instead of `-`.
        SqlType::RegOper | SqlType::RegOperator if oid == 0 => Some("0".to_owned()),
        SqlType::RegOper | SqlType::RegOperator if oid >= FIRST_USER_OID => {
            let found = written_function(ctx, oid)?.filter(|(group, _)| group.is_operator_group());
            found.map(|(group, _)| {
                let mut name = group.routine_name().to_owned();
                if !ctx.catalog.search_path().contains(&group.schema) {
                    name = format!("{}.{name}", quoted_identifier(&group.schema));
                }
                let sides = group.routine(oid).into_iter().flat_map(|it| it.inputs());
                match (ty, sides.map(|side| side.ty.name()).collect::<Vec<_>>().as_slice()) {
                    (SqlType::RegOper, _) => name,
                    (_, [right]) => format!("{name}(NONE,{right})"),
                    (_, sides) => format!("{name}({})", sides.join(",")),
                }
            })
        }
        SqlType::RegOper | SqlType::RegOperator => {
            let found = ctx.functions.operator(oid);
            found.map(|operator| match ty {
                SqlType::RegOper if ctx.functions.operators(operator.name).len() > 1 => {
                    format!("pg_catalog.{}", operator.name)
                }
                SqlType::RegOper => operator.name.to_owned(),
                _ => {
                    let left = operator.left.map_or("NONE".to_owned(), ParamType::name);
                    format!("{}({left},{})", operator.name, operator.right.name())
                }
            })
        }
        SqlType::RegRole => {
            let name = name_of_role(ctx.catalog.roles(), ctx.catalog.bootstrap_name(), oid);
            name.as_deref().map(quoted_identifier)
        }
        SqlType::RegCollation => {
            let found = match CollationDef::of_oid(oid) {
                Some(def) => Some(def.clone()),
                None => ctx
                    .catalog
                    .descriptor_by_id(TableId(oid))?
                    .and_then(|found| Some(found.collation()?.def.clone())),
            };
            found.map(|def| ctx.catalog.collation_called(&def)).transpose()?
        }
        _ => None,
    })
}

/// Resolves a name, returning NULL if it is ambiguous or the schema or object is missing.
fn found(ctx: &EvalContext<'_>, ty: SqlType, args: &[Datum]) -> SqlResult<Datum> {
    let is_none = [SqlState::INVALID_SCHEMA_NAME, SqlState::AMBIGUOUS_FUNCTION];
    match oid_of(ctx, ty, text(args, 0)?.trim()) {
        Err(error) if is_none.contains(&error.state) => Ok(Datum::Null),
        found => Ok(found?.map_or(Datum::Null, Datum::Oid)),
    }
}

fn to_regoperator(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    found(ctx, SqlType::RegOperator, args)
}

fn to_regprocedure(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    found(ctx, SqlType::RegProcedure, args)
}

fn to_regoper(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    found(ctx, SqlType::RegOper, args)
}

fn to_regrole(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    found(ctx, SqlType::RegRole, args)
}

fn to_regcollation(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    found(ctx, SqlType::RegCollation, args)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3476, "to_regoperator", &[TEXT], REGOPERATOR, to_regoperator).stable(),
    scalar(3479, "to_regprocedure", &[TEXT], REGPROCEDURE, to_regprocedure).stable(),
    scalar(3492, "to_regoper", &[TEXT], REGOPER, to_regoper).stable(),
    scalar(4093, "to_regrole", &[TEXT], REGROLE, to_regrole).stable(),
    scalar(4195, "to_regcollation", &[TEXT], REGCOLLATION, to_regcollation).stable(),
];
