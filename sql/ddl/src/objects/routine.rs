//! CREATE, ALTER and DROP of functions and procedures.
//!
//! A string body is stored as written and bound at run time. It is also bound at creation to report
//! errors, unless `check_function_bodies` is off. SQL-standard bodies, types, defaults and result
//! tables are bound permanently.

use std::collections::BTreeMap;

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::rights::Rights;
use sql_catalog::descriptor::routine::{
    BodyForm, Language, Parameter, ParameterMode, RoutineDescriptor, group_name,
};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog::function::{Callable, ParamType, Volatility};
use sql_catalog_store::level::Level;
use sql_catalog_store::store::TxnCatalog;
use sql_exec::sink::Notice;
use sql_functions::address;
use sql_parse::procedural::Block;
use sql_parse::{
    AlterRoutine, AlterRoutineAction, CreateRoutine, DropRoutine, ParameterModeSpec, ParameterSpec,
    Reset, RoutineBody, RoutineKind, RoutineOptions, Set, SetValue, SettingClause,
};
use sql_planner::bind::{self, Environment};
use sql_settings::settings::Settings;
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::routines::nested::is_utility;
use sql_statement::context::routines::{
    arguments_of, is_row, query_of, schema_change, statements_of,
};
use sql_statement::plpgsql::validate_function;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::checks::names::{Resolver, word};
use crate::errors::{invalid_value, no_schema, notice, undefined_object, wrong_type};
use crate::lookup;
use crate::object_address::{ObjectAddress, shown};
use crate::recursion::Cascade;
use crate::{bodies, definition, level, names, object_locks, rights};

impl Run for CreateRoutine {
    const NAME: &str = "CREATE FUNCTION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        create_routine(cx, self).await?;
        let tag = if self.is_procedure { "CREATE PROCEDURE" } else { Self::NAME };
        Ok((tag.into(), Vec::new()))
    }
}

impl Run<WithRows> for AlterRoutine {
    const NAME: &str = "ALTER FUNCTION";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        alter_routine(cx, self).await?;
        Ok((format!("ALTER {}", word(self.kind)), Vec::new()))
    }
}

impl Run<WithRows> for DropRoutine {
    const NAME: &str = "DROP FUNCTION";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let notices = drop_routines(cx, self).await?;
        Ok((format!("DROP {}", word(self.kind)), notices))
    }
}

/// Returns an invalid function definition error (42P13).
pub(super) fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, text)
}

fn mode(spec: ParameterModeSpec) -> ParameterMode {
    match spec {
        ParameterModeSpec::In => ParameterMode::In,
        ParameterModeSpec::Out => ParameterMode::Out,
        ParameterModeSpec::InOut => ParameterMode::InOut,
        ParameterModeSpec::Variadic => ParameterMode::Variadic,
        ParameterModeSpec::Table => ParameterMode::Table,
    }
}

/// Fails with 42P13 for an invalid parameter list.
fn check_parameters(parameters: &[Parameter]) -> SqlResult<()> {
    let mut has_default = false;
    let mut is_closed = false;
    for (at, parameter) in parameters.iter().enumerate() {
        let is_input = parameter.mode.is_input();
        let twice = |other: &Parameter| {
            other.name == parameter.name
                && (other.mode.is_input() && is_input
                    || other.mode.is_output() && parameter.mode.is_output())
        };
        if !parameter.name.is_empty() && parameters[..at].iter().any(twice) {
            let text = format!("parameter name \"{}\" used more than once", parameter.name);
            return Err(invalid(text));
        }
        if !is_input {
            if parameter.default.is_some() {
                return Err(invalid("only input parameters can have default values"));
            }
            continue;
        }
        if is_closed {
            return Err(invalid("VARIADIC parameter must be the last input parameter"));
        }
        if has_default && parameter.default.is_none() {
            let text = "input parameters after one with a default value must also have defaults";
            return Err(invalid(text));
        }
        has_default |= parameter.default.is_some();
        if parameter.mode == ParameterMode::Variadic {
            is_closed = true;
            let is_array = match parameter.ty {
                ParamType::Exact(ty) => ty.element().is_some(),
                ty => matches!(ty, ParamType::AnyArray | ParamType::AnyCompatibleArray),
            };
            if !is_array {
                return Err(invalid("VARIADIC parameter must be an array"));
            }
        }
    }
    Ok(())
}

