//! Privileges of transactions that see old definitions.
//!
//! - CONTEXT-HISTORY-1. A historical read needs each privilege both at its time and now, and obeys
//!   the policies of both times. A grant therefore reveals nothing that was removed before it.
//! - CONTEXT-HISTORY-2. Only its owner may use an object that has since been dropped, or call a
//!   SECURITY DEFINER function that has since been changed.
//! - CONTEXT-HISTORY-3. A transaction that keeps a snapshot from before an object's last change of
//!   structure has the privileges that both versions grant (`sql_catalog_store::store`). It fails with
//!   40001 if the policies differ, or if it calls a function that CONTEXT-HISTORY-2 counts as
//!   dropped.
//! - CONTEXT-HISTORY-4. A privilege that is newer than the snapshot reaches no relation that has
//!   been truncated or restructured since, even through a SECURITY DEFINER function. The statement
//!   fails with 40001.
//!
//! A historical read would also see old rows of a user's membership table. It therefore fails with
//! 42501 if a present policy, another role's SECURITY DEFINER function, or another role's view that
//! can tell its readers apart reads a further table or tests a privilege. Every user-defined
//! function in the query counts as theirs.

pub(in crate::context) mod guards;

use std::collections::BTreeMap;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::policy::restricts;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::{Authority, ROLES, Roles};
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::system;
use sql_catalog_store::store::concurrent_change;
use sql_plan::{Plan, RequiredPrivilege};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::context::roles::authority::denied_for;
use crate::context::sequences::all_states;
use crate::context::transaction::OpenTxn;
use crate::engine::SqlEngine;

/// Applies `read` to the roles as of the transaction's time.
async fn with_roles<T>(open: &mut OpenTxn, read: impl FnOnce(&Roles) -> T) -> SqlResult<T> {
    let table = open.catalog.roles(&mut open.txn).await?;
    Ok(read(table.as_ref().and_then(|table| table.roles()).unwrap_or(&Roles::default())))
}

/// Returns the attributes and memberships that a role had at the time of a historical read.
pub(in crate::context) async fn authority_then(
    open: &mut OpenTxn,
    now: &Authority,
) -> SqlResult<Authority> {
    match open.past() {
        Some(_) => with_roles(open, |roles| roles.authority(now.role)).await,
        None => Ok(now.clone()),
    }
}

/// Checks a requirement against an `old` descriptor, and returns the one against which the caller
/// must check it too. Returns `None` for the former owner of a dropped object (CONTEXT-HISTORY-2).
pub(in crate::context) async fn check(
    open: &mut OpenTxn,
    need: &RequiredPrivilege,
    old: &Descriptor,
    role: &Authority,
    is_met: impl Fn(&Descriptor, &Authority) -> bool,
) -> SqlResult<Option<Descriptor>> {
    let current = open.catalog.committed_descriptor(&open.txn, old.id).await?;
    if open.past().is_none() {
        let is_superseded = match (need.routine, &current) {
            (Some(oid), Some(now)) => !still_exists(oid, old, now),
            (Some(_), None) => true,
            (None, Some(now)) => now.relation().zip(old.relation()).is_some_and(|(now, old)| {
                restricts(now, role) && now.row_security != old.row_security
            }),
            // The last privileges left with the relation, and those of the snapshot may be revoked.
            (None, None)
                if old.is_relation() && !need.rights.is_empty() && !role.owns(&old.rights.own) =>
            {
                let text = format!("relation \"{}\" does not exist", old.name);
                return Err(SqlError::new(SqlState::UNDEFINED_TABLE, text)
                    .detail("It was dropped after the transaction's snapshot was taken."));
            }
            (None, None) => false,
        };
        // The caller reports a missing privilege.
        let must_retry = is_superseded && is_met(old, role);
        return if must_retry { Err(concurrent_change()) } else { Ok(Some(old.clone())) };
    }
    let was_allowed = with_roles(open, |roles| {
        let then = roles.authority(role.role);
        let may_name = !need.is_named
            || system::is_temporary_schema(&old.schema)
            || then
                .privileges(&roles.schema(&old.schema), Securable::Schema)
                .has(Privileges::USAGE);
        may_name && is_met(old, &then)
    });
    if !was_allowed.await? {
        return Err(denied_for(old)
            .detail("A historical read needs the privilege both at its time and now."));
    }
    let rights =
        need.routine.map_or_else(|| old.rights.own.clone(), |oid| old.rights.of_routine(oid));
    match current.filter(|now| need.routine.is_none_or(|oid| still_exists(oid, old, now))) {
        Some(current) => Ok(Some(current)),
        None if role.owns(&rights) => Ok(None),
        None => Err(denied_for(old)),
    }
}

