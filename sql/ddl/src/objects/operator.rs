//! CREATE, ALTER and DROP OPERATOR.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::operator::{OperatorDescriptor, PG_OPERATOR, routine_name};
use sql_catalog::descriptor::routine::{Parameter, ParameterMode, RoutineDescriptor};
use sql_catalog::descriptor::unscoped::FeatureFlag;
use sql_catalog::function::{Body, Callable, ParamType};
use sql_catalog::system::{is_temporary_schema, is_virtual_schema};
use sql_parse::{AlterOperator, CreateOperator, DropOperator, Name, OperatorName};
use sql_planner::bind::{self, Environment};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::routine::add_routine;
use super::unscoped;
use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::checks::names::Resolver;
use crate::errors::{notice, syntax_error};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{lookup, names, object_locks, rights};

fn invalid(text: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, text)
}

/// Resolves the types of the operands that an operator has.
fn operands(resolver: &Resolver<'_>, operator: &OperatorName) -> SqlResult<Vec<ParamType>> {
    if operator.sides[1].is_none() {
        return Err(syntax_error("postfix operators are not supported"));
    }
    let mut types = Vec::with_capacity(2);
    for side in operator.sides.iter().flatten() {
        types.push(resolver.parameter_type(side)?);
    }
    Ok(types)
}

fn find_in(
    resolver: &Resolver<'_>,
    schema: &str,
    symbol: &str,
    types: &[ParamType],
) -> SqlResult<Option<(Descriptor, u32)>> {
    let Some(group) = resolver.group(schema, &routine_name(symbol))? else {
        return Ok(None);
    };
    let fits = |own: &&RoutineDescriptor| own.inputs().map(|input| &input.ty).eq(types);
    Ok(group.routines().iter().find(fits).map(|own| (group.clone(), own.oid)))
}

/// Looks up an operator that the current role owns. Fails with 42883 if it is missing.
pub(super) fn find_own(
    resolver: &Resolver<'_>,
    operator: &OperatorName,
) -> SqlResult<(Descriptor, u32)> {
    let symbol = &operator.name.name;
    let types = operands(resolver, operator)?;
    for schema in resolver.schemas_for(&operator.name)? {
        if !is_virtual_schema(&schema)
            && let Some((group, oid)) = find_in(resolver, &schema, symbol, &types)?
        {
            resolver
                .role
                .check_owner(&group.rights.of_routine(oid), &format!("operator {symbol}"))?;
            return Ok((group, oid));
        }
    }
    let mut words: Vec<String> = types.iter().map(|ty| ty.name()).collect();
    let mut built_in = sql_functions::registry().operators(symbol).into_iter();
    let may_be_built_in = operator.name.schema.as_deref().is_none_or(|it| it == "pg_catalog");
    if may_be_built_in && built_in.any(|it| it.left.iter().chain([&it.right]).eq(&types)) {
        let sides = format!("{}{}", if words.len() == 1 { "NONE," } else { "" }, words.join(","));
        let text = format!(
            "cannot drop operator {symbol}({sides}) because it is required by the database system"
        );
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
    }
    words.insert(types.len() - 1, shown(&operator.name));
    let text = format!("operator does not exist: {}", words.join(" "));
    Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text))
}

fn shown(name: &Name) -> String {
    name.schema.as_ref().map_or(name.name.clone(), |schema| format!("{schema}.{}", name.name))
}

/// Returns the function that takes exactly these types, and its result type.
fn find_function(
    resolver: &Resolver<'_>,
    name: &Name,
    types: &[ParamType],
) -> SqlResult<(Callable, ParamType)> {
    let unsupported = || SqlError::unsupported("an operator for this kind of function");
    let mut all = resolver.overloads(name)?.into_iter();
    let Some(found) = all.find(|it| it.inputs.iter().copied().eq(types.iter().map(|ty| ty.oid())))
    else {
        let types: Vec<String> = types.iter().map(|ty| ty.name()).collect();
        let text = format!("function {}({}) does not exist", shown(name), types.join(", "));
        return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text));
    };
    let Some(group) = found.group else {
        // An operator cannot record a dependency on an extension.
        let mut core = sql_functions::registry().functions(&name.name).iter();
        let known = core.find(|it| it.oid == found.oid && matches!(it.body, Body::Scalar(_)));
        return Ok((Callable { group: 0, oid: found.oid }, known.ok_or_else(unsupported)?.result));
    };
    let is_plain = |it: &&RoutineDescriptor| {
        !(it.is_procedure || it.is_set || it.aggregate.is_some() || it.outputs().count() > 1)
            && it.inputs().all(|input| input.mode != ParameterMode::Variadic)
    };
    let result = group.routine(found.oid).filter(is_plain).ok_or_else(unsupported)?.result;
    Ok((Callable { group: group.id.0, oid: found.oid }, result))
}

