//! Prints the signatures and definitions of built-in and user-defined functions.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::routine::{BodyForm, Parameter, ParameterMode, RoutineDescriptor};
use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::Datum;

use super::naming::{type_called, written_function};
use super::signature::{INT4, OID, TEXT, int, oid, scalar};
use super::{Body, EvalContext, Function, ParamType, Volatility};

/// Formats a parameter's default. A NULL is stored without its type.
pub fn parameter_default(ctx: &EvalContext<'_>, parameter: &Parameter) -> Option<String> {
    let text = parameter.default.as_deref()?;
    Some(match (text.eq_ignore_ascii_case("null"), parameter.ty) {
        (true, ParamType::Exact(_)) => format!("NULL::{}", type_called(ctx, parameter.ty)),
        (true, _) => "NULL".to_owned(),
        _ => ctx.catalog.shown_expression(text).unwrap_or_else(|_| ctx.catalog.with_names(text)),
    })
}

fn argument_default(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((group, oid)) = written_function(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let at = usize::try_from(int(args, 1)? - 1).ok();
    let parameter = group.routine(oid).and_then(|routine| routine.parameters.get(at?));
    Ok(parameter.and_then(|it| parameter_default(ctx, it)).map_or(Datum::Null, Datum::text))
}

/// Formats a parameter declaration.
fn parameter(
    ctx: &EvalContext<'_>,
    routine: &RoutineDescriptor,
    parameter: &Parameter,
    with_default: bool,
) -> String {
    let mut text = match parameter.mode {
        // Procedures print IN explicitly, because their calls also list OUT parameters.
        ParameterMode::In if routine.is_procedure => "IN ",
        ParameterMode::In | ParameterMode::Table => "",
        ParameterMode::Out => "OUT ",
        ParameterMode::InOut => "INOUT ",
        ParameterMode::Variadic => "VARIADIC ",
    }
    .to_owned();
    if !parameter.name.is_empty() {
        text += &quoted_identifier(&parameter.name);
        text.push(' ');
    }
    text += &type_called(ctx, parameter.ty);
    if let Some(default) = with_default.then(|| parameter_default(ctx, parameter)).flatten() {
        text += &format!(" DEFAULT {default}");
    }
    text
}

fn parameters(ctx: &EvalContext<'_>, routine: &RoutineDescriptor, with_defaults: bool) -> String {
    let own = routine.parameters.iter().filter(|own| own.mode != ParameterMode::Table);
    own.map(|own| parameter(ctx, routine, own, with_defaults)).collect::<Vec<_>>().join(", ")
}

fn result(ctx: &EvalContext<'_>, routine: &RoutineDescriptor) -> String {
    let columns = routine.parameters.iter().filter(|own| own.mode == ParameterMode::Table);
    let columns: Vec<String> =
        columns.map(|column| parameter(ctx, routine, column, false)).collect();
    match (columns.is_empty(), routine.is_set) {
        (false, _) => format!("TABLE({})", columns.join(", ")),
        (true, true) => format!("SETOF {}", type_called(ctx, routine.result)),
        (true, false) => type_called(ctx, routine.result),
    }
}

fn function_result(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let id = oid(args, 0)?;
    if let Some((group, oid)) = written_function(ctx, id)? {
        let routine = group.routine(oid).filter(|routine| !routine.is_procedure);
        return Ok(routine.map_or(Datum::Null, |routine| Datum::text(result(ctx, routine))));
    }
    let Some(function) = ctx.functions.function(id) else { return Ok(Datum::Null) };
    let result = function.result.name();
    Ok(Datum::text(match function.body {
        Body::Set(..) => format!("SETOF {result}"),
        _ => result,
    }))
}

fn arguments(ctx: &EvalContext<'_>, id: u32, with_defaults: bool) -> SqlResult<Datum> {
    if let Some((group, oid)) = written_function(ctx, id)? {
        let routine = group.routine(oid);
        let text = routine.map(|routine| parameters(ctx, routine, with_defaults));
        return Ok(text.map_or(Datum::Null, Datum::text));
    }
    let Some(function) = ctx.functions.function(id) else { return Ok(Datum::Null) };
    let last = function.args.len().saturating_sub(1);
    let names = function.args.iter().enumerate().map(|(at, ty)| match at {
        at if at == last && function.variadic => format!("VARIADIC {}", ty.name()),
        _ => ty.name(),
    });
    Ok(Datum::text(names.collect::<Vec<_>>().join(", ")))
}

fn function_arguments(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    arguments(ctx, oid(args, 0)?, true)
}

fn identity_arguments(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    arguments(ctx, oid(args, 0)?, false)
}

/// Returns a dollar-quote delimiter that does not occur in `text`.
fn delimiter(text: &str, word: &str) -> String {
    let mut word = word.to_owned();
    while text.contains(&format!("${word}$")) {
        word.push('x');
    }
    format!("${word}$")
}

fn definition(ctx: &EvalContext<'_>, group: &Descriptor, routine: &RoutineDescriptor) -> String {
    let kind = if routine.is_procedure { "PROCEDURE" } else { "FUNCTION" };
    let name = [group.schema.as_str(), group.routine_name()].map(quoted_identifier).join(".");
    let mut text = format!("CREATE OR REPLACE {kind} {name}({})\n", parameters(ctx, routine, true));
    if !routine.is_procedure {
        text += &format!(" RETURNS {}\n", result(ctx, routine));
    }
    text += &format!(" LANGUAGE {}\n", routine.language.name());
    let mut options: Vec<&str> = Vec::new();
    options.extend(match routine.volatility {
        Volatility::Immutable => Some("IMMUTABLE"),
        Volatility::Stable => Some("STABLE"),
        Volatility::Volatile => None,
    });
    let of = |word: &str| routine.options.iter().find(|option| option.starts_with(word));
    options.extend(of("PARALLEL").map(String::as_str));
    options.extend(routine.strict.then_some("STRICT"));
    for word in ["SECURITY", "LEAKPROOF", "COST", "ROWS"] {
        options.extend(of(word).map(String::as_str));
    }
    if !options.is_empty() {
        text += &format!(" {}\n", options.join(" "));
    }
    for (name, value) in &routine.settings {
        text += &format!(" SET {name} TO '{}'\n", value.replace('\'', "''"));
    }
    match body(ctx, group.routine_name(), routine) {
        Some(body) => text += &body,
        None => {
            let mark = delimiter(&routine.text, &kind.to_lowercase());
            text += &format!("AS {mark}{}{mark}", routine.text);
        }
    }
    text.push('\n');
    text
}

/// Returns an SQL-standard function body, or `None` if the body is a string.
fn body(ctx: &EvalContext<'_>, name: &str, routine: &RoutineDescriptor) -> Option<String> {
    let text = ctx.catalog.shown_body(name, routine);
    match routine.form {
        BodyForm::Text => None,
        BodyForm::Atomic => Some(format!("BEGIN ATOMIC\n {text}\nEND")),
        BodyForm::Return => Some(format!("RETURN {text}")),
    }
}

fn function_body(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((group, oid)) = written_function(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let text = group.routine(oid).and_then(|routine| body(ctx, group.routine_name(), routine));
    Ok(text.map_or(Datum::Null, Datum::text))
}

fn function_definition(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((group, oid)) = written_function(ctx, oid(args, 0)?)? else { return Ok(Datum::Null) };
    let routine = group.routine(oid);
    Ok(routine.map_or(Datum::Null, |routine| Datum::text(definition(ctx, &group, routine))))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(2098, "pg_get_functiondef", &[OID], TEXT, function_definition).stable(),
    scalar(2162, "pg_get_function_arguments", &[OID], TEXT, function_arguments).stable(),
    scalar(2165, "pg_get_function_result", &[OID], TEXT, function_result).stable(),
    scalar(2232, "pg_get_function_identity_arguments", &[OID], TEXT, identity_arguments).stable(),
    scalar(3808, "pg_get_function_arg_default", &[OID, INT4], TEXT, argument_default).stable(),
    scalar(6197, "pg_get_function_sqlbody", &[OID], TEXT, function_body).stable(),
];
