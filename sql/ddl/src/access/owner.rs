//! OWNER TO, REASSIGN OWNED, DROP OWNED and schema privileges.

use sql_catalog::descriptor::rights::TableRights;
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::{Descriptor, TableId, publication};
use sql_catalog::system;
use sql_catalog_store::level::Level;
use sql_catalog_store::links;
use sql_catalog_store::store::concurrent_change;
use sql_parse::{DropOwned, ReassignOwned, RoleSpec};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_statement::context::roles::authority::denied;
use sql_values::error::SqlResult;

use super::{large_object, schedule};
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{lookup, publications, rights};

impl Run for ReassignOwned {
    const NAME: &str = "REASSIGN OWNED";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let to = rights::role_of(cx, &self.to).await?;
        rights::check_may_become(&cx.current_role, to, &self.to)?;
        let mut notices = Vec::new();
        for from in &self.from {
            let role = rights::role_of(cx, from).await?;
            rights::check_may_become(&cx.current_role, role, from)?;
            if cx
                .current_role
                .bound
                .as_ref()
                .is_some_and(|bound| !bound.has_role(role) || !bound.has_role(to))
            {
                return Err(denied("permission denied to reassign objects"));
            }
            let roles = cx.roles().await?;
            let has_schema = |roles: &Roles| roles.schemas.iter().any(|(_, own)| own.owner == role);
            if roles.is_some_and(|table| table.roles().is_some_and(has_schema)) {
                rights::check_may_create_schemas(cx).await?;
            }
            for (table, part) in objects_of(&mut Catalog::of(cx), role).await? {
                let old = cx.follow_object_change(table).await?;
                if !owns(role, &old, part) {
                    continue;
                }
                let mut new = old.clone();
                match part {
                    None => give_table(&mut new.rights, to),
                    Some(part) => new.rights.parts.entry(part).or_default().give_to(to),
                }
                Catalog::of(cx).update(&old, new)?;
            }
            notices.extend(schedule::disown(cx, role, Some(to)).await?);
            large_object::disown(cx, role, Some(to)).await?;
            publications::disown(cx, role, Some(to)).await?;
            let databases = lookup::all_databases(cx).await?;
            cx.change_roles(|roles| {
                for (_, rights) in roles.schemas.iter_mut().filter(|(_, r)| r.owner == role) {
                    rights.give_to(to);
                }
                for database in &databases {
                    let mut rights = roles.of(database);
                    if rights.owner == role {
                        rights.give_to(to);
                        roles.set_of(database, rights);
                    }
                }
                Ok(())
            })
            .await?;
        }
        Ok((Self::NAME.into(), notices))
    }
}

impl Run<WithRows> for DropOwned {
    const NAME: &str = "DROP OWNED";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut all = Vec::new();
        for spec in &self.roles {
            let role = rights::role_of(cx, spec).await?;
            rights::check_may_become(&cx.current_role, role, spec)?;
            all.push(role);
            for (id, part) in objects_of(&mut Catalog::of(cx), role).await? {
                let Some(table) = Catalog::of(cx).descriptor_by_id(id).await? else {
                    continue;
                };
                // An owned sequence is dropped with its column.
                let is_part = table.sequence().is_some_and(|sequence| sequence.owner.is_some());
                if is_part || !owns(role, &table, part) {
                    continue;
                }
                dropped.push(match part {
                    None => ObjectAddress::Object(table),
                    Some(oid) => ObjectAddress::Routine(table, oid),
                });
            }
            let table = cx.roles().await?;
            let roles = table.as_ref().and_then(|table| table.roles());
            for (name, rights) in roles.iter().flat_map(|roles| &roles.schemas) {
                if rights.owner == role
                    && !system::exists(name)
                    && let Some(oid) = Catalog::of(cx).schema(name).await?
                {
                    dropped.push(ObjectAddress::Schema(name.clone(), oid));
                }
            }
        }
        let notices = cx.drop_all(dropped, self.cascade).await?;
        for role in all {
            schedule::disown(cx, role, None).await?;
            large_object::disown(cx, role, None).await?;
            publications::disown(cx, role, None).await?;
            forget_grants(cx, role).await?;
        }
        Ok((Self::NAME.into(), notices))
    }
}

/// Transfers the owner's privileges on a relation and its columns.
fn give_table(rights: &mut TableRights, to: u32) {
    rights.own.give_to(to);
    rights.parts.values_mut().for_each(|part| part.give_to(to));
}

/// Returns whether a role owns an object, or a function of a group.
fn owns(role: u32, table: &Descriptor, routine: Option<u32>) -> bool {
    routine.map_or(table.rights.own.owner, |oid| table.rights.of_routine(oid).owner) == role
}

