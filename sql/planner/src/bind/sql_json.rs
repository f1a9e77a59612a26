//! The SQL/JSON constructors and aggregates, and IS JSON. They become calls of the internal
//! functions that [`sql_catalog::function::sql_json`] describes.

use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::sql_json::{
    ARRAY, ARRAY_AGGREGATE, IS_JSON, IS_JSONB, IS_UNIQUE, NO_ARRAY, NO_OBJECT, NO_SCALAR, OBJECT,
    OBJECT_AGGREGATE, SKIPS_NULLS, UNIQUE_KEYS,
};
use sql_catalog::function::{CastContext, FunctionRef};
use sql_parse::sql_json::{self, Argument, Call};
use sql_parse::syntax::{self, JsonKind, Name, TypeName, Value};
use sql_plan::{AggregateCall, Expr, Node, SubqueryKind, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TypeId};

use super::fold::fold_constant;
use super::resolve::needs_type_to_print;
use super::udf::Callee;
use super::{Binder, LocatedExpr, Parameters, Resolver};

impl Binder<'_> {
    /// Returns a call's clauses if it is SQL/JSON syntax, and records that for a stored definition.
    /// A call without clauses is left to a user's function of the name.
    pub(super) fn json_syntax_of<'a>(
        &mut self,
        callee: &Callee,
        args: &'a [syntax::Argument],
        position: Option<u32>,
    ) -> Option<Call<'a>> {
        let name = callee.name.as_str();
        if !sql_json::is_function(name) {
            return None;
        }
        let call = Call::read(args)?;
        let fits = match name {
            "json_array" => true,
            "json_object" => call.args.is_empty(),
            "json_arrayagg" | "json_scalar" | "json_serialize" => call.args.len() == 1,
            "json_exists" | "json_query" | "json_value" => call.args.len() == 2,
            _ => false,
        };
        let is_syntax = call.has_clauses
            || fits
                && match callee.schema.as_deref() {
                    Some(schema) => Provider::parse(schema) == Some(Provider::Core),
                    None => !self.has_leading_rival(callee),
                };
        is_syntax.then(|| {
            self.origin.record_core_call(position, name);
            call
        })
    }

    /// Parses a string or `bytea` as `json`. Returns other values unchanged.
    fn json_parsed(&mut self, value: Expr, place: Option<u32>) -> SqlResult<Expr> {
        let text = match value.ty().underlying().base() {
            SqlType::Bytea => self.invoke("convert_from", vec![(value, place), utf8()], place)?,
            ty if ty.is_text() || ty == SqlType::Unknown => self.settle(value, place)?,
            _ => return Ok(value),
        };
        self.explicit_cast(text, SqlType::Json, place, place)
    }

    /// Binds an argument. With FORMAT JSON, its type is `json` or `jsonb`.
    pub(super) fn json_argument(&mut self, argument: &Argument<'_>) -> SqlResult<Expr> {
        let (value, place) = self.located(argument.expr)?;
        if argument.is_formatted {
            return require_json(self.json_parsed(value, place)?, "explicit", place);
        }
        let ty = value.ty();
        if needs_type_to_print(ty) {
            let text = if ty.element().is_some() { TypeId::Text.array() } else { SqlType::Text };
            return self.explicit_cast(value, text, place, place);
        }
        // The function may print the `regclass` fields of a row.
        if ty.holds_names() {
            self.resolver.look_up(sql_catalog::CatalogPreload::Objects);
        }
        self.settle(value, place)
    }

    /// Converts a constructed value to the type after RETURNING.
    fn json_returned(
        &mut self,
        value: Expr,
        ty: Option<SqlType>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let (Some(ty), from) = (ty, value.ty()) else { return Ok(value) };
        let value = match ty.underlying() {
            SqlType::Bytea => {
                let text = self.explicit_cast(value, SqlType::Text, position, position)?;
                self.invoke("convert_to", vec![(text, position), utf8()], position)?
            }
            _ => value,
        };
        self.try_coerce(value, ty, CastContext::Assignment, position)?.ok_or_else(|| {
            let text = format!("cannot cast type {} to {}", from.name(), ty.base().name());
            SqlError::new(SqlState::CANNOT_COERCE, text).at_if(position)
        })
    }

    /// Binds JSON, JSON_SCALAR, JSON_SERIALIZE, JSON_OBJECT or JSON_ARRAY.
    pub(super) fn bind_json_constructor(
        &mut self,
        name: &str,
        call: &Call<'_>,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let ty = call.output.ty.map(|ty| self.type_of(ty)).transpose()?;
        if let Some(query) = call.query {
            let value = self.json_array_of_query(query, ty)?;
            return self.json_returned(value, ty, position);
        }
        let args = call.args.iter().map(|arg| self.json_argument(arg));
        let mut args = args.collect::<SqlResult<Vec<_>>>()?;
        if let "json_object" | "json_array" = name {
            let is_object = name == "json_object";
            let is_jsonb = match ty {
                Some(ty) => ty.underlying() == SqlType::Jsonb,
                None => args.iter().any(|arg| arg.ty().underlying() == SqlType::Jsonb),
            };
            let flags = flag(is_jsonb, IS_JSONB)
                | flag(call.skips_nulls.unwrap_or(!is_object), SKIPS_NULLS)
                | flag(call.is_unique, IS_UNIQUE);
            let is_stable = !args.iter().all(|arg| is_plain(arg.ty()));
            let oid = if is_object { OBJECT } else { ARRAY };
            let function = function(&self.resolver, oid + u32::from(is_stable))?;
            args.insert(0, integer(flags));
            let own = if is_jsonb { SqlType::Jsonb } else { SqlType::Json };
            let value =
                fold_constant(&self.resolver, Expr::Call { function, args, ty: own }, position)?;
            return self.json_returned(value, ty, position);
        }
        let value = args.pop().ok_or_else(|| SqlError::internal("missing SQL/JSON argument"))?;
        if name == "json_scalar" {
            return self.invoke("to_json", vec![(value, position)], position);
        }
        let value = self.json_parsed(value, position)?;
        if name == "json" {
            let value = self.explicit_cast(value, SqlType::Json, position, position)?;
            if !call.is_unique {
                return Ok(value);
            }
            let function = function(&self.resolver, UNIQUE_KEYS)?;
            return Ok(Expr::Call { function, args: vec![value], ty: SqlType::Json });
        }
        let ty = ty.unwrap_or(SqlType::Text);
        if ty.underlying() != SqlType::Bytea && ty.category() != 'S' {
            let text =
                format!("cannot use type {} in RETURNING clause of JSON_SERIALIZE()", ty.name());
            let error = SqlError::new(SqlState::DATATYPE_MISMATCH, text);
            return Err(error.hint("Try returning a string type or bytea.").at_if(position));
        }
        self.json_returned(require_json(value, "implicit", position)?, Some(ty), position)
    }

    /// Binds JSON_ARRAY of a query as a subquery that aggregates its rows.
    fn json_array_of_query(
        &mut self,
        query: &syntax::Query,
        returning: Option<SqlType>,
    ) -> SqlResult<Expr> {
        let Expr::Subquery { plan: input, ty: element, .. } = self.scalar_subquery(query)? else {
            return Err(SqlError::internal("expected a subquery"));
        };
        let is_jsonb = returning.unwrap_or(element).underlying() == SqlType::Jsonb;
        let name = if is_jsonb { "jsonb_agg_strict" } else { "json_agg_strict" };
        let element = if element == SqlType::Unknown { SqlType::Text } else { element };
        let (function, args, ty) =
            self.function(name, vec![(Expr::Slot(0, element), None)], None)?;
        let distinct = false;
        let filter = None;
        let order = Vec::new();
        let fold = None;
        let aggregates = vec![AggregateCall { function, args, distinct, filter, order, ty, fold }];
        let rows = node::Aggregate { input, keys: Vec::new(), sets: Vec::new(), aggregates };
        Ok(Expr::Subquery { kind: SubqueryKind::Scalar, plan: Box::new(Node::Aggregate(rows)), ty })
    }

    /// Binds JSON_ARRAYAGG or JSON_OBJECTAGG as a call of an ordinary aggregate.
    pub(super) fn bind_json_aggregate(
        &mut self,
        name: &str,
        call: &Call<'_>,
        written: &syntax::Call,
        position: Option<u32>,
    ) -> SqlResult<Expr> {
        let ty = call.output.ty.map(|ty| self.type_of(ty)).transpose()?;
        let is_object = name == "json_objectagg";
        let skips_nulls = call.skips_nulls.unwrap_or(!is_object);
        let cast = |expr: &syntax::Expr, ty| syntax::Expr::Cast {
            operand: Box::new(expr.clone()),
            ty: Box::new(TypeName::built_in(ty)),
            position: expr.position(),
        };
        let value = |arg: &Argument<'_>| match arg.expr {
            expr if arg.is_formatted => cast(expr, "json"),
            // An untyped value must not select the overload for `jsonb`.
            expr @ syntax::Expr::Literal(it) if is_untyped(&self.parameters, &it.value) => {
                cast(expr, "text")
            }
            expr => expr.clone(),
        };
        let mut args: Vec<syntax::Expr> = call.args.iter().map(value).collect();
        let called = match ty {
            None => {
                let flags = flag(skips_nulls, SKIPS_NULLS) | flag(call.is_unique, IS_UNIQUE);
                args.push(Value::Number(flags.to_string()).into());
                String::from(if is_object { OBJECT_AGGREGATE } else { ARRAY_AGGREGATE })
            }
            Some(ty) => [
                if ty.underlying() == SqlType::Jsonb { "jsonb" } else { "json" },
                if is_object { "_object_agg" } else { "_agg" },
                if call.is_unique { "_unique" } else { "" },
                if skips_nulls { "_strict" } else { "" },
            ]
            .concat(),
        };
        let schema = Some("pg_catalog".to_owned());
        let plain = syntax::Call {
            name: Name { database: None, schema, name: called, position: None },
            is_bare: false,
            args: args.into_iter().map(syntax::Argument::Value).collect(),
            is_distinct: written.is_distinct,
            order: written.order.iter().chain(&call.order).cloned().collect(),
            within_group: written.within_group.clone(),
            filter: written.filter.clone(),
            over: written.over.clone(),
        };
        let value = self.call(&plain).map_err(|error| error.at_if(position))?;
        self.json_returned(value, ty, position)
    }

    /// Binds IS JSON.
    pub(super) fn bind_json_test(
        &mut self,
        (value, place): LocatedExpr,
        kind: Option<JsonKind>,
        is_unique: bool,
    ) -> SqlResult<Expr> {
        let text = match value.ty().underlying().base() {
            SqlType::Bytea => self.invoke("convert_from", vec![(value, place), utf8()], place)?,
            ty if ty.is_text()
                || matches!(ty, SqlType::Unknown | SqlType::Json | SqlType::Jsonb) =>
            {
                self.explicit_cast(value, SqlType::Text, place, place)?
            }
            ty => {
                let text = format!("cannot use type {} in IS JSON predicate", ty.name());
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place));
            }
        };
        let flags = flag(is_unique, IS_UNIQUE)
            | match kind {
                None | Some(JsonKind::Value) => 0,
                Some(JsonKind::Object) => NO_ARRAY | NO_SCALAR,
                Some(JsonKind::Array) => NO_OBJECT | NO_SCALAR,
                Some(JsonKind::Scalar) => NO_OBJECT | NO_ARRAY,
            };
        let function = function(&self.resolver, IS_JSON)?;
        let args = vec![text, integer(flags)];
        fold_constant(&self.resolver, Expr::Call { function, args, ty: SqlType::Bool }, place)
    }
}

