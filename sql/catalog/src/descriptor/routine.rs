//! User-defined functions and procedures.
//!
//! - ROUTINE-1. All overloads of a name share one descriptor, so a lookup finds every candidate and
//!   is invalidated when one is added.
//! - ROUTINE-2. Callers see a routine as a [`Function`], like a built-in one.

use std::sync::Arc;

use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::operator::OperatorDescriptor;
use super::{Descriptor, ObjectDefinition};
use crate::function::{
    Body, Callable, Function, FunctionRef, ParamType, UserAggregate, UserFunction, Volatility,
};

/// A function, or a procedure.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutineDescriptor {
    /// Its oid in `pg_proc`.
    pub oid: u32,
    /// True for a procedure, which only CALL can invoke.
    pub is_procedure: bool,
    /// Input and output parameters, as declared.
    pub parameters: Vec<Parameter>,
    /// The return type; `record` for multiple columns.
    pub result: ParamType,
    /// True if it returns a set.
    pub is_set: bool,
    /// The volatility category.
    pub volatility: Volatility,
    /// A NULL argument gives NULL without a call.
    pub strict: bool,
    /// Other options, as SQL: `SECURITY DEFINER`, `COST 10`.
    pub options: Vec<String>,
    /// Settings that it runs with: names and values.
    pub settings: Vec<(String, String)>,
    /// The language of the body.
    pub language: Language,
    /// The syntax of the body.
    pub form: BodyForm,
    /// The body, unquoted if it was given as a string.
    pub text: String,
    /// True if `text` is bound SQL ([`super::definition`]).
    pub is_bound: bool,
    /// True if the body may write.
    pub writes: bool,
    /// Set for an aggregate, which has no body.
    pub aggregate: Option<AggregateDescriptor>,
    /// Set for an operator, which has no body.
    pub operator: Option<OperatorDescriptor>,
}

/// A user-defined aggregate ([`UserAggregate`]).
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateDescriptor {
    /// The type of the state.
    pub state: ParamType,
    /// The state before the first row.
    pub start: Option<String>,
    /// The state transition function.
    pub step: Callable,
    /// The final function.
    pub end: Option<Callable>,
    /// True if the final function also takes the aggregate's arguments.
    pub end_takes_all: bool,
}

/// The language of a function body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    /// SQL.
    Sql,
    /// PL/pgSQL.
    Procedural,
}

impl Language {
    /// Its name in `pg_language`.
    pub fn name(self) -> &'static str {
        match self {
            Language::Sql => "sql",
            Language::Procedural => "plpgsql",
        }
    }
}

/// The syntax of a function body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyForm {
    /// AS, a string.
    Text,
    /// BEGIN ATOMIC … END.
    Atomic,
    /// RETURN, an expression.
    Return,
}

/// A parameter.
#[derive(Clone, Debug, PartialEq)]
pub struct Parameter {
    /// The name, or empty.
    pub name: String,
    /// The parameter mode.
    pub mode: ParameterMode,
    /// The parameter type.
    pub ty: ParamType,
    /// The default expression.
    pub default: Option<String>,
}

/// A parameter's direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterMode {
    /// In.
    In,
    /// Out.
    Out,
    /// INOUT.
    InOut,
    /// In: all arguments from here on, as an array.
    Variadic,
    /// Out: a column of RETURNS TABLE.
    Table,
}

impl ParameterMode {
    /// Returns whether the caller supplies a value.
    pub fn is_input(self) -> bool {
        matches!(self, ParameterMode::In | ParameterMode::InOut | ParameterMode::Variadic)
    }

    /// Returns whether the parameter is part of the result.
    pub fn is_output(self) -> bool {
        matches!(self, ParameterMode::Out | ParameterMode::InOut | ParameterMode::Table)
    }

    /// Returns the code used in `pg_proc`.
    pub fn letter(self) -> char {
        match self {
            ParameterMode::In => 'i',
            ParameterMode::Out => 'o',
            ParameterMode::InOut => 'b',
            ParameterMode::Variadic => 'v',
            ParameterMode::Table => 't',
        }
    }
}