/// Returns a parameter's type, or a sample type if it is polymorphic.
fn example(ty: ParamType) -> SqlType {
    let of = |made: Option<SqlType>| made.unwrap_or(SqlType::Int4);
    match ty {
        ParamType::Exact(ty) => ty,
        ParamType::AnyArray | ParamType::AnyCompatibleArray => of(SqlType::Int4.array()),
        ParamType::AnyRange | ParamType::AnyCompatibleRange => SqlType::Int4Range,
        ParamType::AnyMultirange | ParamType::AnyCompatibleMultirange => SqlType::Int4Multirange,
        _ => SqlType::Int4,
    }
}

/// Derives the result type from RETURNS and the output parameters.
fn result_of(
    create: &CreateRoutine,
    declared: Option<ParamType>,
    parameters: &[Parameter],
) -> SqlResult<ParamType> {
    let outputs: Vec<&Parameter> =
        parameters.iter().filter(|parameter| parameter.mode.is_output()).collect();
    let of_outputs = match outputs.as_slice() {
        [] => None,
        [only] if !create.is_procedure => Some(only.ty),
        _ => Some(ParamType::Exact(SqlType::Record)),
    };
    match (declared, of_outputs) {
        (Some(declared), Some(wanted)) if declared != wanted => {
            let wanted = wanted.name();
            Err(invalid(format!("function result type must be {wanted} because of OUT parameters")))
        }
        (Some(ty), _) | (None, Some(ty)) => Ok(ty),
        (None, None) if create.is_procedure => Ok(ParamType::Exact(SqlType::Void)),
        (None, None) => Err(invalid("function result type must be specified")),
    }
}

/// Fails with 42P13 for an invalid trigger function or a parameter of a trigger's type.
fn check_trigger(language: Language, parameters: &[Parameter], result: ParamType) -> SqlResult<()> {
    let is_trigger =
        |ty: &ParamType| matches!(ty, ParamType::Exact(SqlType::Trigger | SqlType::EventTrigger));
    if let Some(ty) = parameters.iter().map(|parameter| parameter.ty).find(is_trigger) {
        let language = if language == Language::Sql { "SQL" } else { "PL/pgSQL" };
        return Err(invalid(format!("{language} functions cannot accept type {}", ty.name())));
    }
    match result {
        _ if !is_trigger(&result) => Ok(()),
        _ if language == Language::Sql => {
            Err(invalid(format!("SQL functions cannot return type {}", result.name())))
        }
        _ if parameters.is_empty() => Ok(()),
        ParamType::Exact(SqlType::EventTrigger) => {
            Err(invalid("event trigger functions cannot have declared arguments"))
        }
        _ => {
            let text = "trigger functions cannot have declared arguments";
            let hint = "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead.";
            Err(invalid(text).hint(hint))
        }
    }
}

/// Fails with 42P13 if no argument determines a polymorphic result.
fn check_polymorphic(parameters: &[Parameter], result: ParamType) -> SqlResult<()> {
    let outputs = parameters.iter().filter(|parameter| parameter.mode.is_output());
    for ty in outputs.map(|output| output.ty).chain([result]) {
        let inputs = parameters.iter().filter(|parameter| parameter.mode.is_input());
        if let Some(names) = ty.lacks(inputs.map(|input| input.ty)) {
            let ty = ty.name();
            let detail =
                format!("A result of type {ty} requires at least one input of type {names}.");
            return Err(invalid("cannot determine result data type").detail(detail));
        }
    }
    Ok(())
}

pub(super) async fn parameter(
    cx: &mut CatalogEditor<'_>,
    spec: &ParameterSpec,
) -> SqlResult<Parameter> {
    let ty = lookup::resolve(cx, |it| it.parameter_type(&spec.ty)).await?;
    let default = match &spec.default {
        None => None,
        Some(text) => {
            let expression = sql_parse::parse_written_expression(text)?;
            let free = |environment: &Environment<'_>| bind::bind_free(&expression, environment);
            let known = match ty {
                ParamType::Exact(ty) => ty,
                _ => cx.bind_with(&[], free).await?.ty(),
            };
            let text = definition::default(cx, text, known).await?;
            let expression = sql_parse::parse_expression(&text)?;
            let bind = |environment: &Environment<'_>| {
                bind::bind_expression(&expression, None, known, environment)
            };
            cx.bind_with(&[], bind).await?;
            Some(text)
        }
    };
    Ok(Parameter { name: spec.name.clone(), mode: mode(spec.mode), ty, default })
}

