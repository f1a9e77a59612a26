//! CREATE and DROP CAST.
//!
//! Bound SQL does not name the casts that it applies. A stored definition keeps its meaning because
//! a cast can be neither created nor dropped while that would change one.

use sql_catalog::descriptor::cast::{Conversion, UserCast, descriptor_name};
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Rights};
use sql_catalog::descriptor::unscoped::{FeatureFlag, NO_SCHEMA};
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId, table_of_row_type};
use sql_catalog::function::{
    Body, Callable, CastContext, CastMethod, Function, FunctionRef, ParamType,
};
use sql_catalog::system;
use sql_parse::{CastMethodSpec, CastTypes, CreateCast, DropCast, RoutineKind, RoutineName};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::roles::authority::denied;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::SqlType;

use super::unscoped;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::checks::names::Resolver;
use crate::errors::{duplicate_object, invalid_object, skipping, undefined_object, wrong_type};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{definition, lookup, object_locks};

fn types_of(resolver: &Resolver<'_>, specs: &CastTypes) -> SqlResult<[SqlType; 2]> {
    let mut types = [SqlType::Unknown; 2];
    for (at, side) in ["source", "target"].into_iter().enumerate() {
        types[at] = match resolver.parameter_type(&specs[at])? {
            ParamType::Exact(ty) if !is_pseudo(ty) => ty,
            ty => {
                return Err(wrong_type(format!("{side} data type {} is a pseudo-type", ty.name())));
            }
        };
    }
    Ok(types)
}

fn is_pseudo(ty: SqlType) -> bool {
    let ty = ty.element().unwrap_or(ty);
    ty == SqlType::Unknown || ty.def().pseudo && SqlType::from_oid(ty.oid()).is_some()
}

/// Returns the descriptor that defines a type, or the elements of an array type.
async fn definer(catalog: &mut Catalog<'_>, ty: SqlType) -> SqlResult<Option<Descriptor>> {
    let oid = match ty {
        SqlType::Array(element) => element.scalar().oid(),
        ty => ty.oid(),
    };
    if SqlType::from_oid(oid).is_some() {
        return Ok(None);
    }
    let id = TableId(table_of_row_type(oid).map_or(oid, |(table, _)| table));
    catalog.descriptor_by_id(id).await
}

/// Fails with 42501 unless the current role owns one of the types.
async fn check_owns(cx: &mut CatalogEditor<'_>, types: [SqlType; 2]) -> SqlResult<()> {
    for ty in types {
        let built_in = Rights { owner: BOOTSTRAP_ROLE, grants: None };
        let rights =
            definer(&mut Catalog::of(cx), ty).await?.map_or(built_in, |it| it.rights.own.clone());
        if cx.current_role.check_owner(&rights, "type").is_ok() {
            return Ok(());
        }
    }
    let [source, target] = types.map(SqlType::name);
    Err(denied(format!("must be owner of type {source} or type {target}")))
}

fn described(types: [SqlType; 2]) -> String {
    format!("cast from type {} to type {}", types[0].name(), types[1].name())
}

fn is_built_in([source, target]: [SqlType; 2]) -> bool {
    let found = sql_functions::registry().cast(source, target);
    found.is_some_and(|cast| (cast.from.oid(), cast.to.oid()) == (source.oid(), target.oid()))
}

/// Looks up a cast that the current role may change. Fails with 42704 if it is missing.
pub(super) async fn find_own(
    cx: &mut CatalogEditor<'_>,
    specs: &CastTypes,
) -> SqlResult<Descriptor> {
    let types = lookup::resolve(cx, |it| types_of(it, specs)).await?;
    let name = descriptor_name(types.map(SqlType::oid));
    let found = Catalog::of(cx).descriptor(NO_SCHEMA, &name).await?;
    if found.is_none() && !is_built_in(types) {
        return Err(undefined_object(format!("{} does not exist", described(types))));
    }
    check_owns(cx, types).await?;
    found.ok_or_else(|| {
        let [source, target] = types.map(SqlType::name);
        let text = format!(
            "cannot drop cast from {source} to {target} because it is required by the database system"
        );
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
    })
}