/// Returns the descriptor name for a function's overloads. The NUL suffix avoids collisions with
/// relations and types.
pub fn group_name(function: &str) -> String {
    format!("{function}\0")
}

impl RoutineDescriptor {
    /// Returns the signature of an aggregate or an operator, without an OID. Its calls have the
    /// properties of its functions.
    pub fn without_body(parameters: Vec<Parameter>, result: ParamType) -> Self {
        RoutineDescriptor {
            oid: 0,
            is_procedure: false,
            parameters,
            result,
            is_set: false,
            volatility: Volatility::Immutable,
            strict: false,
            options: Vec::new(),
            settings: Vec::new(),
            language: Language::Sql,
            form: BodyForm::Text,
            text: String::new(),
            is_bound: false,
            writes: false,
            aggregate: None,
            operator: None,
        }
    }

    /// Returns the parameters that a call supplies. A procedure also takes ignored values for its
    /// OUT parameters.
    pub fn inputs(&self) -> impl Iterator<Item = &Parameter> + Clone {
        let is_procedure = self.is_procedure;
        let parameters = self.parameters.iter();
        parameters.filter(move |parameter| is_procedure || parameter.mode.is_input())
    }

    /// Returns the output parameters.
    pub fn outputs(&self) -> impl Iterator<Item = &Parameter> + Clone {
        self.parameters.iter().filter(|parameter| parameter.mode.is_output())
    }

    /// Returns the concrete parameter and result types.
    pub fn types(&self) -> impl Iterator<Item = SqlType> {
        let named = self.parameters.iter().map(|parameter| parameter.ty).chain([self.result]);
        named.filter_map(|ty| match ty {
            ParamType::Exact(ty) => Some(ty),
            _ => None,
        })
    }

    /// Mutable version of `types`.
    pub fn types_mut(&mut self) -> impl Iterator<Item = &mut SqlType> {
        let named = self.parameters.iter_mut().map(|parameter| &mut parameter.ty);
        named.chain([&mut self.result]).filter_map(|ty| match ty {
            ParamType::Exact(ty) => Some(ty),
            _ => None,
        })
    }

    /// Returns the functions that an aggregate or an operator consists of.
    pub fn support_functions(&self) -> impl Iterator<Item = Callable> {
        let steps = self.aggregate.iter().flat_map(|it| [it.step].into_iter().chain(it.end));
        steps.chain(self.operator.as_ref().map(|operator| operator.function))
    }

    /// Mutable version of `support_functions`.
    pub fn support_functions_mut(&mut self) -> impl Iterator<Item = &mut Callable> {
        let steps =
            self.aggregate.iter_mut().flat_map(|it| [&mut it.step].into_iter().chain(&mut it.end));
        steps.chain(self.operator.as_mut().map(|operator| &mut operator.function))
    }

    /// Returns whether it is SECURITY DEFINER.
    pub fn is_definer(&self) -> bool {
        self.options.iter().any(|option| option == "SECURITY DEFINER")
    }

    /// Returns the signature of this routine. `group` is its descriptor.
    pub fn function(&self, group: &Descriptor) -> SqlResult<FunctionRef> {
        // Versions that differ only in the body or the planner's estimates share a signature.
        let signature =
            (self.oid, &self.parameters, self.result, &self.aggregate, self.is_definer());
        let flags = (self.is_set, self.is_procedure, self.writes, self.strict, self.volatility);
        let content = format!("function {} {} {signature:?} {flags:?}", group.id.0, group.name);
        FunctionRef::define(content, || self.signature(group))
    }