async fn create_routine(cx: &mut CatalogEditor<'_>, create: &CreateRoutine) -> SqlResult<()> {
    let name = &create.name.name;
    let schema = names::target_schema(cx, &create.name).await?;
    let (form, text) = match &create.body {
        None => return Err(invalid("no function body specified")),
        Some(RoutineBody::Text(text)) => (BodyForm::Text, text),
        Some(RoutineBody::Atomic(text)) => (BodyForm::Atomic, text),
        Some(RoutineBody::Return(text)) => (BodyForm::Return, text),
    };
    let language = match create.language.as_deref() {
        Some("sql") => Language::Sql,
        Some("plpgsql") if form == BodyForm::Text => Language::Procedural,
        Some("plpgsql") => {
            return Err(invalid("inline SQL function body only valid for language SQL"));
        }
        None if form != BodyForm::Text => Language::Sql,
        None => return Err(invalid("no language specified")),
        Some(known @ ("c" | "internal")) => {
            return Err(sql_values::unsupported::outside_database(&format!("LANGUAGE {known}")));
        }
        Some(other) => {
            return Err(undefined_object(format!("language \"{other}\" does not exist")));
        }
    };
    cx.check_language(create.language.as_deref().unwrap_or("sql")).await?;
    let mut parameters = Vec::with_capacity(create.parameters.len());
    for spec in &create.parameters {
        parameters.push(parameter(cx, spec).await?);
    }
    check_parameters(&parameters)?;
    if parameters.iter().any(|parameter| parameter.ty == ParamType::Any) {
        return Err(invalid("SQL functions cannot have arguments of type \"any\""));
    }
    let (declared, mut is_set) = match &create.returns {
        Some((spec, is_set)) => {
            (Some(lookup::resolve(cx, |it| it.parameter_type(spec)).await?), *is_set)
        }
        None => (None, false),
    };
    is_set |= parameters.iter().any(|column| column.mode == ParameterMode::Table);
    let result = result_of(create, declared, &parameters)?;
    check_polymorphic(&parameters, result)?;
    check_trigger(language, &parameters, result)?;
    let mut routine = RoutineDescriptor {
        oid: 0,
        is_procedure: create.is_procedure,
        parameters,
        result,
        is_set,
        volatility: Volatility::Volatile,
        strict: false,
        options: Vec::new(),
        settings: Vec::new(),
        language,
        form,
        text: text.clone(),
        is_bound: false,
        writes: true,
        aggregate: None,
        operator: None,
    };
    set_options(cx, &mut routine, &create.options).await?;
    // Names in the body resolve with the function's own search path.
    let mut settings = cx.session.settings.clone();
    for (name, value) in routine.settings.iter().filter(|(name, _)| !Settings::is_role(name)) {
        settings.set(name, Some(value), true)?;
    }
    let mut replace = create.replace;
    let checked = check_body(&mut cx.with_settings(&settings), name, &mut routine).await;
    match checked {
        // The body may call the function itself, so check it again once that exists. Its other
        // statements then decide whether it writes.
        Err(error) if may_lack_itself(&error, name, &routine) => {
            let declared = RoutineDescriptor { writes: false, ..routine.clone() };
            Box::pin(add_routine(cx, &schema, name, replace, declared)).await?;
            replace = true;
            Box::pin(check_body(&mut cx.with_settings(&settings), name, &mut routine)).await?;
        }
        checked => checked?,
    }
    if form != BodyForm::Text {
        definition::body(&mut cx.with_settings(&settings), name, &mut routine).await?;
    }
    // Only now is it known whether the body is stored bound or as written.
    add_routine(cx, &schema, name, replace, routine).await
}

/// True if a string body in SQL may have failed to bind because its own function does not exist.
/// A call that resolves to another overload instead can cause any error of types or literals.
fn may_lack_itself(error: &SqlError, name: &str, routine: &RoutineDescriptor) -> bool {
    routine.language == Language::Sql
        && routine.form == BodyForm::Text
        && ["42", "22"].iter().any(|class| error.state.as_str().starts_with(class))
        && routine.text.to_ascii_lowercase().contains(&name.to_ascii_lowercase())
}

