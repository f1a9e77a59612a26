//! The stored form of user-defined functions.

use prost::Message;
use sql_catalog::descriptor::operator::OperatorDescriptor;
use sql_catalog::descriptor::routine::{
    AggregateDescriptor, BodyForm, Language, Parameter, ParameterMode, RoutineDescriptor,
};
use sql_catalog::function::{Callable, ParamType, Volatility};
use sql_values::error::SqlResult;

use super::types::{AnyType, decode_any, encode_any};
use super::{number_of, numbered};

#[derive(Clone, PartialEq, Message)]
pub(super) struct Routine {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(bool, tag = "2")]
    is_procedure: bool,
    #[prost(message, repeated, tag = "3")]
    parameters: Vec<RoutineParameter>,
    #[prost(message, optional, tag = "4")]
    result: Option<ParameterType>,
    #[prost(bool, tag = "5")]
    is_set: bool,
    /// Index into [`VOLATILITIES`].
    #[prost(uint32, tag = "6")]
    volatility: u32,
    #[prost(bool, tag = "7")]
    strict: bool,
    #[prost(string, repeated, tag = "8")]
    options: Vec<String>,
    /// Alternating names and values.
    #[prost(string, repeated, tag = "9")]
    settings: Vec<String>,
    /// Index into [`FORMS`].
    #[prost(uint32, tag = "10")]
    form: u32,
    #[prost(string, tag = "11")]
    text: String,
    #[prost(bool, tag = "12")]
    writes: bool,
    #[prost(message, optional, tag = "13")]
    aggregate: Option<Aggregate>,
    /// Index into [`LANGUAGES`].
    #[prost(uint32, tag = "14")]
    language: u32,
    #[prost(bool, tag = "100")]
    is_bound: bool,
    /// Since version 23.
    #[prost(message, optional, tag = "730")]
    operator: Option<Operator>,
}

/// Languages, by stored code.
impl Routine {
    /// Returns the types of its parameters, its result and its state.
    pub(super) fn types_mut(&mut self) -> impl Iterator<Item = &mut AnyType> {
        let own = self.parameters.iter_mut().map(|it| &mut it.ty).chain([&mut self.result]);
        let all = own.chain(self.aggregate.as_mut().map(|it| &mut it.state));
        all.flatten().filter_map(|it| it.ty.as_mut())
    }
}

const LANGUAGES: [Language; 2] = [Language::Sql, Language::Procedural];

#[derive(Clone, PartialEq, Message)]
struct Aggregate {
    #[prost(message, optional, tag = "1")]
    state: Option<ParameterType>,
    #[prost(string, optional, tag = "2")]
    start: Option<String>,
    #[prost(message, optional, tag = "3")]
    step: Option<FunctionRef>,
    #[prost(message, optional, tag = "4")]
    end: Option<FunctionRef>,
    #[prost(bool, tag = "5")]
    end_takes_all: bool,
}

/// A function's OID and, unless it is built in, its descriptor ID.
#[derive(Clone, Copy, PartialEq, Message)]
struct FunctionRef {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(uint32, tag = "2")]
    oid: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Operator {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(uint32, tag = "2")]
    function: u32,
    #[prost(string, optional, tag = "3")]
    commutator: Option<String>,
    #[prost(string, optional, tag = "4")]
    negator: Option<String>,
    #[prost(bool, tag = "5")]
    hashes: bool,
    #[prost(bool, tag = "6")]
    merges: bool,
}

fn encode_operator(operator: OperatorDescriptor) -> Operator {
    let OperatorDescriptor { function, commutator, negator, hashes, merges } = operator;
    Operator { group: function.group, function: function.oid, commutator, negator, hashes, merges }
}

fn decode_operator(operator: Operator) -> OperatorDescriptor {
    let Operator { group, function: oid, commutator, negator, hashes, merges } = operator;
    OperatorDescriptor { function: Callable { group, oid }, commutator, negator, hashes, merges }
}

fn encode_aggregate(aggregate: &AggregateDescriptor) -> Aggregate {
    let called = |callable: Callable| FunctionRef { group: callable.group, oid: callable.oid };
    Aggregate {
        state: Some(encode_parameter_type(aggregate.state)),
        start: aggregate.start.clone(),
        step: Some(called(aggregate.step)),
        end: aggregate.end.map(called),
        end_takes_all: aggregate.end_takes_all,
    }
}

fn decode_aggregate(aggregate: Aggregate) -> SqlResult<AggregateDescriptor> {
    let callable = |called: FunctionRef| Callable { group: called.group, oid: called.oid };
    Ok(AggregateDescriptor {
        state: decode_parameter_type(aggregate.state)?,
        start: aggregate.start,
        step: callable(aggregate.step.unwrap_or_default()),
        end: aggregate.end.map(callable),
        end_takes_all: aggregate.end_takes_all,
    })
}

