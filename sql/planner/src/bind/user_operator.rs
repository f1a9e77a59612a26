//! User-defined operators.
//!
//! They apply only where the text has their symbol. IN, BETWEEN, CASE, USING and the like always use
//! built-in comparisons, which [`check_new_operator`] keeps users from replacing.

use std::sync::Arc;

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::unscoped::FeatureFlag;
use sql_catalog::descriptor::{Descriptor, TableId, operator};
use sql_catalog::function::{FunctionRef, ParamType};
use sql_catalog::resolve;
use sql_parse::syntax;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::SqlType;

use super::candidates::{Choice, declared};
use super::resolve::params_of;
use super::udf::refresh_input_types;
use super::{Binder, Environment, LocatedExpr, Resolver, extension};

/// The symbols that syntax applies without naming them.
const IMPLIED: [&str; 10] = ["=", "<>", "<", "<=", ">", ">=", "~~", "!~~", "~~*", "!~~*"];
/// The symbols that read a part of a JSON value.
const ACCESSORS: [&str; 4] = ["->", "->>", "#>", "#>>"];
/// The symbols that lose their precedence within `OPERATOR(…)`.
const RANKED: [&str; 12] = ["=", "<>", "<", "<=", ">", ">=", "+", "-", "*", "/", "%", "^"];

/// One of the operators in a descriptor.
pub(super) struct UserOperator {
    group: Descriptor,
    pub(super) routine: RoutineDescriptor,
}

impl UserOperator {
    pub(super) fn params(&self) -> Vec<ParamType> {
        self.routine.inputs().map(|input| input.ty).collect()
    }
}

fn split(name: &str) -> (Option<&str>, &str) {
    name.rsplit_once('.').map_or((None, name), |(schema, symbol)| (Some(schema), symbol))
}

/// True if no user's operator can take these operands from a built-in one that accepts them.
/// Most statements thereby need not depend on the absence of operators.
fn is_reserved(symbol: &str, types: &[SqlType]) -> bool {
    let is_plain = |ty: &SqlType| {
        let is_built_in = SqlType::from_oid(ty.oid()).is_some();
        *ty == SqlType::Unknown || is_built_in && matches!(ty.category(), 'S' | 'N')
    };
    types.iter().all(is_plain)
        || ACCESSORS.contains(&symbol)
            && matches!(types, [SqlType::Json | SqlType::Jsonb, right] if is_plain(right))
}

/// Returns the operand types, with an untyped one taken to have the other's type.
fn assumed(types: &[SqlType], reduce: fn(SqlType) -> SqlType) -> Vec<ParamType> {
    match types {
        [SqlType::Unknown, other] | [other, SqlType::Unknown] => {
            vec![ParamType::Exact(reduce(*other)); 2]
        }
        _ => types.iter().map(|ty| ParamType::Exact(reduce(*ty))).collect(),
    }
}

/// Fails with 0A000 for an operator that would not apply everywhere it does in PostgreSQL.
pub fn check_new_operator(
    environment: &Environment<'_>,
    symbol: &str,
    params: &[ParamType],
) -> SqlResult<()> {
    let exact = |param: &ParamType| if let ParamType::Exact(ty) = param { Some(*ty) } else { None };
    let is_taken = match params.iter().map(exact).collect::<Option<Vec<SqlType>>>().as_deref() {
        None => IMPLIED.contains(&symbol),
        Some([SqlType::Json | SqlType::Jsonb, SqlType::Json | SqlType::Jsonb])
            if ACCESSORS.contains(&symbol) =>
        {
            true
        }
        Some(types) if IMPLIED.contains(&symbol) || is_reserved(symbol, types) => {
            let binder = Binder::new(environment, Arc::default());
            binder.resolver.find_operator(symbol, types, None).is_ok()
        }
        Some(_) => false,
    };
    match is_taken {
        true => {
            Err(SqlError::unsupported(format!("an operator that replaces the built-in {symbol}"))
                .hint("Choose another symbol."))
        }
        false => Ok(()),
    }
}

