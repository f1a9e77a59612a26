//! Checks the privileges that a plan requires.
//!
//! - REQUIREMENTS-1. A plan lists its required privileges, and no code can remove one. The executor
//!   accepts only a plan that [`authorize`] has checked against the current grants, or in the same
//!   [`epoch`].

use std::sync::Arc;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::{BOOTSTRAP_ROLE, Privileges, Securable};
use sql_catalog::descriptor::roles::{Authority, READ_ALL_DATA};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::store::concurrent_change;
use sql_exec::{Authorized, PrivilegeCheck};
use sql_plan::{Plan, RequiredPrivilege};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{epoch, history, row_security};
use crate::context::StatementContext;
use crate::context::roles::authority::denied_for;
use crate::context::roles::exemption::Exemption;
use crate::context::roles::unattended;

/// Checks a plan (REQUIREMENTS-1), failing with 42501. Also returns the current role's privileges,
/// or `None` for a superuser.
pub(in crate::context) async fn authorize<'p>(
    cx: &mut StatementContext<'_>,
    plan: &'p Plan,
) -> SqlResult<(Authorized<'p>, Option<Arc<Authority>>)> {
    let (authorized, bound) = check_current_grants(cx, plan).await?;
    if cx.open.past().is_some() {
        let is_in_guard = cx.calls.is_in_guard;
        Box::pin(history::guards::check(cx.open, plan, bound.as_deref(), is_in_guard)).await?;
    }
    // This depends on the snapshot, which an epoch does not cover.
    let needed = || plan.required_privileges().iter().map(|need| need.table);
    if let Some(bound) = &bound
        && cx.exemption != Exemption::NamedTables
        && cx.open.catalog.may_have_later_grants(&cx.open.txn, needed())
    {
        Box::pin(history::check_later_grants(cx.open, plan, bound.role, is_met)).await?;
    }
    if cx.session.identity.definer.is_some() && cx.open.call_state.lock().has_later_definer {
        Box::pin(history::check_not_replaced(cx.open, plan)).await?;
    }
    if let Some(bound) = &bound
        && !((plan.writes || cx.calls.is_nested()) && cx.open.catalog.is_changing())
        && cx.exemption == Exemption::None
    {
        release_named(cx, plan, bound);
    }
    Ok((authorized, bound))
}

/// Gives up the leases on relations that a plan names only as a type or in a `regclass` literal,
/// if the role has no privilege on them.
fn release_named(cx: &mut StatementContext<'_>, plan: &Plan, role: &Authority) {
    let needs = plan.required_privileges();
    let catalog = &mut cx.open.catalog;
    for id in needs.iter().filter(|need| need.rights.is_empty()).map(|need| need.table) {
        let is_referenced = |id: TableId| {
            let others = plan
                .tables
                .iter()
                .filter(|it| it.0 != id)
                .filter_map(|it| catalog.known_by_id(it.0)?.relation());
            others.flat_map(|it| &it.foreign_keys).any(|key| key.target == id)
        };
        let is_foreign = catalog.known_by_id(id).and_then(Descriptor::relation).is_some_and(|it| {
            // A write also relies on the tables at the other end of its foreign keys.
            let is_used = |other: &TableId| plan.tables.iter().any(|(used, _)| used == other);
            if plan.writes
                && (it.foreign_keys.iter().any(|key| key.target != id && is_used(&key.target))
                    || is_referenced(id))
            {
                return false;
            }
            // A statement reaches a table's relatives and identity sequences without any privilege on them.
            let owner = it.sequence().and_then(|it| it.owner.as_ref()).map(|owner| &owner.table);
            let children = it.family.children.iter().map(|child| &child.table);
            let mut related = it.family.parents.iter().chain(children).chain(owner);
            !related.any(is_used) && role.privileges(&it.rights.own, it.securable()).is_empty()
        });
        if is_foreign
            && needs.iter().all(|need| need.table != id || need.rights.is_empty())
            && catalog.looked_up().contains(&id)
        {
            catalog.release_looked_up(id);
            if plan.writes {
                catalog.do_without(id);
            }
        }
    }
}

