//! The privileges that a new definition needs. As in PostgreSQL, USAGE on types and languages limits
//! definitions and DO blocks, but not the values of a type or the calls of existing functions.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_values::error::SqlResult;
use sql_values::types::{SqlType, UserType};

use crate::context::StatementContext;
use crate::context::roles::authority::denied;
use crate::context::set_config::check_may_set;

/// Fails with 42501 unless the role that changes the schema may use a type. An array has the
/// privileges of its elements.
#[txn::boxed]
pub async fn check_type(cx: &mut StatementContext<'_>, ty: SqlType) -> SqlResult<()> {
    let Some(role) = cx.current_role.bound.clone() else { return Ok(()) };
    let ty = ty.uncollated();
    let ty = UserType::of(ty).or_else(|| UserType::of(ty.element()?.uncollated()));
    let Some(ty) = ty.filter(|ty| ty.oid() >= FIRST_USER_OID) else { return Ok(()) };
    let found = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, TableId(ty.oid())).await?;
    match found.filter(|found| found.is_type()) {
        Some(found) if role.privileges(&found.rights.own, Securable::Type).is_empty() => {
            Err(denied(format!("permission denied for type {}", ty.ty().name())))
        }
        _ => Ok(()),
    }
}

/// Fails with 42501 unless the current role may give a routine the options and settings that it has.
#[txn::boxed]
pub async fn check_routine_options(
    cx: &mut StatementContext<'_>,
    routine: &RoutineDescriptor,
) -> SqlResult<()> {
    if routine.options.iter().any(|option| option == "LEAKPROOF") {
        cx.current_role.check_may_declare_leakproof()?;
    }
    for (name, _) in &routine.settings {
        check_may_set(cx, name).await?;
    }
    Ok(())
}

/// Fails with 42501 unless the current role may use a language.
#[txn::boxed]
pub async fn check_language(cx: &mut StatementContext<'_>, name: &str) -> SqlResult<()> {
    // An earlier statement of the calling function may have changed the role.
    let settings = cx.open.assignments.current()?;
    let mut cx = cx.with_settings(settings.as_deref().unwrap_or(cx.session.settings));
    let Some(role) = cx.current_role().await?.bound else { return Ok(()) };
    let table = cx.roles().await?;
    let rights = table.as_ref().and_then(|table| table.roles()).map(|roles| roles.language(name));
    match role.privileges(&rights.unwrap_or_default(), Securable::Language).has(Privileges::USAGE) {
        true => Ok(()),
        false => Err(denied(format!("permission denied for language {name}"))),
    }
}