impl Resolver<'_> {
    /// Returns the operator that bound SQL names, if `name` is such a reference.
    pub(super) fn bound_operator(&mut self, name: &str) -> SqlResult<Option<UserOperator>> {
        let (schema, symbol) = split(name);
        let Some(ObjectRef { descriptor, routine }) = schema.and_then(ObjectRef::parse) else {
            return Ok(None);
        };
        let group =
            self.catalog.descriptor_by_id(descriptor)?.filter(Descriptor::is_operator_group);
        let routine = group.as_ref().and_then(|group| group.routine(routine?).cloned());
        let Some((group, routine)) = group.zip(routine) else {
            let text = format!("operator does not exist: {symbol}");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text));
        };
        self.depend(&group);
        Ok(Some(UserOperator { group, routine }))
    }

    /// Returns the user's operator that a name means for these operands, unless it means a built-in
    /// one or none.
    fn user_operator(&mut self, name: &str, types: &[SqlType]) -> SqlResult<Option<UserOperator>> {
        let (schema, symbol) = split(name);
        let path = self.catalog.configured_path();
        let is_decided = |params: &[ParamType]| {
            is_reserved(symbol, types)
                || params == assumed(types, declared) && !resolve::has_schema_before_core(path)
        };
        if schema == Some(resolve::CORE)
            || schema.is_none()
                && self.find_operator(name, types, None).is_ok_and(|it| is_decided(&params_of(&it)))
            || self.catalog.unscoped(FeatureFlag::Operators.name()).is_none()
        {
            return Ok(None);
        }
        let mut all: Vec<(Vec<ParamType>, Option<UserOperator>)> = Vec::new();
        for group in self.catalog.routines(schema, &operator::routine_name(symbol))? {
            self.depend(&group);
            for routine in group.routines().iter().filter(|it| it.parameters.len() == types.len()) {
                let own = UserOperator { group: group.clone(), routine: routine.clone() };
                all.push((own.params(), Some(own)));
            }
        }
        let own: Vec<_> = all.iter().map(|(params, _)| params.clone()).collect();
        if matches!(self.choose(types, &own), Choice::None) {
            return Ok(None);
        }
        // Of two operators with the same operand types, the first on the search path counts.
        let place = |schema: &str| path.iter().position(|known| known == schema);
        let built_in = extension::operators(self, name, types)?.into_iter();
        let built_in = built_in.map(|it| params_of(&it)).filter(|it| it.len() == types.len());
        all.extend(built_in.map(|params| (params, None)));
        all.sort_by_key(|(_, own)| {
            place(own.as_ref().map_or(resolve::CORE, |it| &it.group.schema))
        });
        let mut params: Vec<Vec<ParamType>> = Vec::new();
        all.retain(|(own, _)| {
            let is_new = !params.contains(own);
            params.extend(is_new.then(|| own.clone()));
            is_new
        });
        let exact = [assumed(types, declared), assumed(types, SqlType::base)];
        let exact = exact.iter().find_map(|wanted| params.iter().position(|own| own == wanted));
        match exact.map_or_else(|| self.choose(types, &params), Choice::One) {
            Choice::One(index) => Ok(all.swap_remove(index).1),
            Choice::None => Ok(None),
            Choice::Many => {
                let mut words: Vec<String> = types.iter().map(|ty| ty.name()).collect();
                words.insert(types.len() - 1, name.to_owned());
                let text = format!("operator is not unique: {}", words.join(" "));
                Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, text).hint(
                    "Could not choose a best candidate operator. You might need to add explicit type casts.",
                ))
            }
        }
    }

    /// Returns how to write an operator in this session.
    pub(super) fn operator_spelling(
        &mut self,
        operator: &UserOperator,
        types: &[SqlType],
    ) -> String {
        let symbol = operator.group.routine_name();
        match self.user_operator(symbol, types) {
            Ok(Some(found)) if found.routine.oid == operator.routine.oid => symbol.to_owned(),
            _ => format!("OPERATOR({}.{symbol})", quoted_identifier(&operator.group.schema)),
        }
    }

    fn function_of_operator(&mut self, operator: &UserOperator) -> SqlResult<FunctionRef> {
        let missing = || SqlError::internal("an operator has no function");
        let function = operator.routine.operator.as_ref().ok_or_else(missing)?.function;
        if function.group == 0 {
            return Ok(self.functions.function(function.oid).ok_or_else(missing)?.into());
        }
        let group = self.catalog.descriptor_by_id(TableId(function.group))?.ok_or_else(missing)?;
        self.depend(&group);
        refresh_input_types(self, group.routine(function.oid).ok_or_else(missing)?)?
            .function(&group)
    }
}

impl Binder<'_> {
    /// Returns the user's operator that the current text means by a name, if any. `prefixed` is the
    /// operand of a prefix operator.
    pub(super) fn find_user_operator(
        &mut self,
        name: &str,
        types: &[SqlType],
        prefixed: Option<&syntax::Expr>,
        position: Option<u32>,
    ) -> SqlResult<Option<UserOperator>> {
        let bound = self.resolver.bound_operator(name)?;
        if bound.is_some() || self.origin.is_in_bound_sql() {
            return Ok(bound);
        }
        let found = self.resolver.user_operator(name, types).map_err(|it| it.at_if(position))?;
        let Some(found) = found else { return Ok(None) };
        self.require_named(&found.group);
        // A dump shows such a body as it is stored, and must then qualify the operator.
        let is_in_body = self.origin.recorder.is_some() && self.parameters.arguments.is_some();
        if is_in_body && RANKED.contains(&name) {
            let what = format!("the user-defined operator {name} in a SQL-standard function body");
            let hint = "Qualify it with OPERATOR(schema.symbol), or quote the body.";
            return Err(SqlError::unsupported(what).hint(hint).at_if(position));
        }
        let object = ObjectRef { descriptor: found.group.id, routine: Some(found.routine.oid) };
        self.origin.record_user_operator(position, split(name).1, prefixed, object)?;
        Ok(Some(found))
    }

    /// Binds an operator as a call of its function.
    pub(super) fn user_operation(
        &mut self,
        operator: &UserOperator,
        operands: Vec<LocatedExpr>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let function = self.resolver.function_of_operator(operator)?;
        let name = function.name.to_string();
        let (function, args, ty) =
            self.function_of(&[function], &name, operands.into(), false, position)?;
        self.resolved_call(function, args, ty, position)
    }

    /// Binds a prefix operator that the text names.
    pub(super) fn written_prefix(
        &mut self,
        name: &str,
        (written, operand): (&syntax::Expr, LocatedExpr),
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        match self.find_user_operator(name, &[operand.0.ty()], Some(written), position)? {
            Some(operator) => self.user_operation(&operator, vec![operand], position),
            None => self.operator(super::resolve::catalog_operator(name), vec![operand], position),
        }
    }
}