/// Adds a function to the overloads of its name.
pub(super) async fn add_routine(
    cx: &mut CatalogEditor<'_>,
    schema: &str,
    name: &str,
    replace: bool,
    mut routine: RoutineDescriptor,
) -> SqlResult<()> {
    let state = match routine.aggregate.as_ref().map(|aggregate| aggregate.state) {
        Some(ParamType::Exact(ty)) => Some(ty),
        _ => None,
    };
    for ty in routine.types().chain(state).collect::<Vec<_>>() {
        cx.check_type(ty).await?;
    }
    super::extension::check_no_member(cx, (schema, name), &routine).await?;
    let group = Catalog::of(cx).group(schema, name).await?;
    let Some(found) = group else {
        let id = Catalog::of(cx).allocate(2).await?;
        routine.oid = id + 1;
        let kind = ObjectDefinition::Routines(Vec::new());
        let mut table = Descriptor::object(TableId(id), schema, &group_name(name), kind);
        table.rights.parts = parts_of_new(&cx.open.catalog, schema, &routine);
        table.overloads_mut()?.push(routine);
        return Catalog::of(cx).create(table);
    };
    let inputs: Vec<ParamType> = routine.inputs().map(|input| input.ty).collect();
    let is_same = |known: &&RoutineDescriptor| known.inputs().map(|it| it.ty).eq(inputs.clone());
    let outer = admit_callers(cx, &found);
    let old = match found.routines().iter().find(is_same) {
        // This is refused below.
        Some(_) if !replace => found,
        Some(known) => rights::begin_change_of_routine(cx, found.id, known.oid).await?,
        None => cx.open.catalog.begin_overload(&mut cx.open.txn, cx.schema_locks, found.id).await?,
    };
    let mut table = old.clone();
    let same = |known: &&mut RoutineDescriptor| {
        known.inputs().map(|input| input.ty).eq(inputs.iter().copied())
    };
    match table.routines_mut().iter_mut().find(same) {
        None => {
            routine.oid = Catalog::of(cx).allocate(1).await?;
            table.rights.parts.extend(parts_of_new(&cx.open.catalog, schema, &routine));
            table.overloads_mut()?.push(routine);
        }
        Some(_) if !replace => {
            let text = format!("function \"{name}\" already exists with same argument types");
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, text));
        }
        Some(known) => {
            check_may_replace(name, known, &routine)?;
            let rights = old.rights.of_routine(known.oid);
            cx.current_role.check_owner(&rights, &format!("function {name}"))?;
            cx.open.catalog.note_subject((address::PROC, known.oid, 0));
            *known = RoutineDescriptor { oid: known.oid, ..routine };
        }
    }
    cx.open.catalog.set_change_level(outer);
    Catalog::of(cx).update(&old, table)
}

/// Makes the statement's next change of a function wait for no transaction. Returns the previous
/// level.
fn admit_callers(cx: &mut CatalogEditor<'_>, group: &Descriptor) -> Level {
    let outer = cx.open.catalog.set_change_level(Level::Privileges);
    // The change starts from the locked version, so a concurrent one is no conflict.
    cx.open.catalog.do_without_lease(&mut cx.open.txn, group.id);
    outer
}

/// Returns a new function's privileges, unless they are the defaults.
fn parts_of_new(
    catalog: &TxnCatalog,
    schema: &str,
    routine: &RoutineDescriptor,
) -> BTreeMap<u32, Rights> {
    let mut rights = rights::rights_of_new_routine(catalog, schema);
    // An operator has only an owner.
    rights.grants.take_if(|_| routine.operator.is_some());
    [(routine.oid, rights)].into_iter().filter(|(_, own)| *own != Rights::default()).collect()
}