pub(super) fn function(resolver: &Resolver<'_>, oid: u32) -> SqlResult<FunctionRef> {
    resolver
        .functions
        .function(oid)
        .map(Into::into)
        .ok_or_else(|| SqlError::internal(format!("no function {oid}")))
}

pub(super) fn integer(value: i32) -> Expr {
    Expr::Const(Datum::Int4(value), SqlType::Int4)
}

/// True if no setting affects the text of a type's values.
pub(super) fn is_plain(ty: SqlType) -> bool {
    use SqlType as T;
    let ty = ty.underlying().base();
    ty.is_text()
        || matches!(ty, T::Bool | T::Int2 | T::Int4 | T::Int8 | T::Float4 | T::Float8)
        || matches!(ty, T::Numeric(_) | T::Json | T::Jsonb | T::Uuid)
}

fn flag(is_set: bool, flag: i32) -> i32 {
    if is_set { flag } else { 0 }
}

fn utf8() -> (Expr, Option<u32>) {
    (Expr::Const(Datum::text("UTF8"), SqlType::Name), None)
}

fn require_json(value: Expr, clause: &str, place: Option<u32>) -> SqlResult<Expr> {
    if matches!(value.ty().underlying(), SqlType::Json | SqlType::Jsonb) {
        return Ok(value);
    }
    let text = format!("cannot use non-string types with {clause} FORMAT JSON clause");
    Err(SqlError::new(SqlState::DATATYPE_MISMATCH, text).at_if(place))
}

/// True for a string, for NULL, and for a parameter whose type is not known yet.
fn is_untyped(parameters: &Parameters<'_>, value: &Value) -> bool {
    match value {
        Value::Number(_) | Value::Boolean(_) => false,
        Value::Parameter(index) => {
            let ty = parameters.types.get(*index);
            parameters.arguments.is_none() && ty.is_none_or(|ty| *ty == SqlType::Unknown)
        }
        Value::String(_) | Value::Bits(_) | Value::Null => true,
    }
}