    fn signature(&self, group: &Descriptor) -> Function {
        let outputs: Vec<&Parameter> = self.outputs().collect();
        // A function's only OUT parameter is the result itself, and names it.
        let has_fields = outputs.len() > 1 || self.is_procedure;
        let fields = if has_fields { outputs.as_slice() } else { &[] };
        let body = match &self.aggregate {
            None => Body::UserFunction(Arc::new(UserFunction {
                group: group.id.0,
                names: self.inputs().map(|parameter| parameter.name.clone()).collect(),
                defaults: self.inputs().filter_map(|input| input.default.clone()).collect(),
                columns: outputs
                    .iter()
                    .zip(1..)
                    .map(|(column, number): (_, usize)| match column.name.as_str() {
                        "" if has_fields => format!("column{number}"),
                        name => name.to_owned(),
                    })
                    .collect(),
                outputs: outputs.iter().map(|column| column.ty).collect(),
                is_set: self.is_set,
                is_procedure: self.is_procedure,
                writes: self.writes,
                is_definer: self.is_definer(),
            })),
            Some(aggregate) => {
                let AggregateDescriptor { state, start, step, end, end_takes_all } =
                    aggregate.clone();
                let group = group.id.0;
                let folded = UserAggregate { group, state, start, step, end, end_takes_all };
                Body::UserAggregate(Arc::new(folded))
            }
        };
        let column_type = |column: &&Parameter| match column.ty {
            ParamType::Exact(ty) => ty,
            _ => SqlType::Unknown,
        };
        Function {
            oid: self.oid,
            name: group.routine_name().to_owned().into(),
            args: self.inputs().map(|parameter| parameter.ty).collect(),
            variadic: self.inputs().any(|input| input.mode == ParameterMode::Variadic),
            result: self.result,
            columns: fields.iter().map(column_type).collect(),
            with_values: false,
            with_type: false,
            strict: self.strict,
            volatility: self.volatility,
            body,
            kernel: None,
        }
    }
}

impl Descriptor {
    /// Returns whether this describes the functions and procedures that share a name.
    pub fn is_routine_group(&self) -> bool {
        matches!(self.definition(), Some(ObjectDefinition::Routines(_)))
    }

    /// Returns the overloads of a routine group, in OID order. Other kinds have none.
    pub fn routines(&self) -> &[RoutineDescriptor] {
        match self.definition() {
            Some(ObjectDefinition::Routines(routines)) => routines,
            _ => &[],
        }
    }

    /// Like [`Self::routines`], but mutable.
    pub fn routines_mut(&mut self) -> &mut [RoutineDescriptor] {
        match self.definition_mut() {
            Some(ObjectDefinition::Routines(routines)) => routines,
            _ => &mut [],
        }
    }

    /// Returns a routine group's list, for adding or removing overloads. Fails for other kinds.
    pub fn overloads_mut(&mut self) -> SqlResult<&mut Vec<RoutineDescriptor>> {
        match self.definition_mut() {
            Some(ObjectDefinition::Routines(routines)) => Ok(routines),
            _ => Err(SqlError::internal("descriptor is not a routine group")),
        }
    }

    /// Returns the function name or the operator symbol of a routine group.
    pub fn routine_name(&self) -> &str {
        self.name.split('\0').next().unwrap_or_default()
    }

    /// Looks up an overload by OID.
    pub fn routine(&self, oid: u32) -> Option<&RoutineDescriptor> {
        self.routines().iter().find(|routine| routine.oid == oid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::TableId;

    #[test]
    fn replacing_a_body_makes_no_new_signature() {
        let group = Descriptor::object(
            TableId(20_000),
            "public",
            "f\0",
            ObjectDefinition::Routines(Vec::new()),
        );
        let function = |text: &str, strict| {
            let routine = RoutineDescriptor {
                oid: 20_001,
                is_procedure: false,
                parameters: Vec::new(),
                result: ParamType::Exact(SqlType::Int4),
                is_set: false,
                volatility: Volatility::Stable,
                strict,
                options: Vec::new(),
                settings: Vec::new(),
                language: Language::Sql,
                form: BodyForm::Text,
                is_bound: false,
                text: text.to_owned(),
                writes: false,
                aggregate: None,
                operator: None,
            };
            routine.function(&group).unwrap()
        };
        assert!(std::ptr::eq(&*function("select 1", false), &*function("select 2", false)));
        assert!(function("select 1", true).strict);
    }
}