async fn set_options(
    cx: &mut CatalogEditor<'_>,
    routine: &mut RoutineDescriptor,
    options: &RoutineOptions,
) -> SqlResult<()> {
    let has =
        |word: &str| options.others.iter().any(|(known, value)| known == word && value.is_some());
    let is_for_functions = options.volatility.is_some()
        || options.strict.is_some()
        || options.others.iter().any(|(word, _)| word != "SECURITY");
    if routine.is_procedure && is_for_functions {
        return Err(invalid("invalid attribute in procedure definition"));
    }
    if has("ROWS") && !routine.is_set {
        return Err(invalid_value("ROWS is not applicable when function does not return a set"));
    }
    if has("LEAKPROOF") {
        cx.current_role.check_may_declare_leakproof()?;
    }
    routine.volatility = match options.volatility {
        None => routine.volatility,
        Some("IMMUTABLE") => Volatility::Immutable,
        Some("STABLE") => Volatility::Stable,
        Some(_) => Volatility::Volatile,
    };
    routine.strict = options.strict.unwrap_or(routine.strict);
    for (word, option) in &options.others {
        routine.options.retain(|known| !known.starts_with(word));
        routine.options.extend(option.clone());
    }
    if routine.language == Language::Procedural {
        routine.writes = routine.volatility == Volatility::Volatile;
    }
    for clause in &options.settings {
        let (name, value) = match clause {
            SettingClause::Reset(Reset(None)) => {
                routine.settings.clear();
                continue;
            }
            SettingClause::Reset(Reset(Some(name))) => (name, None),
            SettingClause::FromCurrent(name) => {
                (name, Some(cx.session.settings.get(name).unwrap_or_default()))
            }
            SettingClause::Set(set) => match &set.value {
                SetValue::Default => (&set.name, None),
                SetValue::Values(values) => (&set.name, Some(values.join(", "))),
            },
        };
        cx.check_may_set(name).await?;
        routine.settings.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
        let Some(value) = value else { continue };
        if Settings::is_of_transaction(name) {
            return Err(SqlError::unsupported(format!("SET {name} on a function")));
        }
        routine.settings.push((name.clone(), cx.session.settings.checked(name, Some(&value))?));
    }
    Ok(())
}

/// Binds a function body to report errors and determine whether it writes.
async fn check_body(
    cx: &mut CatalogEditor<'_>,
    name: &str,
    routine: &mut RoutineDescriptor,
) -> SqlResult<()> {
    let is_off = cx.session.settings.get("check_function_bodies").as_deref() == Some("off");
    if !is_off {
        cx.check_quotes(routine)?;
    }
    if routine.language == Language::Procedural {
        let text = &routine.text;
        let mut trees = cx.memory().reserve();
        trees.grow(sql_statement::plpgsql::body_bytes(text))?;
        return match is_off {
            true => Block::read(text).map(drop),
            false => validate_function(cx, routine),
        };
    }
    // A dump restores a quoted body even if it has syntax that Meridian refuses.
    if is_off && routine.form == BodyForm::Text {
        return Ok(());
    }
    let statements = statements_of(routine)?;
    if is_off {
        return Ok(());
    }
    let is_exact = |input: &Parameter| matches!(input.ty, ParamType::Exact(_));
    if !routine.inputs().all(is_exact) {
        // Errors depend on the argument types. Use sample types only to detect writes.
        let types: Vec<SqlType> = routine.inputs().map(|input| example(input.ty)).collect();
        let before = cx.arguments.replace(arguments_of(name, routine));
        let mut writes = statements.iter().any(schema_change::applies_to);
        for statement in statements.iter().filter(|statement| !is_utility(statement)) {
            let query = query_of(statement)?;
            let plain = |environment: &Environment<'_>| sql_planner::plan(query, environment);
            // A statement that does not bind now, such as a recursive call, may still write.
            let may_write = routine.volatility == Volatility::Volatile;
            writes |= cx.bind_with(&types, plain).await.map_or(may_write, |plan| plan.writes);
        }
        cx.arguments = before;
        routine.writes = writes;
        return Ok(());
    }
    let types: Vec<SqlType> = routine.inputs().map(|input| example(input.ty)).collect();
    let before = cx.arguments.replace(arguments_of(name, routine));
    let checked = check_statements(cx, routine, &statements, &types).await;
    cx.arguments = before;
    routine.writes = checked.map_err(|error| SqlError { position: None, ..error })?;
    Ok(())
}

