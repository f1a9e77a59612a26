//! Applies user-defined casts.
//!
//! In a statement, overload resolution ranks the implicit ones like built-in casts. In stored
//! definitions and internal queries it considers them only if the built-in casts select no
//! candidate, so that a new cast does not change which function those call.

use std::sync::Arc;

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::cast::descriptor_name;
use sql_catalog::descriptor::unscoped::FeatureFlag;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::function::{
    Body, Callable, CastContext, Function, FunctionRef, Operator, ParamType,
};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType, UserType};

use super::access::{field_at, record_fields, row_fields};
use super::udf::{refresh_input_types, refresh_row_type};
use super::{Binder, LocatedExpr, Resolver};

/// Looks up the user-defined cast between the base types of two types.
fn find(resolver: &Resolver<'_>, from: SqlType, to: SqlType) -> Option<Descriptor> {
    let from = from.base();
    let to = to.base();
    let is_anonymous = |ty: SqlType| matches!(ty, SqlType::Unknown | SqlType::Record);
    if from == to
        || is_anonymous(from)
        || is_anonymous(to)
        || resolver.functions.cast(from, to).is_some()
    {
        return None;
    }
    resolver.catalog.unscoped(FeatureFlag::Casts.name())?;
    resolver.catalog.unscoped(&descriptor_name([from.oid(), to.oid()]))
}

/// Returns the element types if both types are arrays.
fn elements(from: SqlType, to: SqlType) -> Option<(SqlType, SqlType)> {
    match to.base() {
        SqlType::Array(to) => Some((from.element()?, to.scalar())),
        _ => None,
    }
}

/// Returns the cast between two types or else between their elements, and true for the latter.
fn find_either(resolver: &Resolver<'_>, from: SqlType, to: SqlType) -> Option<(Descriptor, bool)> {
    let of_elements = || elements(from, to).and_then(|(from, to)| find(resolver, from, to));
    find(resolver, from, to).map(|found| (found, false)).or_else(|| Some((of_elements()?, true)))
}

/// Returns whether a user-defined cast applies in a context.
pub(super) fn exists(
    resolver: &Resolver<'_>,
    from: SqlType,
    to: SqlType,
    context: CastContext,
) -> bool {
    find_either(resolver, from, to)
        .is_some_and(|(found, _)| found.cast().is_some_and(|it| it.context <= context))
}

/// How to convert between two types.
pub(super) enum Route {
    /// By the built-in rules.
    BuiltIn,
    /// Not in this context.
    Refused,
    /// By a cast's function.
    Function(Callable),
    /// Through text.
    InOut,
}

