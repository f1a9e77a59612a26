//! User-defined routines in `pg_proc` and `pg_aggregate`.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::routine::{
    BodyForm, Language, Parameter, ParameterMode, RoutineDescriptor,
};
use sql_catalog::function::{EvalContext, ParamType, Volatility};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::{Builder, letter, oids, text, user_objects};

/// Visits each user-defined routine with its descriptor.
pub(super) fn each(
    ctx: &EvalContext<'_>,
    mut show: impl FnMut(&Descriptor, &RoutineDescriptor),
) -> SqlResult<()> {
    for group in user_objects(ctx)?.into_iter().filter(|it| !it.is_operator_group()) {
        group.routines().iter().for_each(|own| show(&group, own));
    }
    Ok(())
}

/// Adds a `pg_aggregate` row if the routine is an aggregate.
pub(super) fn aggregate(rows: &mut Builder<'_>, routine: &RoutineDescriptor) {
    let Some(aggregate) = &routine.aggregate else { return };
    rows.add(&[
        ("aggfnoid", Datum::Oid(routine.oid)),
        ("aggkind", letter('n')),
        ("aggtransfn", Datum::Oid(aggregate.step.oid)),
        ("aggfinalfn", Datum::Oid(aggregate.end.map_or(0, |end| end.oid))),
        ("aggfinalextra", Datum::Bool(aggregate.end_takes_all)),
        ("aggfinalmodify", letter('r')),
        ("aggmfinalmodify", letter('r')),
        ("aggtranstype", Datum::Oid(aggregate.state.oid())),
        ("agginitval", aggregate.start.as_deref().map_or(Datum::Null, text)),
    ]);
}

/// Returns false if a scan of `pg_proc` asks for another OID or name.
pub(super) fn is_wanted(rows: &Builder<'_>, oid: u32, name: &str) -> bool {
    rows.wanted.equal.iter().all(|(column, value)| match (column.as_str(), value) {
        ("oid", Datum::Oid(wanted)) => *wanted == oid,
        ("proname", Datum::Text(wanted)) => **wanted == *name,
        _ => true,
    })
}

/// Adds a user-defined function's `pg_proc` row.
pub(super) fn written(rows: &mut Builder<'_>, group: &Descriptor, routine: &RoutineDescriptor) {
    if !is_wanted(rows, routine.oid, group.routine_name()) {
        return;
    }
    let types = |parameters: &mut dyn Iterator<Item = &Parameter>| -> Vec<Datum> {
        parameters.map(|parameter| Datum::Oid(parameter.ty.oid())).collect()
    };
    let all = &routine.parameters;
    let inputs = types(&mut routine.inputs());
    let is_plain = all.iter().all(|parameter| parameter.mode == ParameterMode::In);
    let array = |values: Vec<Datum>, is_needed: bool| match is_needed {
        true => Datum::Array(values.into()),
        false => Datum::Null,
    };
    let of = |word: &str| routine.options.iter().find_map(|option| option.strip_prefix(word));
    let number = |word: &str, default: f32| {
        Datum::Float4(of(word).and_then(|text| text.trim().parse().ok()).unwrap_or(default))
    };
    let variadic = all.iter().find(|parameter| parameter.mode == ParameterMode::Variadic);
    let element = variadic.map_or(0, |parameter| match parameter.ty {
        ParamType::Exact(ty) => ty.element().map_or(0, SqlType::oid),
        _ => ParamType::AnyElement.oid(),
    });
    let settings = routine.settings.iter().map(|(name, value)| text(format!("{name}={value}")));
    let is_aggregate = routine.aggregate.is_some();
    let rights = group.rights.of_routine(routine.oid);
    rows.add(&[
        ("oid", Datum::Oid(routine.oid)),
        ("proname", text(group.routine_name())),
        ("pronamespace", rows.schema_of(group)),
        ("proowner", Datum::Oid(rights.owner)),
        ("proacl", rows.known.grants(&rights)),
        (
            "prolang",
            Datum::Oid(match routine.language {
                _ if is_aggregate => oids::INTERNAL,
                Language::Sql => oids::SQL,
                Language::Procedural => oids::PROCEDURAL,
            }),
        ),
        ("procost", number("COST", 100.0)),
        ("prorows", number("ROWS", if routine.is_set { 1_000.0 } else { 0.0 })),
        ("provariadic", Datum::Oid(element)),
        (
            "prokind",
            letter(match routine.is_procedure {
                true => 'p',
                false if routine.aggregate.is_some() => 'a',
                false => 'f',
            }),
        ),
        ("prosecdef", Datum::Bool(of("SECURITY DEFINER").is_some())),
        ("proleakproof", Datum::Bool(of("LEAKPROOF").is_some())),
        ("proisstrict", Datum::Bool(routine.strict)),
        ("proretset", Datum::Bool(routine.is_set)),
        ("provolatile", letter(volatility(routine.volatility))),
        (
            "proparallel",
            letter(match of("PARALLEL ") {
                Some("SAFE") => 's',
                Some(_) => 'r',
                None => 'u',
            }),
        ),
        ("pronargs", Datum::Int2(inputs.len() as i16)),
        (
            "pronargdefaults",
            Datum::Int2(all.iter().filter(|parameter| parameter.default.is_some()).count() as i16),
        ),
        ("prorettype", Datum::Oid(routine.result.oid())),
        ("proargtypes", Datum::Array(inputs.into())),
        ("proallargtypes", array(types(&mut all.iter()), !is_plain)),
        (
            "proargmodes",
            array(all.iter().map(|parameter| letter(parameter.mode.letter())).collect(), !is_plain),
        ),
        (
            "proargnames",
            array(
                all.iter().map(|parameter| text(parameter.name.as_str())).collect(),
                all.iter().any(|parameter| !parameter.name.is_empty()),
            ),
        ),
        (
            "prosrc",
            text(if is_aggregate {
                "aggregate_dummy"
            } else if routine.form == BodyForm::Text {
                routine.text.as_str()
            } else {
                ""
            }),
        ),
        ("proconfig", array(settings.collect(), !routine.settings.is_empty())),
    ]);
}

pub(super) fn volatility(volatility: Volatility) -> char {
    match volatility {
        Volatility::Immutable => 'i',
        Volatility::Stable => 's',
        Volatility::Volatile => 'v',
    }
}