/// Returns a role's relations, types and functions by descriptor ID, plus the OID for
/// functions. Their owner may change until the caller has acquired them.
async fn objects_of(
    catalog: &mut Catalog<'_>,
    role: u32,
) -> SqlResult<Vec<(TableId, Option<u32>)>> {
    catalog.store.browse_present(catalog.txn).await?;
    let known = catalog.store.known().filter(|table| table.id != ROLES);
    let mut found = Vec::new();
    for table in known {
        if table.is_routine_group() {
            let own = table.routines().iter().map(|routine| routine.oid);
            let own = own.filter(|oid| table.rights.of_routine(*oid).owner == role);
            found.extend(own.map(|oid| (table.id, Some(oid))));
        } else if table.rights.own.owner == role && table.name != publication::DESCRIPTOR_NAME {
            found.push((table.id, None));
        }
    }
    Ok(found)
}

/// Revokes all of a role's grants, and removes it from policies.
async fn forget_grants(cx: &mut CatalogEditor<'_>, role: u32) -> SqlResult<()> {
    cx.open.catalog.browse_present(&mut cx.open.txn).await?;
    let has_policy = |object: &Descriptor| {
        object.relation().is_some_and(|table| table.row_security.naming(role).next().is_some())
    };
    let named = cx.open.catalog.known().filter(|it| it.rights.names(role) || has_policy(it));
    let named = named.filter(|table| table.id != ROLES);
    for (id, had_policy) in named.map(|table| (table.id, has_policy(table))).collect::<Vec<_>>() {
        // A role may drop its own grants on any table, which must not block the table's users.
        let level = if had_policy { Level::Structure } else { Level::Privileges };
        let outer = cx.open.catalog.set_change_level(level);
        let old = cx.follow_object_change(id).await?;
        cx.open.catalog.set_change_level(outer);
        if has_policy(&old) && !had_policy {
            return Err(concurrent_change());
        }
        let mut new = old.clone();
        if let Some(table) = new.relation_mut() {
            table.row_security.policies.retain_mut(|policy| {
                policy.roles.retain(|named| *named != role);
                !policy.roles.is_empty()
            });
        }
        new.rights.own.forget(role);
        new.rights.parts.values_mut().for_each(|part| part.forget(role));
        Catalog::of(cx).update(&old, new)?;
    }
    cx.change_roles(|roles| {
        roles.schemas.iter_mut().for_each(|(_, rights)| rights.forget(role));
        roles.languages.values_mut().for_each(|rights| rights.forget(role));
        roles.database.forget(role);
        roles.elsewhere.values_mut().for_each(|there| there.database.forget(role));
        roles.defaults.retain(|known| {
            let mut grants = known.grants.iter();
            known.role != role && !grants.any(|grant| grant.grantee == role)
        });
        Ok(())
    })
    .await
}

/// Changes the owner of a relation or type, including owned sequences.
pub(crate) async fn give_to(
    cx: &mut CatalogEditor<'_>,
    table: TableId,
    to: &RoleSpec,
) -> SqlResult<()> {
    if let Some(seen) = cx.before_lock(table).await? {
        cx.current_role.check_owns(&seen)?;
        new_owner(cx, &seen.schema, to).await?;
    }
    let old = cx.begin_object_change(table).await?;
    let role = new_owner(cx, &old.schema, to).await?;
    let mut all = vec![old];
    for (_, id) in links::owned(&mut cx.open.txn, cx.session.engine.database.place(table)).await? {
        all.push(cx.follow_object_change(id).await?);
    }
    for old in all.into_iter().filter(|old| old.rights.own.owner != role) {
        let mut new = old.clone();
        give_table(&mut new.rights, role);
        Catalog::of(cx).update(&old, new)?;
    }
    Ok(())
}

/// Resolves the new owner of an object in `schema`. Fails with 42501 if not permitted.
pub(crate) async fn new_owner(
    cx: &mut CatalogEditor<'_>,
    schema: &str,
    to: &RoleSpec,
) -> SqlResult<u32> {
    let role = rights::role_of(cx, to).await?;
    rights::check_may_become(&cx.current_role, role, to)?;
    rights::actor(cx).await?.check_may_give(role, schema)?;
    Ok(role)
}

/// Removes a dropped schema's ACL and default privileges.
pub(crate) async fn forget_schema(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<()> {
    let table = cx.roles().await?;
    let roles = table.as_ref().and_then(|table| table.roles());
    let is_named = |roles: &Roles| {
        let mut defaults = roles.defaults.iter();
        roles.schemas.iter().any(|(known, _)| known == name)
            || defaults.any(|known| known.schema.as_deref() == Some(name))
    };
    if !roles.is_some_and(is_named) {
        return Ok(());
    }
    cx.change_roles(|roles| {
        roles.schemas.retain(|(known, _)| known != name);
        roles.defaults.retain(|known| known.schema.as_deref() != Some(name));
        Ok(())
    })
    .await
}