async fn check_statements(
    cx: &mut CatalogEditor<'_>,
    routine: &RoutineDescriptor,
    statements: &[sql_parse::Parsed],
    types: &[SqlType],
) -> SqlResult<bool> {
    let result = match routine.result {
        ParamType::Exact(ty) => ty,
        _ => return Err(SqlError::internal("cannot resolve result type")),
    };
    let mismatch = |detail: String| {
        let text = format!("return type mismatch in function declared to return {}", result.name());
        invalid(text).detail(detail)
    };
    let mut writes = statements.iter().any(schema_change::applies_to);
    for (at, statement) in statements.iter().enumerate() {
        if is_utility(statement) && (at + 1 < statements.len() || result == SqlType::Void) {
            continue;
        }
        let query = query_of(statement)?;
        let plain = |environment: &Environment<'_>| sql_planner::plan(query, environment);
        let plan = cx.bind_with(types, plain).await?;
        if plan.parameters.len() > types.len() {
            let text = format!("there is no parameter ${}", types.len() + 1);
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        writes |= plan.writes;
        if at + 1 < statements.len() || result == SqlType::Void {
            continue;
        }
        if plan.columns.is_empty() {
            return Err(mismatch(NO_ROWS.to_owned()));
        }
        let fields: Vec<SqlType> = match result.underlying() {
            _ if matches!(plan.columns.as_slice(), [only] if is_row(only.ty) && is_row(result)) => {
                continue;
            }
            SqlType::Composite(ty) => ty.get().fields.iter().map(|field| field.ty).collect(),
            SqlType::Record => {
                let outputs = routine.outputs().filter_map(|output| match output.ty {
                    ParamType::Exact(ty) => Some(ty),
                    _ => None,
                });
                outputs.collect()
            }
            _ => vec![result],
        };
        if fields.is_empty() {
            continue;
        }
        let wanted =
            |environment: &Environment<'_>| sql_planner::plan_as(query, &fields, environment);
        cx.bind_with(types, wanted).await.map_err(|error| match error.state {
            SqlState::INVALID_FUNCTION_DEFINITION => mismatch(error.message),
            _ => error,
        })?;
    }
    if statements.is_empty() && result != SqlType::Void {
        return Err(mismatch(NO_ROWS.to_owned()));
    }
    Ok(writes)
}

/// Runs ALTER FUNCTION for a name that no user's function has. A built-in function takes only the
/// changes that it satisfies already, which migrations make before they index it: it resolves no
/// names by the search path, and `unaccent` is immutable.
fn alter_built_in(resolver: &Resolver<'_>, alter: &AlterRoutine) -> SqlResult<()> {
    let name = &alter.name.name;
    let types = resolver.input_types(&alter.name)?;
    let oids = types.map(|types| types.into_iter().map(ParamType::oid).collect::<Vec<_>>());
    let is_found = resolver.overloads(name)?.iter().any(|overload| {
        overload.group.is_none() && oids.as_ref().is_none_or(|oids| *oids == overload.inputs)
    });
    if !is_found || alter.kind == RoutineKind::Procedure {
        return Err(resolver.no_routine(alter.kind, &alter.name));
    }
    let is_of_path = |clause: &SettingClause| match clause {
        SettingClause::Set(Set { name, .. })
        | SettingClause::FromCurrent(name)
        | SettingClause::Reset(Reset(Some(name))) => name == "search_path",
        SettingClause::Reset(Reset(None)) => true,
    };
    let changes_nothing = matches!(&alter.action, AlterRoutineAction::Options(options)
        if options.volatility.is_none_or(|it| it == "IMMUTABLE" && name.name == "unaccent")
            && options.strict.is_none()
            && options.others.is_empty()
            && options.settings.iter().all(is_of_path));
    if changes_nothing {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("changing the built-in function {}", name.name)))
}

