//! CREATE AGGREGATE. Support functions are resolved once, by argument types.

use sql_catalog::descriptor::routine::{AggregateDescriptor, Parameter, RoutineDescriptor};
use sql_catalog::function::{Callable, ParamType};
use sql_parse::{CreateAggregate, Name};
use sql_planner::bind::{self, Environment};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::routine::{self, invalid};
use crate::change::{Done, Run};
use crate::checks::names::Resolver;
use crate::errors::type_mismatch;
use crate::{lookup, names, rights};

impl Run for CreateAggregate {
    const NAME: &str = "CREATE AGGREGATE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let warning = |name: &String| {
            let text = format!("aggregate attribute \"{name}\" not recognized");
            SqlError::new(SqlState::WARNING, text)
        };
        let notices = self.unknown.iter().map(warning).collect();
        create_aggregate(cx, self).await?;
        Ok((Self::NAME.into(), notices))
    }
}

/// The binding of a polymorphic parameter: a concrete type, or still polymorphic.
#[derive(Clone, Copy, PartialEq)]
enum Element {
    Exact(SqlType),
    Open,
}

/// Infers the element type of `param` from `given`, or returns `None` on a mismatch.
fn element(param: ParamType, given: ParamType) -> Option<Element> {
    use ParamType as P;
    let exact = |ty: Option<SqlType>| ty.map(Element::Exact);
    match (param, given) {
        (P::AnyElement | P::AnyCompatible, P::Exact(ty)) => exact(Some(ty)),
        (P::AnyNonArray | P::AnyCompatibleNonArray, P::Exact(ty)) => {
            exact(ty.element().is_none().then_some(ty))
        }
        (P::AnyArray | P::AnyCompatibleArray, P::Exact(ty)) => exact(ty.element()),
        (P::AnyRange | P::AnyMultirange, P::Exact(ty)) => exact(ty.subtype()),
        (param, given) => (param == given).then_some(Element::Open),
    }
}

/// Resolves a polymorphic result type.
fn result_of(result: ParamType, of: Option<Element>) -> ParamType {
    use ParamType as P;
    let Some(Element::Exact(ty)) = of else { return result };
    let made = match result {
        P::AnyElement | P::AnyNonArray | P::AnyEnum | P::AnyCompatible => Some(ty),
        P::AnyArray | P::AnyCompatibleArray => ty.array(),
        P::AnyRange => ty.range(),
        P::AnyMultirange => ty.multirange(),
        _ => None,
    };
    made.map_or(result, P::Exact)
}

/// A candidate overload.
struct Candidate {
    callable: Callable,
    args: Vec<ParamType>,
    result: ParamType,
    strict: bool,
}

/// A resolved function and its result type.
struct Found {
    callable: Callable,
    result: ParamType,
    /// An argument needs a cast.
    casts: bool,
    strict: bool,
}

impl Candidate {
    /// Matches the candidate against argument types.
    fn taking(&self, given: &[ParamType]) -> Option<Found> {
        if self.args.len() != given.len() {
            return None;
        }
        let mut of = None;
        let mut casts = false;
        for (param, given) in self.args.iter().zip(given) {
            match (param, given) {
                (ParamType::Any, _) => {}
                (ParamType::Exact(a), ParamType::Exact(b)) if a != b => {
                    let is_wider = a.category() == b.category() && a.preferred();
                    let is_number = a.category() == 'N' && b.category() == 'N';
                    if !is_wider && !is_number {
                        return None;
                    }
                    casts = true;
                }
                (ParamType::Exact(_), _) if param == given => {}
                (ParamType::Exact(_), _) => return None,
                _ => {
                    let found = element(*param, *given)?;
                    if of.replace(found).is_some_and(|before| before != found) {
                        return None;
                    }
                }
            }
        }
        let result = result_of(self.result, of);
        Some(Found { callable: self.callable, result, casts, strict: self.strict })
    }
}