impl Binder<'_> {
    /// Resolves overloads under the rank that user-defined casts have in the current text.
    /// `unnamed` identifies a result that bound SQL would not record.
    pub(super) fn ranking_user_casts<T>(
        &mut self,
        resolve: &dyn Fn(&Resolver<'_>) -> T,
        unnamed: &dyn Fn(&T) -> Option<u32>,
    ) -> SqlResult<T> {
        let ranks = !self.is_in_stored_definition() && !self.origin.is_in_bound_sql();
        self.resolver.ranks_user_casts = ranks;
        let chosen = resolve(&self.resolver);
        self.resolver.ranks_user_casts = false;
        // A new definition must keep its meaning once it is stored.
        if ranks
            && self.origin.recorder.is_some()
            && let Some(oid) = unnamed(&chosen)
            && unnamed(&resolve(&self.resolver)) != Some(oid)
        {
            let what = "a definition in which an implicit user-defined cast selects one of several built-in overloads";
            return Err(SqlError::unsupported(what).hint("Write the cast explicitly."));
        }
        Ok(chosen)
    }

    /// Resolves an operator that the current text applies to operands of these types.
    pub(super) fn written_operator(
        &mut self,
        name: &str,
        types: &[SqlType],
        position: Option<u32>,
    ) -> SqlResult<Operator> {
        self.ranking_user_casts::<SqlResult<Operator>>(
            &|resolver| resolver.find_operator(name, types, position),
            &|found| found.as_ref().ok().map(|operator| operator.oid),
        )?
    }

    /// Decides how to convert, and records the use of a user-defined cast.
    pub(super) fn cast_route(
        &mut self,
        from: SqlType,
        to: SqlType,
        context: CastContext,
    ) -> SqlResult<Route> {
        let Some((found, of_elements)) = find_either(&self.resolver, from, to) else {
            return Ok(Route::BuiltIn);
        };
        let Some(cast) = found.cast() else { return Ok(Route::BuiltIn) };
        self.resolver.depend(&found);
        if cast.context > context {
            // A stored definition may be older than the cast.
            return Ok(if self.is_in_stored_definition() {
                Route::BuiltIn
            } else {
                Route::Refused
            });
        }
        let (from, to) = elements(from, to).filter(|_| of_elements).unwrap_or((from, to));
        let has_string = from.category() == 'S' || to.category() == 'S';
        if cast.function().is_none()
            && has_string
            && self.resolver.has_built_in_cast(from, to, context)
        {
            return Ok(Route::BuiltIn);
        }
        self.origin.record_cast(found.id);
        match cast.function() {
            // The executor converts elements through text unless a built-in cast exists.
            None if has_string || !of_elements => Ok(Route::InOut),
            Some(function) if !of_elements => Ok(Route::Function(function)),
            _ => Err(SqlError::unsupported(format!(
                "applying the {} to the elements of an array",
                cast.label
            ))),
        }
    }

    /// Calls a cast's function, for which the caller needs EXECUTE. The result may lack the
    /// modifier.
    pub(super) fn call_cast_function(
        &mut self,
        callable: Callable,
        (value, position): LocatedExpr,
        to: SqlType,
        explicit: bool,
    ) -> SqlResult<Expr> {
        let function = function_of(&mut self.resolver, callable)?;
        let is_built_in = match function.body {
            Body::UserFunction(ref written) => {
                self.record_user_call(&function, written, false, position)?;
                false
            }
            _ => {
                self.resolver.look_up(CatalogPreload::of_call(&function));
                true
            }
        };
        let typmod = Expr::Const(Datum::Int4(to.typmod()), SqlType::Int4);
        let all = [value, typmod, Expr::Const(Datum::Bool(explicit), SqlType::Bool)];
        let args = all.into_iter().take(function.args.len()).map(|arg| (arg, position)).collect();
        let (mut args, ty) =
            self.fit(&function.args, function.result, args, is_built_in, position)?;
        if function.with_type {
            args.push(Expr::Const(Datum::Int8(ty.number()), SqlType::Int8));
        }
        if function.args.len() > 1 && ty == to.base() {
            // The function has applied the modifier.
            return Ok(Expr::Call { function, args, ty: to });
        }
        let call = Expr::Call { function, args, ty: refresh_row_type(&mut self.resolver, ty)? };
        self.explicit_cast(call, to.base(), position, position)
    }

    /// Returns whether a type is or contains one with a cast to `json`.
    fn has_json_cast(&mut self, ty: SqlType) -> bool {
        match (ty.element(), ty.underlying()) {
            (Some(element), _) => self.has_json_cast(element),
            (None, SqlType::Composite(_)) => {
                let fields =
                    row_fields(&self.levels, &Expr::Const(Datum::Null, ty)).unwrap_or_default();
                fields.iter().any(|(_, ty)| self.has_json_cast(*ty))
            }
            (None, ty) => json_function(&mut self.resolver, ty).is_some(),
        }
    }

    /// Replaces the parts of a value that have a cast to `json` with their JSON form.
    fn with_json_casts(&mut self, mut value: Expr, position: Option<u32>) -> SqlResult<Expr> {
        let ty = value.ty();
        if let Some(callable) = json_function(&mut self.resolver, ty) {
            let shared = super::operand::SharedOperand::take(&mut value);
            let null = (
                Expr::IsNull(Box::new(self.budget.copy(&value)?)),
                Expr::Const(Datum::Null, SqlType::Json),
            );
            let json = self.call_cast_function(callable, (value, position), SqlType::Json, true)?;
            return Ok(shared.around(Expr::Case {
                branches: vec![null],
                otherwise: Some(Box::new(json)),
                ty: SqlType::Json,
            }));
        }
        if let Expr::Row(parts, names) = value {
            let parts =
                parts.into_iter().map(|part| self.deeper(|it| it.with_json_casts(part, position)));
            return Ok(Expr::Row(parts.collect::<SqlResult<_>>()?, names));
        }
        if ty.element().is_some() && self.has_json_cast(ty) {
            let what = format!("converting {} to JSON with a user-defined cast", ty.name());
            return Err(SqlError::unsupported(what)
                .hint("Aggregate the elements with json_agg.")
                .at_if(position));
        }
        let fields = record_fields(&self.levels, &value)
            .or_else(|| row_fields(&self.levels, &value))
            .unwrap_or_default();
        if !fields.iter().any(|(_, ty)| self.has_json_cast(*ty)) {
            return Ok(value);
        }
        let mut parts = Vec::with_capacity(fields.len());
        for (at, (_, ty)) in fields.iter().enumerate() {
            parts.push(field_at(&mut self.budget, &value, at, *ty)?);
        }
        let names = fields.iter().map(|(name, _)| Arc::<str>::from(name.as_str())).collect();
        let row = self.with_json_casts(Expr::Row(parts, Some(names)), position)?;
        let null = (Expr::IsNull(Box::new(value)), Expr::Const(Datum::Null, SqlType::Record));
        Ok(Expr::Case { branches: vec![null], otherwise: Some(Box::new(row)), ty: SqlType::Record })
    }

    /// Applies casts to `json` to the values that a built-in function turns into JSON.
    pub(super) fn json_arguments(
        &mut self,
        function: &Function,
        args: Vec<LocatedExpr>,
    ) -> SqlResult<Vec<LocatedExpr>> {
        let makes_json =
            matches!(function.result, ParamType::Exact(SqlType::Json | SqlType::Jsonb));
        let has_keys =
            match function.name.trim_start_matches("jsonb_").trim_start_matches("json_") {
                _ if !makes_json || self.resolver.functions.function(function.oid).is_none() => {
                    return Ok(args);
                }
                "to_json" | "to_jsonb" | "row_to_json" | "array_to_json" | "agg"
                | "build_array" => false,
                "build_object" | "object_agg" => true,
                _ => return Ok(args),
            };
        let convert = |(at, (arg, place)): (usize, LocatedExpr)| match has_keys && at % 2 == 0 {
            true => Ok((arg, place)),
            false => self.with_json_casts(arg, place).map(|arg| (arg, place)),
        };
        args.into_iter().enumerate().map(convert).collect()
    }
}