async fn alter_routine(cx: &mut DataEditor<'_>, alter: &AlterRoutine) -> SqlResult<()> {
    let Some((group, oid)) =
        lookup::resolve(cx, |it| it.find_routine(alter.kind, &alter.name)).await?
    else {
        return lookup::resolve(cx, |it| alter_built_in(it, alter)).await;
    };
    cx.open.catalog.note_subject((address::PROC, oid, 0));
    let outer = admit_callers(cx, &group);
    let old = rights::begin_change_of_routine(cx, group.id, oid).await?;
    cx.open.catalog.set_change_level(outer);
    let mut table = old.clone();
    let Some(at) = table.routines().iter().position(|routine| routine.oid == oid) else {
        return lookup::resolve(cx, |it| Err(it.no_routine(alter.kind, &alter.name))).await;
    };
    let what = format!("function {}", old.routine_name());
    cx.current_role.check_owner(&old.rights.of_routine(oid), &what)?;
    let (schema, name) = match &alter.action {
        AlterRoutineAction::Owner(to) => {
            let role = owner::new_owner(cx, &old.schema, to).await?;
            table.rights.parts.entry(oid).or_default().give_to(role);
            return Catalog::of(cx).update(&old, table);
        }
        AlterRoutineAction::Options(options) => {
            set_options(cx, &mut table.routines_mut()[at], options).await?;
            return Catalog::of(cx).update(&old, table);
        }
        AlterRoutineAction::Rename(name) => (old.schema.clone(), name.clone()),
        AlterRoutineAction::SetSchema(schema) => {
            if Catalog::of(cx).schema(schema).await?.is_none() {
                return Err(no_schema(schema));
            }
            (schema.clone(), old.routine_name().to_owned())
        }
    };
    if (schema.as_str(), name.as_str()) == (old.schema.as_str(), old.routine_name()) {
        return Ok(());
    }
    cx.check_may_create(&schema).await?;
    super::extension::check_no_member(cx, (&schema, &name), &old.routines()[at]).await?;
    let target = Catalog::of(cx).group(&schema, &name).await?;
    if target.is_none() && old.routines().len() == 1 {
        return Box::pin(rename_group(cx, &old, &schema, &name)).await;
    }
    // Move the function to the descriptor for its new name. Open DDL may refer to the old one.
    let moved = Callable { group: old.id.0, oid };
    object_locks::lock_for_drop(cx, &old).await?;
    // A statement that meets both sides of the move fails to bind, and starts again.
    cx.open.catalog.set_change_level(Level::Privileges);
    let mut routine = table.overloads_mut()?.remove(at);
    bodies::rename_function(cx, &mut routine, old.routine_name(), &name).await?;
    let rights = table.rights.parts.remove(&oid).map(|rights| (oid, rights));
    let inputs: Vec<ParamType> = routine.inputs().map(|input| input.ty).collect();
    let id = match &target {
        Some(target) => target.id.0,
        None => Catalog::of(cx).allocate(1).await?,
    };
    match target {
        None => {
            let kind = ObjectDefinition::Routines(Vec::new());
            let mut new = Descriptor::object(TableId(id), &schema, &group_name(&name), kind);
            new.overloads_mut()?.push(routine);
            new.rights.parts.extend(rights);
            Catalog::of(cx).create(new)?;
        }
        Some(target) => {
            let target = cx
                .open
                .catalog
                .begin_overload(&mut cx.open.txn, cx.schema_locks, target.id)
                .await?;
            let same = |known: &RoutineDescriptor| {
                known.inputs().map(|input| input.ty).eq(inputs.iter().copied())
            };
            if target.routines().iter().any(same) {
                let text = format!(
                    "function {} already exists in schema \"{schema}\"",
                    shown(&name, &routine).replace(',', ", ")
                );
                return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, text));
            }
            let mut new = target.clone();
            new.overloads_mut()?.push(routine);
            new.rights.parts.extend(rights);
            new.routines_mut().sort_by_key(|routine| routine.oid);
            Catalog::of(cx).update(&target, new)?;
        }
    }
    match table.routines().is_empty() {
        true => Catalog::of(cx).drop_object(&old)?,
        false => Catalog::of(cx).update(&old, table)?,
    }
    let [from, to] =
        [old.id, TableId(id)].map(|descriptor| ObjectRef { descriptor, routine: Some(oid) });
    definition::follow_rename(cx, from, to, &name).await?;
    follow_move(cx, moved, id).await
}

/// Renames the descriptor of a function without overloads. References to it stay valid.
async fn rename_group(
    cx: &mut CatalogEditor<'_>,
    old: &Descriptor,
    schema: &str,
    name: &str,
) -> SqlResult<()> {
    let mut new = old.clone();
    let mut routine = old.routines()[0].clone();
    bodies::rename_function(cx, &mut routine, old.routine_name(), name).await?;
    let function = ObjectRef { descriptor: old.id, routine: Some(routine.oid) };
    new.routines_mut()[0] = routine;
    new.schema = schema.to_owned();
    new.name = group_name(name);
    Catalog::of(cx).update(old, new)?;
    let outer = cx.open.catalog.set_change_level(Level::Privileges);
    definition::follow_rename(cx, function, function, name).await?;
    cx.open.catalog.set_change_level(outer);
    Ok(())
}