fn find_function(
    resolver: &Resolver<'_>,
    wanted: &RoutineName,
) -> SqlResult<(Callable, FunctionRef)> {
    if let Some((group, oid)) = resolver.find_visible_routine(RoutineKind::Any, wanted)?
        && let Some(routine) = group.routine(oid)
    {
        return Ok((Callable { group: group.id.0, oid }, routine.function(&group)?));
    }
    let mut all = sql_functions::registry().functions(&wanted.name.name).to_vec();
    if let Some(parameters) = &wanted.parameters {
        let mut types = Vec::new();
        for parameter in parameters {
            types.push(resolver.parameter_type(&parameter.ty)?);
        }
        all.retain(|function| function.args == types);
    }
    match (all.as_slice(), wanted.name.schema.as_deref()) {
        ([only], None | Some("pg_catalog")) => {
            Ok((Callable { group: 0, oid: only.oid }, only.clone()))
        }
        _ => Err(resolver.no_routine(RoutineKind::Function, wanted)),
    }
}

/// Returns whether a value of one type can stand for the other without conversion.
fn is_binary_coercible(from: SqlType, to: SqlType) -> bool {
    let found = sql_functions::registry().cast(from, to).filter(|_| to.base().oid() == to.oid());
    from.oid() == to.oid()
        || from.base().oid() == to.oid()
        || found.is_some_and(|it| {
            it.method == CastMethod::Binary && it.context == CastContext::Implicit
        })
}

fn check_function(function: &Function, [source, target]: [SqlType; 2]) -> SqlResult<()> {
    let (is_normal, is_set) = match function.body {
        Body::UserFunction(ref written) => (!written.is_procedure, written.is_set),
        Body::Scalar(_) => (true, false),
        Body::Set(..) => (true, true),
        _ => (false, false),
    };
    let takes_source = |param: &ParamType| match *param {
        ParamType::Exact(ty) => is_binary_coercible(source, ty),
        ParamType::AnyEnum => matches!(source, SqlType::Enum(_)),
        ParamType::AnyArray => source.element().is_some(),
        ParamType::AnyNonArray => source.element().is_none(),
        param => matches!(param, ParamType::AnyElement | ParamType::Any),
    };
    let is = |at: usize, ty| function.args.get(at).is_none_or(|it| *it == ParamType::Exact(ty));
    Err(invalid_object(match () {
        () if !(1..=3).contains(&function.args.len()) => {
            "cast function must take one to three arguments"
        }
        () if !takes_source(&function.args[0]) => {
            "argument of cast function must match or be binary-coercible from source data type"
        }
        () if !is(1, SqlType::Int4) => "second argument of cast function must be type integer",
        () if !is(2, SqlType::Bool) => "third argument of cast function must be type boolean",
        () if !matches!(function.result, ParamType::Exact(ty) if is_binary_coercible(ty, target)) => {
            "return data type of cast function must match or be binary-coercible to target data type"
        }
        () if !is_normal => "cast function must be a normal function",
        () if is_set => "cast function must not return a set",
        () => return Ok(()),
    }))
}

fn check_binary(cx: &CatalogEditor<'_>, types: [SqlType; 2]) -> SqlResult<()> {
    cx.current_role.check_superuser("create a cast WITHOUT FUNCTION")?;
    let [source, target] = types.map(|ty| (ty.typlen(), ty.def().align));
    if source != target {
        return Err(invalid_object("source and target data types are not physically compatible"));
    }
    let refused = types.iter().find_map(|ty| match ty {
        SqlType::Composite(_) => Some("composite data types are not binary-compatible"),
        SqlType::Array(_) => Some("array data types are not binary-compatible"),
        SqlType::Enum(_) => Some("enum data types are not binary-compatible"),
        SqlType::Domain(_) => Some("domain data types must not be marked binary-compatible"),
        _ => None,
    });
    if let Some(text) = refused {
        return Err(invalid_object(text));
    }
    match types.iter().all(|ty| ty.is_text() || *ty == SqlType::Json) {
        true => Ok(()),
        false => Err(SqlError::unsupported("a cast WITHOUT FUNCTION between these types")
            .hint("Use WITH INOUT or WITH FUNCTION.")),
    }
}

