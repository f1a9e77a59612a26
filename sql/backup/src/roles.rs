//! Merges a source's roles, and the privileges stored with them, into the cluster's.
//!
//! A backup's roles are matched by name, and the cluster's own by ID. An existing role keeps its
//! attributes. As in `rewrite`, structs are taken apart without `..`, so that a new field must be handled here.

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::logins::Logins;
use sql_catalog::descriptor::roles::{
    DatabaseRights, DefaultRights, Membership, Role, RoleOptions, Roles, StoredSetting,
};
use sql_statement::context::roles::authority::denied;
use sql_values::error::SqlResult;

use crate::errors::refused;
use crate::rewrite::Rewriter;
use crate::state::RestorePlan;

/// The attributes of a role that exists only to own restored objects or hold privileges on them.
const PLACEHOLDER: RoleOptions = RoleOptions {
    superuser: false,
    inherit: true,
    create_role: false,
    create_db: false,
    login: false,
    replication: false,
    bypass_rls: false,
};

pub(crate) struct RoleMerge<'p> {
    plan: &'p RestorePlan,
    source: Roles,
    target: Roles,
}

impl<'p> RoleMerge<'p> {
    /// Makes `rewriter` map the source's roles to those that exist.
    pub(crate) fn new(
        plan: &'p RestorePlan,
        source: Roles,
        target: Roles,
        rewriter: &mut Rewriter,
    ) -> Self {
        for role in &source.roles {
            let existing = match plan.reads_cluster() {
                true => target.role(role.oid),
                false => target.named(&role.name),
            };
            rewriter.ids.extend(existing.map(|existing| (role.oid, existing.oid)));
        }
        RoleMerge { plan, source, target }
    }

    /// Adds the privileges on the schemas that `has_schema` accepts. For a whole database, also adds
    /// its default privileges and, unless it is a copy, its own privileges and settings.
    pub(crate) fn add_database(
        &mut self,
        (from, to): (&Database, &Database),
        has_schema: impl Fn(&str) -> bool,
        rewriter: &mut Rewriter,
    ) {
        let source = self.source.seen_from(from);
        let before = self.target.seen_from(to);
        let mut after = before.clone();
        for (name, mut rights) in source.schemas.into_iter().filter(|(name, _)| has_schema(name)) {
            // Its privileges may have been revoked before it was dropped.
            if self.plan.history_end().is_some() {
                rights.grants = None;
            }
            rewriter.rights(&mut rights);
            after.set_schema(&name, rights);
        }
        if self.plan.tables.is_empty() {
            after.languages = source.languages;
            after.languages.values_mut().for_each(|rights| rewriter.rights(rights));
            after.defaults = source.defaults;
            for DefaultRights { role, schema: _, kind: _, grants } in &mut after.defaults {
                rewriter.id(role);
                rewriter.grants(grants);
            }
        }
        if self.plan.tables.is_empty() && self.plan.copy.is_none() {
            after.database = source.database;
            rewriter.rights(&mut after.database);
            let limit = source.logins.database_limits.get(&from.id);
            self.target.logins.database_limits.extend(limit.map(|limit| (to.id, *limit)));
            for setting in source.settings.into_iter().filter(|one| one.database == Some(from.id)) {
                let setting = StoredSetting { database: Some(to.id), ..setting };
                add_setting(&mut self.target, setting, rewriter);
            }
        }
        if after == before {
            return;
        }
        let schemas = after.schemas;
        let database = after.database;
        let defaults = after.defaults;
        let languages = after.languages;
        let target = &mut self.target;
        if target.here == to.id {
            target.schemas = schemas;
            target.database = database;
            target.defaults = defaults;
            target.languages = languages;
        } else {
            target
                .elsewhere
                .insert(to.id, DatabaseRights { schemas, database, defaults, languages });
        }
    }

    /// Adds the roles that `rewriter` has met, or all roles for a cluster, and returns the result.
    pub(crate) fn finish(self, rewriter: &mut Rewriter) -> SqlResult<Roles> {
        let RoleMerge { plan, source, mut target } = self;
        // `add_database` handles the fields that are ignored here.
        let Roles {
            roles,
            members,
            schemas: _,
            database: _,
            defaults: _,
            languages: _,
            here: _,
            elsewhere: _,
            settings,
            logins: Logins { roles: logins, database_limits: _, rules, mock_key },
        } = source;
        for Role { mut oid, name, options } in roles {
            let is_needed = plan.is_cluster || rewriter.seen.contains(&oid);
            if plan.copy.is_some() && is_needed && target.role(oid).is_none() {
                return Err(refused(format!("the template needs the dropped role \"{name}\"")));
            }
            if plan.history_end().is_some() && is_needed {
                if target.role(oid).is_some() {
                    continue;
                }
                check_may_create(plan, &target, &name)?;
            }
            if plan.copy.is_some() || !is_needed || target.named(&name).is_some() {
                continue;
            }
            let login = logins.get(oid).filter(|_| plan.is_cluster).cloned();
            rewriter.id(&mut oid);
            target.logins.roles.set(oid, login);
            let options = if plan.is_cluster { options } else { PLACEHOLDER };
            target.roles.push(Role { oid, name, options });
        }
        if !plan.is_cluster {
            return Ok(target);
        }
        for mut new in members {
            let Membership { role, member, grantor, admin: _ } = &mut new;
            [role, member, grantor].into_iter().for_each(|oid| rewriter.id(oid));
            let is_same = |old: &Membership| (old.role, old.member) == (new.role, new.member);
            if !target.members.iter().any(is_same) {
                target.members.push(new);
            }
        }
        for setting in settings.into_iter().filter(|setting| setting.database.is_none()) {
            add_setting(&mut target, setting, rewriter);
        }
        target.logins.rules = target.logins.rules.or(rules);
        if target.logins.mock_key.0.is_empty() {
            target.logins.mock_key = mock_key;
        }
        Ok(target)
    }
}

/// Fails unless a restore from the cluster's history may create a role that has been dropped.
fn check_may_create(plan: &RestorePlan, roles: &Roles, name: &str) -> SqlResult<()> {
    let text = format!("the restored objects need the dropped role \"{name}\"");
    match roles.named(name) {
        _ if plan.is_by_owner => Err(denied(text).hint("A superuser can restore them.")),
        Some(_) => Err(refused(text).hint("Rename the role that has its name now.")),
        None => Ok(()),
    }
}

fn add_setting(target: &mut Roles, mut new: StoredSetting, rewriter: &mut Rewriter) {
    new.role.iter_mut().for_each(|role| rewriter.id(role));
    let is_same = |StoredSetting { database, role, name, value: _ }: &StoredSetting| {
        (*database, *role, name) == (new.database, new.role, &new.name)
    };
    if !target.settings.iter().any(is_same) {
        target.settings.push(new);
    }
}