/// Checks CONTEXT-HISTORY-4 for a plan whose requirements `role` meets now.
pub(super) async fn check_later_grants(
    open: &mut OpenTxn,
    plan: &Plan,
    role: u32,
    is_met: fn(&RequiredPrivilege, &Descriptor, &Authority) -> bool,
) -> SqlResult<()> {
    let OpenTxn { txn, catalog, call_state, .. } = open;
    let roles = catalog.descriptor_at_snapshot(txn, ROLES).await?;
    let roles = catalog.roles_of(roles.as_ref());
    let mut was_allowed = true;
    for need in plan.required_privileges() {
        if need.table.0 < FIRST_USER_OID || need.rights.is_empty() {
            continue;
        }
        let view = need.view.and_then(|view| catalog.known_by_id(view));
        let then = roles.authority(view.map_or(role, |view| view.rights.own.owner));
        let may_name = |old: &Descriptor| {
            !need.is_named
                || system::is_temporary_schema(&old.schema)
                || then
                    .privileges(&roles.schema(&old.schema), Securable::Schema)
                    .has(Privileges::USAGE)
        };
        let old = catalog.descriptor_at_snapshot(txn, need.table).await?;
        if let Some(oid) = need.routine
            && catalog
                .known_by_id(need.table)
                .and_then(|it| it.routine(oid))
                .is_some_and(|it| it.is_definer())
            && !old.as_ref().is_some_and(|old| {
                old.routine(oid).is_some() && may_name(old) && is_met(need, old, &then)
            })
        {
            // Its statements need only its owner's privileges, which may be older.
            call_state.lock().has_later_definer = true;
        }
        was_allowed &= match old {
            Some(old) => may_name(&old) && is_met(need, &old, &then),
            // A newer table has no rows in the snapshot, but a newer view may show some.
            None => catalog.known_by_id(need.table).is_none_or(|it| it.view().is_none()),
        };
    }
    if was_allowed { Ok(()) } else { check_not_replaced(open, plan).await }
}

/// Fails with 40001 if a relation of the plan has been truncated or restructured since the snapshot.
pub(super) async fn check_not_replaced(open: &mut OpenTxn, plan: &Plan) -> SqlResult<()> {
    for (id, _) in &plan.tables {
        if open.catalog.is_replaced_since_snapshot(&mut open.txn, *id).await? {
            return Err(concurrent_change());
        }
    }
    Ok(())
}

/// An old SECURITY DEFINER body could act in the present, for example by ending sessions, so a
/// changed one counts as dropped (CONTEXT-HISTORY-2).
fn still_exists(oid: u32, old: &Descriptor, current: &Descriptor) -> bool {
    let (Some(then), Some(now)) = (old.routine(oid), current.routine(oid)) else { return false };
    let owner = |group: &Descriptor| group.rights.of_routine(oid).owner;
    let is_definers =
        |options: &[String]| options.iter().any(|option| option == "SECURITY DEFINER");
    !is_definers(&then.options)
        || is_definers(&now.options)
            && (&then.text, &then.settings, owner(old))
                == (&now.text, &now.settings, owner(current))
}

/// True unless the role may see a column's statistics in the transaction's version of a table only
/// by combining privileges of different times (CONTEXT-HISTORY-1).
pub(in crate::context) async fn may_see_statistics(
    open: &mut OpenTxn,
    old: &TableDescriptor,
    role: &Authority,
) -> SqlResult<bool> {
    if !open.catalog.may_be_outdated(&open.txn, old.id) {
        return Ok(true);
    }
    let then = authority_then(open, role).await?;
    let current = open.catalog.committed_descriptor(&open.txn, old.id).await?;
    let current = current.and_then(Descriptor::into_relation);
    Ok(old.columns.iter().all(|column| {
        let may_read = |table: &TableDescriptor, role: &Authority| {
            !restricts(table, role)
                && role.may_with_columns(table, Privileges::SELECT, &[column.id].into())
        };
        let may_now =
            current.as_ref().map_or(role.owns(&old.rights.own), |now| may_read(now, role));
        !may_read(old, role) || may_read(old, &then) && may_now
    }))
}

/// Returns the states of sequences for `pg_sequences`. They are always the present ones, so the
/// privileges in an old descriptor do not suffice.
pub(in crate::context) async fn readable_states(
    engine: &SqlEngine,
    open: &mut OpenTxn,
    role: Option<&Authority>,
) -> SqlResult<BTreeMap<TableId, SequenceState>> {
    let mut states = all_states(engine, &open.catalog, &mut open.txn).await?;
    let Some(role) = role else { return Ok(states) };
    let mut ids: Vec<TableId> = states.keys().copied().collect();
    ids.retain(|id| open.catalog.may_be_outdated(&open.txn, *id));
    for id in ids {
        let current = open.catalog.committed_descriptor(&open.txn, id).await?;
        let held = current.map(|now| role.privileges(&now.rights.own, Securable::Sequence));
        if held.unwrap_or_default().among(Privileges::SELECT.and(Privileges::USAGE)).is_empty() {
            states.remove(&id);
        }
    }
    Ok(states)
}