/// Resolves a function by name and argument types.
fn function_for(resolver: &Resolver<'_>, name: &Name, given: &[ParamType]) -> SqlResult<Found> {
    let mut candidates = Vec::new();
    for overload in resolver.overloads(name)? {
        let Some(group) = overload.group else {
            // An aggregate cannot record a dependency on an extension.
            let mut core = sql_functions::registry().functions(&name.name).iter();
            candidates.extend(core.find(|known| known.oid == overload.oid).map(|known| {
                let callable = Callable { group: 0, oid: known.oid };
                let args = known.args.to_vec();
                Candidate { callable, args, result: known.result, strict: known.strict }
            }));
            continue;
        };
        if let Some(known) = group.routine(overload.oid)
            && !(known.is_procedure || known.is_set || known.aggregate.is_some())
        {
            let callable = Callable { group: group.id.0, oid: known.oid };
            let args = known.inputs().map(|input| input.ty).collect();
            let result = known.result;
            let strict = known.strict;
            candidates.push(Candidate { callable, args, result, strict });
        }
    }
    // Prefer the first candidate that needs no cast.
    let mut fitting = candidates.iter().filter_map(|candidate| candidate.taking(given));
    let first = fitting.next();
    let best = match first {
        Some(first) if first.casts => Some(fitting.find(|next| !next.casts).unwrap_or(first)),
        first => first,
    };
    let types: Vec<String> = given.iter().map(|ty| ty.name()).collect();
    let shown = format!("function {}({})", name.name, types.join(", "));
    match best {
        Some(found) if found.casts => {
            Err(type_mismatch(format!("{shown} requires run-time type coercion")))
        }
        Some(found) => Ok(found),
        None => {
            let text = format!("{shown} does not exist");
            Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text))
        }
    }
}

async fn create_aggregate(cx: &mut CatalogEditor<'_>, create: &CreateAggregate) -> SqlResult<()> {
    let schema = names::target_schema(cx, &create.name).await?;
    let mut parameters: Vec<Parameter> = Vec::with_capacity(create.parameters.len());
    for spec in &create.parameters {
        parameters.push(routine::parameter(cx, spec).await?);
    }
    let state = lookup::resolve(cx, |it| it.parameter_type(&create.state)).await?;
    let inputs: Vec<ParamType> = parameters.iter().map(|parameter| parameter.ty).collect();
    if let Some(names) = state.lacks(inputs.iter().copied()) {
        let ty = state.name();
        let detail = format!("A result of type {ty} requires at least one input of type {names}.");
        return Err(invalid("cannot determine transition data type").detail(detail));
    }
    let given: Vec<ParamType> = [state].into_iter().chain(inputs.iter().copied()).collect();
    let step = lookup::resolve(cx, |it| function_for(it, &create.step, &given)).await?;
    rights::check_may_execute(cx, step.callable).await?;
    if step.result != state {
        let text = format!(
            "return type of transition function {} is not {}",
            create.step.name,
            state.name()
        );
        return Err(type_mismatch(text));
    }
    if create.start.is_none() && step.strict && inputs.first() != Some(&state) {
        let text = "must not omit initial value when transition function is strict and transition type is not compatible with input type";
        return Err(invalid(text));
    }
    let mut result = state;
    let mut end = None;
    if let Some(name) = &create.end {
        let count = if create.end_takes_all { given.len() } else { 1 };
        let found = lookup::resolve(cx, |it| function_for(it, name, &given[..count])).await?;
        rights::check_may_execute(cx, found.callable).await?;
        result = found.result;
        end = Some(found.callable);
    }
    if let Some(names) = result.lacks(inputs.iter().copied()) {
        let ty = result.name();
        let detail = format!("A result of type {ty} requires at least one input of type {names}.");
        return Err(invalid("cannot determine result data type").detail(detail));
    }
    if let (Some(text), ParamType::Exact(ty)) = (&create.start, state) {
        let literal = format!("'{}'", text.replace('\'', "''"));
        let expression = sql_parse::parse_expression(&literal)?;
        let bind = |environment: &Environment<'_>| {
            bind::bind_expression(&expression, None, ty, environment)
        };
        cx.bind_with(&[], bind).await?;
    }
    let routine = RoutineDescriptor {
        aggregate: Some(AggregateDescriptor {
            state,
            start: create.start.clone(),
            step: step.callable,
            end,
            end_takes_all: create.end_takes_all,
        }),
        ..RoutineDescriptor::without_body(parameters, result)
    };
    routine::add_routine(cx, &schema, &create.name.name, create.replace, routine).await
}