async fn check_current_grants<'p>(
    cx: &mut StatementContext<'_>,
    plan: &'p Plan,
) -> SqlResult<(Authorized<'p>, Option<Arc<Authority>>)> {
    row_security::check_setting(cx.session.settings, plan)?;
    if plan.writes && cx.session.identity.connected.is_unattended {
        Box::pin(unattended::check_plan(cx, plan)).await?;
    }
    if cx.session.identity.connected.is_expiry {
        Box::pin(unattended::check_names(cx, plan)).await?;
    }
    let epoch = epoch::of(cx, plan).await?;
    let checks = &cx.session.resources.checks;
    if let Some(passed) = epoch.as_ref().and_then(|epoch| checks.authorized(plan, epoch)) {
        return Ok(passed);
    }
    let bound = match cx.session.identity.is_first(cx.session.settings.present()) {
        true => None,
        false => cx.current_role().await?.bound,
    };
    let mut check = PlanCheck { cx, plan, bound };
    let authorized = Authorized::check(plan, &mut check).await?;
    if let Some(epoch) = epoch {
        epoch::note_authorized(check.cx, authorized, check.bound.clone(), epoch);
    }
    Ok((authorized, check.bound))
}

struct PlanCheck<'c, 'a> {
    cx: &'c mut StatementContext<'a>,
    plan: &'c Plan,
    bound: Option<Arc<Authority>>,
}

impl PrivilegeCheck for PlanCheck<'_, '_> {
    async fn check(&mut self, need: &RequiredPrivilege) -> SqlResult<()> {
        let is_read = |view| {
            self.plan.required_privileges().iter().any(|other| {
                other.table == view
                    && other.rights.iter().any(|(one, _)| *one == Privileges::SELECT)
            })
        };
        if !need.if_reads.is_none_or(is_read) {
            return Ok(());
        }
        let cx = &mut *self.cx;
        if !need.rights.is_empty()
            && let Some(table) =
                cx.open.catalog.known_by_id(need.table).and_then(Descriptor::relation)
            && table.is_temporary()
            && table.view().is_none()
            && !cx.exemption.covers(need)
        {
            cx.check_own_if_temporary(table, self.bound.is_none())?;
        }
        let authority = match (need.view, need.aggregate) {
            (None, None) => self.bound.clone(),
            (None, Some((group, oid))) => {
                let group = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, group).await?;
                let group = group.filter(|group| group.routine(oid).is_some());
                let group = group.ok_or_else(concurrent_change)?;
                cx.bounds_of(group.rights.of_routine(oid).owner).await?
            }
            (Some(view), _) => {
                let view = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, view).await?;
                cx.bounds_of(view.map_or(BOOTSTRAP_ROLE, |view| view.rights.own.owner)).await?
            }
        };
        let Some(authority) = authority else { return Ok(()) };
        match (cx.exemption.covers(need), need.routine) {
            (false, _) => check_need(cx, need, &authority).await,
            (true, None) => Ok(()),
            // The call comes from a stored definition, which needs no USAGE on schemas.
            (true, Some(_)) => {
                let call = RequiredPrivilege { is_named: false, ..need.clone() };
                Box::pin(check_need(cx, &call, &authority)).await
            }
        }
    }
}

/// Fails with 42501 unless a role meets one requirement.
pub(super) async fn check_need(
    cx: &mut StatementContext<'_>,
    need: &RequiredPrivilege,
    authority: &Authority,
) -> SqlResult<()> {
    if need.table.0 < FIRST_USER_OID {
        // System tables are public, except those that could hold passwords.
        let secret = system::table_by_id(need.table).filter(|table| system::is_secret(table));
        let Some(table) = secret.filter(|_| !need.rights.is_empty()) else { return Ok(()) };
        let may_read = authority.has_role(READ_ALL_DATA)
            && Box::pin(history::authority_then(cx.open, authority)).await?.has_role(READ_ALL_DATA);
        return if may_read { Ok(()) } else { Err(denied_for(&table)) };
    }
    let found = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, need.table).await?;
    // A function's privileges leave with it, and the plan may contain its body.
    let has_left = match &found {
        Some(group) => {
            need.routine.is_some_and(|oid| group.is_routine_group() && group.routine(oid).is_none())
        }
        None => cx.open.catalog.was_dropped(need.table),
    };
    if has_left && !cx.open.catalog.is_changed(need.table) {
        return Err(concurrent_change());
    }
    let Some(mut table) = found else { return Ok(()) };
    if cx.open.catalog.may_be_outdated(&cx.open.txn, table.id) {
        let is_met = |table: &Descriptor, role: &Authority| is_met(need, table, role);
        match Box::pin(history::check(cx.open, need, &table, authority, is_met)).await? {
            Some(current) => table = current,
            None => return Ok(()),
        }
    }
    if need.is_named {
        cx.check_schema(&table.schema, Privileges::USAGE, authority).await?;
    }
    if is_met(need, &table, authority) { Ok(()) } else { Err(denied_for(&table)) }
}