#[derive(Clone, PartialEq, Message)]
struct RoutineParameter {
    #[prost(string, tag = "1")]
    name: String,
    /// Index into [`MODES`].
    #[prost(uint32, tag = "2")]
    mode: u32,
    #[prost(message, optional, tag = "3")]
    ty: Option<ParameterType>,
    #[prost(string, optional, tag = "4")]
    default: Option<String>,
}

/// A concrete or polymorphic type.
#[derive(Clone, PartialEq, Message)]
struct ParameterType {
    #[prost(message, optional, tag = "1")]
    ty: Option<AnyType>,
    /// Index into [`POLYMORPHIC`], if `ty` is unset.
    #[prost(uint32, tag = "2")]
    polymorphic: u32,
}

/// Volatilities, by stored code.
const VOLATILITIES: [Volatility; 3] =
    [Volatility::Volatile, Volatility::Stable, Volatility::Immutable];
/// Body forms, by stored code.
const FORMS: [BodyForm; 3] = [BodyForm::Text, BodyForm::Atomic, BodyForm::Return];
/// Parameter modes, by stored code.
const MODES: [ParameterMode; 5] = [
    ParameterMode::In,
    ParameterMode::Out,
    ParameterMode::InOut,
    ParameterMode::Variadic,
    ParameterMode::Table,
];
/// Polymorphic types, by stored code.
const POLYMORPHIC: [ParamType; 12] = [
    ParamType::Any,
    ParamType::AnyElement,
    ParamType::AnyArray,
    ParamType::AnyNonArray,
    ParamType::AnyEnum,
    ParamType::AnyRange,
    ParamType::AnyMultirange,
    ParamType::AnyCompatible,
    ParamType::AnyCompatibleArray,
    ParamType::AnyCompatibleNonArray,
    ParamType::AnyCompatibleRange,
    ParamType::AnyCompatibleMultirange,
];

fn encode_parameter_type(ty: ParamType) -> ParameterType {
    match ty {
        ParamType::Exact(ty) => ParameterType { ty: Some(encode_any(ty)), polymorphic: 0 },
        other => ParameterType { ty: None, polymorphic: number_of(&POLYMORPHIC, &other) },
    }
}

fn decode_parameter_type(ty: Option<ParameterType>) -> SqlResult<ParamType> {
    match ty.unwrap_or_default() {
        ParameterType { ty: Some(ty), .. } => decode_any(ty).map(ParamType::Exact),
        ParameterType { polymorphic, .. } => numbered(&POLYMORPHIC, polymorphic),
    }
}

pub(super) fn encode_routine(routine: &RoutineDescriptor) -> Routine {
    let parameter = |parameter: &Parameter| RoutineParameter {
        name: parameter.name.clone(),
        mode: number_of(&MODES, &parameter.mode),
        ty: Some(encode_parameter_type(parameter.ty)),
        default: parameter.default.clone(),
    };
    let settings = routine.settings.iter().flat_map(|(name, value)| [name.clone(), value.clone()]);
    Routine {
        oid: routine.oid,
        is_procedure: routine.is_procedure,
        parameters: routine.parameters.iter().map(parameter).collect(),
        result: Some(encode_parameter_type(routine.result)),
        is_set: routine.is_set,
        volatility: number_of(&VOLATILITIES, &routine.volatility),
        strict: routine.strict,
        options: routine.options.clone(),
        settings: settings.collect(),
        form: number_of(&FORMS, &routine.form),
        text: routine.text.clone(),
        is_bound: routine.is_bound,
        writes: routine.writes,
        aggregate: routine.aggregate.as_ref().map(encode_aggregate),
        operator: routine.operator.clone().map(encode_operator),
        language: number_of(&LANGUAGES, &routine.language),
    }
}

pub(super) fn decode_routine(routine: Routine) -> SqlResult<RoutineDescriptor> {
    let parameter = |parameter: RoutineParameter| {
        Ok(Parameter {
            mode: numbered(&MODES, parameter.mode)?,
            ty: decode_parameter_type(parameter.ty)?,
            name: parameter.name,
            default: parameter.default,
        })
    };
    let settings = routine.settings.as_chunks().0.iter();
    Ok(RoutineDescriptor {
        oid: routine.oid,
        is_procedure: routine.is_procedure,
        parameters: routine.parameters.into_iter().map(parameter).collect::<SqlResult<_>>()?,
        result: decode_parameter_type(routine.result)?,
        is_set: routine.is_set,
        volatility: numbered(&VOLATILITIES, routine.volatility)?,
        strict: routine.strict,
        options: routine.options,
        settings: settings.map(|[name, value]| (name.clone(), value.clone())).collect(),
        form: numbered(&FORMS, routine.form)?,
        text: routine.text,
        is_bound: routine.is_bound,
        writes: routine.writes,
        aggregate: routine.aggregate.map(decode_aggregate).transpose()?,
        operator: routine.operator.map(decode_operator),
        language: numbered(&LANGUAGES, routine.language)?,
    })
}
