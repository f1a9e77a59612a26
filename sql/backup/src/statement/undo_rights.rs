//! Decides whether a role that is no superuser may restore tables from the cluster's history.
//!
//! - UNDO-1. The role must own all that it restores, at the restored time and in its last version.
//! - UNDO-2. It restores only what it could create now. The restored definitions pass the privilege
//!   checks of CREATE, with its present privileges on the existing objects that they will use.

use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::{Authority, Roles};
use sql_catalog::descriptor::{Descriptor, TableDescriptor};
use sql_catalog::system::ZONE_LABEL;
use sql_catalog_store::image::Contents;
use sql_plan::RequiredPrivilege;
use sql_statement::context::StatementContext;
use sql_statement::context::privileges::usage::{check_language, check_routine_options};
use sql_statement::context::roles::authority::{denied, name_in_errors, noun};
use sql_values::error::SqlResult;

use crate::kept_rights::owns;
use crate::restore::Preview;

/// The objects of a restore at the restored time, as they will be, and as they are.
pub(super) struct Versions<'v> {
    pub(super) then: &'v Contents,
    pub(super) present: &'v Contents,
    pub(super) preview: &'v Preview,
}

impl Versions<'_> {
    /// Fails with 42501 unless the current role, `role`, meets UNDO-1 and UNDO-2.
    pub(super) async fn check(
        &self,
        cx: &mut StatementContext<'_>,
        roles_then: &Roles,
        role: &Authority,
    ) -> SqlResult<()> {
        let roles = cx.roles().await?.and_then(|it| it.roles().cloned()).unwrap_or_default();
        self.check_owner((roles_then, &roles), role)?;
        for object in self.preview.restored.values() {
            for routine in object.routines() {
                check_routine_options(cx, routine).await?;
                if routine.aggregate.is_none() && routine.operator.is_none() {
                    check_language(cx, routine.language.name()).await?;
                }
            }
            if let Some(what) = object.relation().and_then(|it| self.part_for_superusers(it)) {
                cx.current_role
                    .check_superuser(&format!("restore {what} of \"{}\"", object.name))?;
            }
        }
        let existing = self.present.descriptors.values();
        let needs = Vec::from_iter(existing.flat_map(|object| self.needs(object, role)));
        cx.check_definition(&needs, true).await
    }

    /// Names a part of a table that ALTER TABLE sets only for a superuser.
    fn part_for_superusers(&self, table: &TableDescriptor) -> Option<&'static str> {
        let mut oids = table.indexes.iter().map(|index| index.oid).chain([table.id.0]);
        if oids.any(|oid| self.then.comments.contains_key(&(oid, ZONE_LABEL))) {
            return Some("the zone configuration");
        }
        let keys = table.foreign_keys.iter().map(|key| key.oid);
        let mut keys = keys.chain(table.references.iter().map(|key| key.oid));
        keys.any(|oid| table.disabled_foreign_keys.contains(&oid))
            .then_some("a disabled foreign key")
    }

    /// Returns what a statement would need to name an existing object as the restored ones do.
    fn needs(&self, object: &Descriptor, role: &Authority) -> Vec<RequiredPrivilege> {
        let used = &self.preview.used;
        let need = |routine, wanted: Option<Privileges>| {
            let mut need = RequiredPrivilege::new(object.id, routine, None);
            need.is_named = true;
            wanted.into_iter().for_each(|wanted| need.add(wanted, []));
            need
        };
        let routines = object.routines().iter().filter(|it| used.contains_key(&it.oid));
        let mut needs =
            Vec::from_iter(routines.map(|it| need(Some(it.oid), Some(Privileges::EXECUTE))));
        let Some(old) = used.get(&object.id.0) else { return needs };
        let held = role.privileges(&object.rights.own, object.securable());
        needs.push(need(
            None,
            match object.securable() {
                Securable::Type => Some(Privileges::USAGE),
                // The restore moves a sequence up to the old one's position, which is far only if that is
                // another sequence.
                Securable::Sequence if *old == object.id.0 && held.has(Privileges::USAGE) => {
                    Some(Privileges::USAGE)
                }
                Securable::Sequence => Some(Privileges::UPDATE),
                _ => None,
            },
        ));
        needs
    }

    /// Checks UNDO-1, and the privileges on the schemas of the restored objects.
    fn check_owner(
        &self,
        (roles_then, roles): (&Roles, &Roles),
        role: &Authority,
    ) -> SqlResult<()> {
        let role_then = roles_then.authority(role.role);
        let may = |role: &Authority, roles: &Roles, schema: &str, wanted| match role
            .privileges(&roles.schema(schema), Securable::Schema)
            .has(wanted)
        {
            true => Ok(()),
            false => Err(denied(format!("permission denied for schema {schema}"))),
        };
        for (id, new) in &self.preview.restored {
            let old = self.then.descriptors.get(id).unwrap_or(new);
            if !owns(&role_then, old) || !owns(role, new) {
                let text = format!("must be owner of {} {}", noun(old), name_in_errors(old));
                return Err(denied(text).detail("A restore needs ownership then and afterwards."));
            }
            may(&role_then, roles_then, &old.schema, Privileges::USAGE)?;
            let last_schema = self.preview.restrictions.schemas.get(id).unwrap_or(&old.schema);
            if self.has_schema(last_schema) {
                may(role, roles, last_schema, Privileges::USAGE)?;
            }
            if self.has_schema(&old.schema) {
                may(role, roles, &old.schema, Privileges::CREATE)?;
                continue;
            }
            // The restore creates the schema again.
            let schema = roles_then.schema(&old.schema);
            if !role_then.owns(&schema) || !role.owns(&schema) {
                return Err(denied(format!("must be owner of schema {}", old.schema)));
            }
            if !role.privileges(&roles.database, Securable::Database).has(Privileges::CREATE) {
                return Err(denied(format!("permission denied to create schema {}", old.schema)));
            }
        }
        Ok(())
    }

    fn has_schema(&self, name: &str) -> bool {
        match name {
            sql_catalog::system::PUBLIC => !self.present.lacks_public,
            _ => self.present.schemas.contains_key(name) || !self.then.schemas.contains_key(name),
        }
    }
}