/// Converts a value to the base type `to` through its text form.
pub(super) fn through_text(resolver: &mut Resolver<'_>, mut value: Expr, to: SqlType) -> Expr {
    let from = value.ty();
    if from.holds_names() || to.holds_names() {
        resolver.look_up(CatalogPreload::Objects);
    }
    // A direct conversion between rows would keep the fields as they are.
    if matches!((from.base(), to), (SqlType::Composite(_), SqlType::Composite(_))) {
        value = Expr::Cast { input: Box::new(value), ty: SqlType::Text, explicit: false };
    }
    Expr::Cast { input: Box::new(value), ty: to, explicit: false }
}

fn function_of(resolver: &mut Resolver<'_>, callable: Callable) -> SqlResult<FunctionRef> {
    let missing = || SqlError::internal("the function of a cast is missing");
    if callable.group == 0 {
        return resolver
            .functions
            .function(callable.oid)
            .map(FunctionRef::from)
            .ok_or_else(missing);
    }
    let group = resolver.catalog.descriptor_by_id(TableId(callable.group))?.ok_or_else(missing)?;
    resolver.depend(&group);
    refresh_input_types(resolver, group.routine(callable.oid).ok_or_else(missing)?)?
        .function(&group)
}

/// Returns the function that gives the JSON form of an enum or range.
fn json_function(resolver: &mut Resolver<'_>, ty: SqlType) -> Option<Callable> {
    let ty = ty.base();
    UserType::of(ty).filter(|_| !matches!(ty, SqlType::Composite(_)))?;
    let found = find(resolver, ty, SqlType::Json)?;
    resolver.depend(&found);
    found.cast()?.function()
}