impl Run for CreateOperator {
    const NAME: &str = "CREATE OPERATOR";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let symbol = &self.operator.name.name;
        let schema = names::target_schema(cx, &self.operator.name).await?;
        if is_temporary_schema(&schema) {
            return Err(SqlError::unsupported("a temporary operator"));
        }
        match &*self.operator.sides {
            [None, None] => return Err(invalid("operator argument types must be specified")),
            [_, None] => {
                return Err(invalid("operator right argument type must be specified")
                    .detail("Postfix operators are not supported."));
            }
            [None, _] if self.commutator.is_some() => {
                return Err(invalid("only binary operators can have commutators"));
            }
            _ => {}
        }
        let types = lookup::resolve(cx, |it| operands(it, &self.operator)).await?;
        let (function, result) =
            lookup::resolve(cx, |it| find_function(it, &self.function, &types)).await?;
        rights::check_may_execute(cx, function).await?;
        if self.negator.is_some() && result != ParamType::Exact(SqlType::Bool) {
            return Err(invalid("only boolean operators can have negators"));
        }
        if lookup::resolve(cx, |it| find_in(it, &schema, symbol, &types)).await?.is_some() {
            let text = format!("operator {symbol} already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, text));
        }
        let check = |it: &Environment<'_>| bind::check_new_operator(it, symbol, &types);
        cx.bind_with(&[], check).await?;
        let operand =
            |ty| Parameter { name: String::new(), mode: ParameterMode::In, ty, default: None };
        let routine = RoutineDescriptor {
            operator: Some(OperatorDescriptor {
                function,
                commutator: self.commutator.clone(),
                negator: self.negator.clone(),
                hashes: self.hashes,
                merges: self.merges,
            }),
            ..RoutineDescriptor::without_body(types.into_iter().map(operand).collect(), result)
        };
        unscoped::mark(cx, FeatureFlag::Operators).await?;
        add_routine(cx, &schema, &routine_name(symbol), false, routine).await?;
        let warning = |option: &String| {
            let mut warning =
                syntax_error(format!("operator attribute \"{option}\" not recognized"));
            warning.object.get_or_insert_default().severity = Some("WARNING");
            warning
        };
        Ok((Self::NAME.into(), self.unknown.iter().map(warning).collect()))
    }
}

impl Run for AlterOperator {
    const NAME: &str = "ALTER OPERATOR";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let (group, oid) = lookup::resolve(cx, |it| find_own(it, &self.operator)).await?;
        cx.open.catalog.note_subject((PG_OPERATOR, oid, 0));
        object_locks::admit_queries(cx);
        let old = rights::begin_change_of_routine(cx, group.id, oid).await?;
        let role = owner::new_owner(cx, &old.schema, &self.owner).await?;
        let mut new = old.clone();
        new.rights.parts.entry(oid).or_default().give_to(role);
        Catalog::of(cx).update(&old, new)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run<WithRows> for DropOperator {
    const NAME: &str = "DROP OPERATOR";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        let absent = [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME];
        for operator in &self.operators {
            match lookup::resolve(cx, |it| find_own(it, operator)).await {
                Err(error) if self.if_exists && error.state == SqlState::UNDEFINED_FUNCTION => {
                    let name = shown(&operator.name);
                    notices.push(notice(format!("operator {name} does not exist, skipping")));
                }
                Err(error) if self.if_exists && absent.contains(&error.state) => {
                    notices.push(notice(format!("{}, skipping", error.message)));
                }
                found => {
                    // The schema lock prevents new dependencies on the operator.
                    let (group, oid) = found?;
                    let group = object_locks::lock_for_drop(cx, &group).await?;
                    dropped.push(ObjectAddress::Routine(group, oid));
                }
            }
        }
        notices.extend(cx.drop_all(dropped, self.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}