/// Fails if a stored definition, which so far converts through text, would call the new cast.
async fn check_changes_nothing(cx: &mut CatalogEditor<'_>, id: TableId) -> SqlResult<()> {
    let Some((user, _)) = definition::applying_cast(cx, id).await?.pop() else {
        return Ok(());
    };
    let user = ObjectAddress::Object(user).noun(&cx.session.settings.present().search_path);
    Err(SqlError::unsupported(format!("a cast that changes the meaning of {user}"))
        .hint("Create the cast before the views and expressions that convert between its types."))
}

impl Run for CreateCast {
    const NAME: &str = "CREATE CAST";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let types = lookup::resolve(cx, |it| types_of(it, &self.types)).await?;
        check_owns(cx, types).await?;
        for ty in types {
            cx.check_type(ty).await?;
            if definer(&mut Catalog::of(cx), ty)
                .await?
                .is_some_and(|it| system::is_temporary_schema(&it.schema))
            {
                return Err(SqlError::unsupported("a cast of a temporary type"));
            }
        }
        let mut notices = Vec::new();
        if let Some(at) = types.iter().position(|ty| matches!(ty, SqlType::Domain(_))) {
            let side = ["source", "target"][at];
            let text = format!("cast will be ignored because the {side} data type is a domain");
            let mut warning = wrong_type(text);
            warning.object.get_or_insert_default().severity = Some("WARNING");
            notices.push(warning);
        }
        let (conversion, arguments) = match &self.method {
            CastMethodSpec::InOut => (Conversion::InOut, 0),
            CastMethodSpec::Binary => check_binary(cx, types).map(|()| (Conversion::Binary, 0))?,
            CastMethodSpec::Function(name) => {
                let (callable, function) =
                    lookup::resolve(cx, |it| find_function(it, name)).await?;
                check_function(&function, types)?;
                (Conversion::Function(callable), function.args.len())
            }
        };
        let oids = types.map(SqlType::oid);
        if oids[0] == oids[1] {
            return Err(match arguments {
                0 | 1 => invalid_object("source data type and target data type are the same"),
                _ => SqlError::unsupported("a cast that applies a type modifier"),
            });
        }
        let name = descriptor_name(oids);
        if is_built_in(types) || Catalog::of(cx).is_named(NO_SCHEMA, &name).await? {
            return Err(duplicate_object(format!("{} already exists", described(types))));
        }
        let context = match (self.is_implicit, self.is_assignment) {
            (true, _) => CastContext::Implicit,
            (_, true) => CastContext::Assignment,
            _ => CastContext::Explicit,
        };
        let label = format!("cast from {} to {}", types[0].name(), types[1].name());
        unscoped::mark(cx, FeatureFlag::Casts).await?;
        let cast = UserCast { types: oids, context, conversion, label };
        let id = unscoped::create(cx, &name, ObjectDefinition::Cast(cast)).await?;
        // Only between these types is there a conversion without the cast.
        let has_default = types.iter().any(|ty| ty.category() == 'S')
            || types.iter().all(|ty| ty.element().is_some());
        if has_default {
            Box::pin(check_changes_nothing(cx, id)).await?;
        }
        Ok((Self::NAME.into(), notices))
    }
}

impl Run<WithRows> for DropCast {
    const NAME: &str = "DROP CAST";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let notices = match find_own(cx, &self.types).await {
            Err(error) if self.if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
                vec![skipping(&error)]
            }
            found => {
                // The schema lock prevents new dependencies on the cast.
                let found = object_locks::lock_for_drop(cx, &found?).await?;
                cx.drop_all(vec![ObjectAddress::Object(found)], self.cascade).await?
            }
        };
        Ok((Self::NAME.into(), notices))
    }
}