/// Returns a descriptor whose triggers, aggregates, operators and casts find a function in another `group`.
fn followed(user: &Descriptor, moved: Callable, group: u32) -> Descriptor {
    let mut user = user.clone();
    let parts = user.routines_mut().iter_mut().flat_map(|it| it.support_functions_mut());
    let follow = |known: &mut Callable| {
        if *known == moved {
            known.group = group;
        }
    };
    parts.for_each(follow);
    if let Some(table) = user.relation_mut() {
        table.triggers.iter_mut().map(|trigger| &mut trigger.function).for_each(follow);
    }
    if let Some(ObjectDefinition::Cast(cast)) = user.definition_mut()
        && let sql_catalog::descriptor::cast::Conversion::Function(function) = &mut cast.conversion
    {
        follow(function);
    }
    if let Some(ObjectDefinition::EventTrigger(trigger)) = user.definition_mut() {
        follow(&mut trigger.function);
    }
    user
}

/// Updates triggers and aggregates after their function moves to another descriptor.
async fn follow_move(cx: &mut CatalogEditor<'_>, moved: Callable, group: u32) -> SqlResult<()> {
    let users = cx.open.catalog.known().filter(|table| followed(table, moved, group) != **table);
    for user in users.map(|user| user.id).collect::<Vec<_>>() {
        let old = cx.follow_object_change(user).await?;
        Catalog::of(cx).update(&old, followed(&old, moved, group))?;
    }
    Ok(())
}

async fn drop_routines(cx: &mut DataEditor<'_>, drop: &DropRoutine) -> SqlResult<Vec<Notice>> {
    let mut notices = Vec::new();
    let mut dropped = Vec::new();
    for name in &drop.names {
        let absent = [
            SqlState::UNDEFINED_FUNCTION,
            SqlState::UNDEFINED_OBJECT,
            SqlState::INVALID_SCHEMA_NAME,
        ];
        match lookup::resolve(cx, |it| it.routine_named(drop.kind, name)).await {
            Err(error) if drop.if_exists && absent.contains(&error.state) => {
                notices.push(notice(format!("{}, skipping", error.message)));
            }
            found => {
                let (group, oid) = found?;
                cx.check_may_drop(&ObjectAddress::Routine(group.clone(), oid)).await?;
                let outer = object_locks::admit_queries(cx);
                level::lock_one_when_unused(cx, group.id).await?;
                let group = cx.begin_object_change(group.id).await?;
                cx.open.catalog.set_change_level(outer);
                dropped.push(ObjectAddress::Routine(group, oid));
            }
        }
    }
    notices.extend(cx.drop_all(dropped, drop.cascade).await?);
    Ok(notices)
}

const NO_ROWS: &str =
    "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.";

/// Fails with 42P13 if a replacement is incompatible with existing callers.
fn check_may_replace(
    name: &str,
    old: &RoutineDescriptor,
    new: &RoutineDescriptor,
) -> SqlResult<()> {
    let kind = |routine: &RoutineDescriptor| match routine.is_procedure {
        true => "procedure",
        false if routine.aggregate.is_some() => "aggregate function",
        false => "function",
    };
    let word = if old.aggregate.is_some() { "AGGREGATE" } else { "FUNCTION" };
    let hint = format!("Use DROP {word} {} first.", shown(name, old));
    if kind(old) != kind(new) {
        let what = kind(old);
        let text = "cannot change routine kind";
        return Err(wrong_type(text).detail(format!(
            "\"{name}\" is {} {what}.",
            if what.starts_with('a') { "an" } else { "a" }
        )));
    }
    if (old.result, old.is_set) != (new.result, new.is_set) {
        return Err(invalid("cannot change return type of existing function").hint(hint));
    }
    let columns = |routine: &RoutineDescriptor| -> Vec<(String, ParamType)> {
        routine.outputs().map(|output| (output.name.clone(), output.ty)).collect()
    };
    if old.result == ParamType::Exact(SqlType::Record) && columns(old) != columns(new) {
        return Err(invalid("cannot change return type of existing function")
            .detail("Row type defined by OUT parameters is different.")
            .hint(hint));
    }
    for (old, new) in old.inputs().zip(new.inputs()) {
        if !old.name.is_empty() && old.name != new.name {
            let text = format!("cannot change name of input parameter \"{}\"", old.name);
            return Err(invalid(text).hint(hint));
        }
        if old.default.is_some() && new.default.is_none() {
            let text = "cannot remove parameter defaults from existing function";
            return Err(invalid(text).hint(hint));
        }
    }
    Ok(())
}