fn is_met(need: &RequiredPrivilege, table: &Descriptor, role: &Authority) -> bool {
    need.rights.iter().all(|(wanted, columns)| match (need.routine, table.relation()) {
        (Some(oid), _) => {
            role.privileges(&table.rights.of_routine(oid), Securable::Routine).has(*wanted)
        }
        (None, Some(table)) => role.may_with_columns(table, *wanted, columns),
        (None, None) => role.privileges(&table.rights.own, table.securable()).has(*wanted),
    })
}

impl StatementContext<'_> {
    /// Refuses a temporary table of another session. As in PostgreSQL, only a superuser gets past
    /// the privileges of its schema.
    pub(in crate::context) fn check_own_if_temporary(
        &self,
        table: &TableDescriptor,
        is_superuser: bool,
    ) -> SqlResult<()> {
        let own = self.session.temporary.or_else(|| self.session.ddl.new_temporary().get());
        if !table.is_temporary() || own.is_some_and(|own| **own.name() == *table.schema) {
            return Ok(());
        }
        if !is_superuser {
            let text = format!("permission denied for schema {}", table.schema);
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, text));
        }
        let text = "cannot access temporary tables of other sessions";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
    }

    /// Checks a plan's required privileges without running it, failing with 42501.
    #[txn::boxed]
    pub async fn check_needs(&mut self, plan: &Plan) -> SqlResult<()> {
        authorize(self, plan).await.map(drop)
    }

    /// True if the current role would bind a cached plan in the same way: it has the same policies,
    /// and may use the schemas of all the objects that the plan names.
    pub(in crate::context) async fn resolves_alike(&mut self, plan: &Plan) -> SqlResult<bool> {
        let epoch = epoch::of(self, plan).await?;
        if epoch.as_ref().is_some_and(|it| self.session.resources.checks.resolves_alike(plan, it)) {
            return Ok(true);
        }
        let is_alike = self.compare_resolution(plan).await?;
        if let Some(epoch) = epoch.filter(|_| is_alike) {
            epoch::note_resolved(self, plan, epoch);
        }
        Ok(is_alike)
    }

    async fn compare_resolution(&mut self, plan: &Plan) -> SqlResult<bool> {
        if (!plan.row_security.is_empty() || self.open.past().is_some())
            && !Box::pin(row_security::is_current(self, plan)).await?
        {
            return Ok(false);
        }
        if self.session.identity.is_first(self.session.settings.present()) {
            return Ok(true);
        }
        let Some(bound) = self.current_role().await?.bound else { return Ok(true) };
        for need in plan.required_privileges() {
            let table = self.open.catalog.known_by_id(need.table).cloned();
            if let (true, Some(table)) = (need.is_named, table)
                && !Box::pin(self.has_on_schema(&table.schema, Privileges::USAGE, &bound)).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks a new definition: USAGE on the schemas that it names and, if the DDL statement
    /// evaluates it, EXECUTE on its functions.
    #[txn::boxed]
    pub async fn check_definition(
        &mut self,
        needs: &[RequiredPrivilege],
        is_evaluated: bool,
    ) -> SqlResult<()> {
        let Some(bound) = self.current_role.bound.clone() else { return Ok(()) };
        for mut need in needs.iter().cloned() {
            if !is_evaluated {
                need.rights.clear();
            }
            check_need(self, &need, &bound).await?;
        }
        Ok(())
    }
}
