//! Functions and procedures, and their parameters.

use sql_catalog::descriptor::rights::{Rights, Securable};
use sql_catalog::descriptor::routine::{BodyForm, Language, Parameter, ParameterMode};
use sql_catalog::function::{Body, EvalContext, ParamType, Volatility};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::data_type::described_param;
use super::{Values, concerns, named, yes};
use crate::objects::schema_of_built_in;
use crate::{Builder, routines, text};

/// A built-in or user-defined routine.
pub(super) struct Routine {
    pub(super) schema: String,
    name: String,
    oid: u32,
    /// `None` for aggregates and window functions, which the standard does not classify.
    kind: Option<&'static str>,
    pub(super) parameters: Vec<Parameter>,
    result: ParamType,
    /// A user-defined routine's language and body.
    written: Option<(Language, String)>,
    volatility: Volatility,
    strict: bool,
    is_definers: bool,
    pub(super) rights: Rights,
}

impl Routine {
    pub(super) fn specific_name(&self) -> String {
        sql_functions::specific_name(&self.name, self.oid)
    }

    /// Returns the specific name and routine name columns.
    pub(super) fn named(&self, ctx: &EvalContext<'_>) -> Values {
        let specific = named!("specific", ctx, self.schema, self.specific_name());
        [specific, named!("routine", ctx, self.schema, self.name)].concat()
    }

    /// Returns the result type, or `None` for a procedure.
    pub(super) fn result(&self) -> Option<ParamType> {
        (self.kind != Some("PROCEDURE")).then_some(self.result)
    }
}

/// Returns the routines visible to the role.
pub(super) fn all(rows: &Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<Vec<Routine>> {
    let mut all = Vec::new();
    for function in ctx.functions.all_functions() {
        if sql_values::extension::Extension::of_oid(function.oid).is_some() {
            continue;
        }
        let parameter = |ty: &ParamType| Parameter {
            name: String::new(),
            mode: ParameterMode::In,
            ty: *ty,
            default: None,
        };
        let is_plain = matches!(function.body, Body::Scalar(_) | Body::Set(..) | Body::Request(_));
        all.push(Routine {
            schema: schema_of_built_in(function).to_owned(),
            name: function.name.to_string(),
            oid: function.oid,
            kind: is_plain.then_some("FUNCTION"),
            parameters: function.args.iter().map(parameter).collect(),
            result: function.result,
            written: None,
            volatility: function.volatility,
            strict: function.strict,
            is_definers: false,
            rights: Rights::default(),
        });
    }
    routines::each(ctx, |group, own| {
        let kind = if own.is_procedure { "PROCEDURE" } else { "FUNCTION" };
        let text = if own.form == BodyForm::Text { own.text.clone() } else { String::new() };
        all.push(Routine {
            schema: group.schema.clone(),
            name: group.routine_name().to_owned(),
            oid: own.oid,
            kind: own.aggregate.is_none().then_some(kind),
            parameters: own.parameters.clone(),
            result: own.result,
            written: own.aggregate.is_none().then_some((own.language, text)),
            volatility: own.volatility,
            strict: own.strict,
            is_definers: own.options.iter().any(|option| option == "SECURITY DEFINER"),
            rights: group.rights.of_routine(own.oid),
        });
    })?;
    all.retain(|routine| concerns(rows, &routine.rights, Securable::Routine));
    Ok(all)
}

pub(super) fn routines(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for routine in all(rows, ctx)? {
        let mut values = routine.named(ctx);
        // These columns would name the type that a method belongs to.
        values.extend(["udt_catalog", "udt_schema", "udt_name"].map(|name| (name, Datum::Null)));
        if let Some(result) = routine.result() {
            values.extend(described_param(ctx, result));
            values.extend([("dtd_identifier", text("0")), ("is_null_call", yes(routine.strict))]);
        }
        let language = routine.written.as_ref().map_or("internal", |(language, _)| language.name());
        let definition = routine.written.as_ref().map_or(&routine.name, |(_, text)| text);
        let definition = rows.known.own.owns(&routine.rights).then(|| text(definition.as_str()));
        values.extend([
            ("routine_type", routine.kind.map_or(Datum::Null, text)),
            ("routine_body", text(if language == "sql" { "SQL" } else { "EXTERNAL" })),
            ("routine_definition", definition.unwrap_or(Datum::Null)),
            ("external_language", text(language.to_uppercase())),
            ("parameter_style", text("GENERAL")),
            ("is_deterministic", yes(routine.volatility == Volatility::Immutable)),
            ("sql_data_access", text("MODIFIES")),
            ("schema_level_routine", yes(true)),
            ("max_dynamic_result_sets", Datum::Int4(0)),
            ("security_type", text(if routine.is_definers { "DEFINER" } else { "INVOKER" })),
            ("as_locator", yes(false)),
            ("is_udt_dependent", yes(false)),
        ]);
        rows.add(&values);
    }
    Ok(())
}

pub(super) fn parameters(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for routine in all(rows, ctx)? {
        for (parameter, number) in routine.parameters.iter().zip(1..) {
            let mode = match parameter.mode {
                ParameterMode::In | ParameterMode::Variadic => "IN",
                ParameterMode::Out | ParameterMode::Table => "OUT",
                ParameterMode::InOut => "INOUT",
            };
            let name = Some(parameter.name.as_str()).filter(|name| !name.is_empty());
            let own = vec![
                ("ordinal_position", Datum::Int4(number)),
                ("parameter_mode", text(mode)),
                ("is_result", yes(false)),
                ("as_locator", yes(false)),
                ("parameter_name", name.map_or(Datum::Null, text)),
                ("dtd_identifier", text(number.to_string())),
                (
                    "parameter_default",
                    sql_functions::parameter_default(ctx, parameter).map_or(Datum::Null, text),
                ),
            ];
            rows.add(&[routine.named(ctx), own, described_param(ctx, parameter.ty)].concat());
        }
    }
    Ok(())
}
