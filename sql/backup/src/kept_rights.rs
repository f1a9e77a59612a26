//! Keeps a restore from the cluster's history from using rights that its role has lost meanwhile.
//!
//! The statement checks the role, and its job may publish much later.
//!
//! - KEPT-RIGHTS-1. At the publication, the role owns the restored objects. It has each privilege that
//!   it had at the statement on the database, on the languages and schemas of those objects, and on the
//!   existing objects that they use.

use std::collections::BTreeSet;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::{Rights, Securable};
use sql_catalog::descriptor::roles::{Authority, Roles};
use sql_catalog_store::databases;
use sql_catalog_store::image::{self, Contents};
use sql_catalog_store::store::roles_now;
use sql_statement::context::roles::authority::{denied, name_in_errors};
use sql_values::error::SqlResult;
use txn::db::TxnHandle;

use crate::errors::refused;
use crate::placement::Placement;
use crate::source::Source;
use crate::state::{JobState, RestorePlan};

/// Fails with 42501 unless KEPT-RIGHTS-1 holds in the publishing transaction.
pub(crate) async fn check(
    state: &JobState<'_>,
    plan: &RestorePlan,
    txn: &mut TxnHandle,
    placement: &Placement,
) -> SqlResult<()> {
    let (Some(started), [database]) = (plan.history_end(), &plan.databases[..]) else {
        return Ok(());
    };
    let id = DatabaseId(database.target);
    let database = databases::all(txn).await?.into_iter().find(|it| it.id == id);
    let database = database.ok_or_else(|| refused("the database was dropped"))?;
    let roles = roles_now(&state.engine.db).await?.unwrap_or_default().seen_from(&database);
    let role = roles.authority(state.job.role);
    let lost = |what: &str| {
        Err(denied(format!("the role has lost a right to {what} while the restore ran")))
    };
    if role.is_superuser {
        return Ok(());
    } else if !plan.is_by_owner {
        return lost("act as a superuser");
    }
    let source = Source::cluster(state.engine, started).await;
    let image = source.image(image::database_spans(id, Some(&[]))).await?;
    let roles_then = image.roles()?.seen_from(&database);
    let role_then = roles_then.authority(state.job.role);
    let keeps = |then: &Rights, now: &Rights, kind| {
        let held = role.privileges(now, kind);
        role_then.privileges(then, kind).each().all(|(one, ..)| held.has(one))
    };
    let keeps_in = |of: &dyn Fn(&Roles) -> Rights, kind| keeps(&of(&roles_then), &of(&roles), kind);
    if !keeps_in(&|it| it.database.clone(), Securable::Database) {
        return lost(&format!("database {}", database.name));
    }
    let keeps_schema = |it: &Descriptor| keeps_in(&|all| all.schema(&it.schema), Securable::Schema);
    for object in placement.originals() {
        let has_languages = object.routines().iter().all(|routine| {
            keeps_in(&|all| all.language(routine.language.name()), Securable::Language)
        });
        if !owns(&role, object) || !keeps_schema(object) || !has_languages {
            return lost(&format!("create {}", name_in_errors(object)));
        }
    }
    let then = image.contents(id)?.descriptors;
    let now = Contents::read(txn, id).await?.descriptors;
    let rewriter = &placement.rewriter;
    let used = BTreeSet::from_iter(rewriter.seen.iter().map(|old| rewriter.mapped(*old)));
    for (old, new) in then.values().filter_map(|old| Some((old, now.get(&old.id)?))) {
        let routines = old.routines().iter().map(|it| it.oid).filter(|oid| used.contains(oid));
        let mut routines = routines.map(|oid| [old, new].map(|it| it.rights.of_routine(oid)));
        if used.contains(&old.id.0)
            && !(keeps_schema(new)
                && keeps(&old.rights.own, &new.rights.own, old.securable())
                && routines.all(|[then, now]| keeps(&then, &now, Securable::Routine)))
        {
            return lost(&format!("use {}", name_in_errors(new)));
        }
    }
    Ok(())
}

/// Returns whether a role owns an object, or all the routines of a group.
pub(crate) fn owns(role: &Authority, object: &Descriptor) -> bool {
    match object.is_routine_group() {
        true => object.routines().iter().all(|it| role.owns(&object.rights.of_routine(it.oid))),
        false => role.owns(&object.rights.own),
    }
}
