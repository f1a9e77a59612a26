//! Functions and procedures that users write.
//!
//! - G1. All of one name have one descriptor: who looks for the name finds all that it may mean, and hears of each that is added.
//! - G2. Whoever calls one knows it as a [`Function`], like those that are built in.

use sql_values::error::SqlResult;
use sql_values::types::{SqlType, kept};

use super::TableDescriptor;
use crate::function::{Body, Callable, Folded, Function, ParamType, Volatility, Written};

/// A function, or a procedure.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutineDescriptor {
    /// Its oid in `pg_proc`.
    pub oid: u32,
    /// CALL calls it, and nobody else.
    pub is_procedure: bool,
    /// What it takes and what it gives, as it was written.
    pub parameters: Vec<Parameter>,
    /// The type of what it gives: of several columns, record.
    pub result: ParamType,
    /// It gives any number of them.
    pub is_set: bool,
    /// How freely calls may be moved.
    pub volatility: Volatility,
    /// A NULL argument gives NULL without a call.
    pub strict: bool,
    /// What is said of it beside, as it is written in its definition: `SECURITY DEFINER`, `COST 10`.
    pub options: Vec<String>,
    /// Settings that it runs with: names and values.
    pub settings: Vec<(String, String)>,
    /// What its text is written in.
    pub language: Language,
    /// How its statements are written.
    pub form: BodyForm,
    /// Its statements: those of a string as they are in it.
    pub text: String,
    /// It may write.
    pub writes: bool,
    /// It is an aggregate, and has no statements.
    pub aggregate: Option<AggregateDescriptor>,
}

/// How an aggregate is made of functions ([`Folded`]).
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateDescriptor {
    /// The type of the state.
    pub state: ParamType,
    /// The state before the first row.
    pub start: Option<String>,
    /// What gives the next state.
    pub step: Callable,
    /// What gives the result.
    pub end: Option<Callable>,
    /// That takes the aggregate's arguments too.
    pub end_takes_all: bool,
}

/// What a function's text is written in.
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

/// How the statements of a function are written.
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
    /// Its name, or nothing.
    pub name: String,
    /// Which way values go.
    pub mode: ParameterMode,
    /// Its type.
    pub ty: ParamType,
    /// What it is where a call leaves it out.
    pub default: Option<String>,
}

/// Which way the values of a parameter go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterMode {
    /// In.
    In,
    /// Out.
    Out,
    /// Both.
    InOut,
    /// In: all arguments from here on, as an array.
    Variadic,
    /// Out: a column of RETURNS TABLE.
    Table,
}

impl ParameterMode {
    /// A call gives it a value.
    pub fn is_input(self) -> bool {
        matches!(self, ParameterMode::In | ParameterMode::InOut | ParameterMode::Variadic)
    }

    /// It is a part of the result.
    pub fn is_output(self) -> bool {
        matches!(self, ParameterMode::Out | ParameterMode::InOut | ParameterMode::Table)
    }

    /// As `pg_proc` has it.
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

/// The name of the descriptor of all functions of a name. No relation and no type has one that ends so.
pub fn group_name(function: &str) -> String {
    format!("{function}\0")
}

/// What a function is for those who call it.
struct Parts {
    name: String,
    args: Vec<ParamType>,
    columns: Vec<SqlType>,
    written: Written,
}

impl RoutineDescriptor {
    /// The parameters that a call gives values. Of a procedure those that go out have one too, which means nothing.
    pub fn inputs(&self) -> impl Iterator<Item = &Parameter> + Clone {
        let is_procedure = self.is_procedure;
        let parameters = self.parameters.iter();
        parameters.filter(move |parameter| is_procedure || parameter.mode.is_input())
    }

    /// Those that are the columns of its result.
    pub fn outputs(&self) -> impl Iterator<Item = &Parameter> + Clone {
        self.parameters.iter().filter(|parameter| parameter.mode.is_output())
    }

    /// The types that it names.
    pub fn types(&self) -> impl Iterator<Item = SqlType> {
        let named = self.parameters.iter().map(|parameter| parameter.ty).chain([self.result]);
        named.filter_map(|ty| match ty {
            ParamType::Exact(ty) => Some(ty),
            _ => None,
        })
    }

    /// The same, to change them.
    pub fn types_mut(&mut self) -> impl Iterator<Item = &mut SqlType> {
        let named = self.parameters.iter_mut().map(|parameter| &mut parameter.ty);
        named.chain([&mut self.result]).filter_map(|ty| match ty {
            ParamType::Exact(ty) => Some(ty),
            _ => None,
        })
    }

    /// The function as those know it who call it. `group` has its descriptor.
    pub fn function(&self, group: &TableDescriptor) -> SqlResult<&'static Function> {
        // Interned values are never freed, so the key leaves out the body and the options.
        let signature = (self.oid, &self.parameters, self.result, &self.aggregate);
        let flags = (self.is_set, self.is_procedure, self.writes, self.strict, self.volatility);
        let content = format!("function {} {} {signature:?} {flags:?}", group.id.0, group.name);
        let outputs: Vec<&Parameter> = self.outputs().collect();
        // A function's single one is the value, and lends it its name.
        let has_fields = outputs.len() > 1 || self.is_procedure;
        let fields = if has_fields { outputs.as_slice() } else { &[] };
        let parts = Parts {
            name: group.routine_name().to_owned(),
            args: self.inputs().map(|parameter| parameter.ty).collect(),
            columns: fields
                .iter()
                .map(|column| match column.ty {
                    ParamType::Exact(ty) => ty,
                    _ => SqlType::Unknown,
                })
                .collect(),
            written: Written {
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
            },
        };
        let parts = kept(format!("parts of {content}"), parts)?;
        let body = match &self.aggregate {
            None => Body::Written(&parts.written),
            Some(aggregate) => {
                let AggregateDescriptor { state, start, step, end, end_takes_all } =
                    aggregate.clone();
                let group = group.id.0;
                let folded = Folded { group, state, start, step, end, end_takes_all };
                Body::Folded(kept(format!("aggregate of {content}"), folded)?)
            }
        };
        let function = Function {
            oid: self.oid,
            name: &parts.name,
            args: &parts.args,
            variadic: self.inputs().any(|input| input.mode == ParameterMode::Variadic),
            result: self.result,
            columns: &parts.columns,
            with_values: false,
            with_type: false,
            strict: self.strict,
            volatility: self.volatility,
            body,
            kernel: None,
        };
        kept(content, function)
    }
}

impl TableDescriptor {
    /// The name of the functions that it is of.
    pub fn routine_name(&self) -> &str {
        self.name.trim_end_matches('\0')
    }

    /// A function of these, by its oid.
    pub fn routine(&self, oid: u32) -> Option<&RoutineDescriptor> {
        self.routines.iter().find(|routine| routine.oid == oid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::descriptor::{TableId, TableKind};

    #[test]
    fn replacing_a_body_interns_no_new_function() {
        let group = TableDescriptor::new(TableId(20_000), "public", "f\0", TableKind::Routines);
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
                text: text.to_owned(),
                writes: false,
                aggregate: None,
            };
            routine.function(&group).unwrap()
        };
        assert!(std::ptr::eq(function("select 1", false), function("select 2", false)));
        assert!(function("select 1", true).strict);
    }
}
