//! The restricted mode, in which code runs on behalf of a role in a session that is not that
//! role's. It extends PostgreSQL's security-restricted operations.
//!
//! - RESTRICTED-1. The code cannot change the role, create temporary objects, or run a statement
//!   that changes the session, such as LISTEN (42501).
//! - RESTRICTED-2. Its settings, cursors, large object descriptors and session-level advisory locks
//!   end with it. It cannot see the session's cursors and descriptors, or release its locks.
//! - RESTRICTED-3. The triggers that it queues fire as its role, also in this mode.

use std::collections::BTreeMap;

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::{Control, Parsed, Statement};
use sql_plan::Plan;
use sql_settings::settings::{Assignment, Assignments};
use sql_values::error::SqlResult;

use super::authority::{Definer, denied};
use crate::call_state::CallState;
use crate::context::advisory::{SessionAdvisory, SessionCounts};
use crate::context::{SessionContext, StatementContext};
use crate::cursors::{Cursor, Lent};
use crate::open_objects::OpenObjects;

/// A running restricted operation. Dropping it restores the session (RESTRICTED-2), also after an
/// error or a cancellation.
pub struct Restriction<'a> {
    role: Definer,
    assignments: Assignments,
    settings: Vec<Assignment>,
    call_state: CallState,
    cursors: BTreeMap<String, Cursor>,
    lent: BTreeMap<String, Lent>,
    large_objects: OpenObjects,
    advisory: &'a SessionAdvisory,
    locks: SessionCounts,
    constraint_modes: (Option<bool>, BTreeMap<u32, bool>),
    deferred: usize,
}

impl<'a> Restriction<'a> {
    /// Begins an operation on behalf of `role`.
    pub async fn begin(cx: &mut StatementContext<'a>, role: u32) -> SqlResult<Box<Self>> {
        let role = cx.definer(role).await?;
        let resources = cx.session.resources;
        Ok(Self::of(role, &resources.advisory, cx))
    }

    pub(in crate::context) fn of(
        role: Definer,
        advisory: &'a SessionAdvisory,
        cx: &StatementContext<'_>,
    ) -> Box<Self> {
        let role = Definer { is_restricted: true, ..role };
        let open = &*cx.open;
        let mut shared = open.call_state.lock();
        Box::new(Restriction {
            role,
            assignments: open.assignments.clone(),
            settings: open.assignments.so_far(),
            call_state: open.call_state.clone(),
            cursors: std::mem::take(&mut shared.cursors.open),
            lent: std::mem::take(&mut shared.cursors.lent),
            large_objects: std::mem::take(&mut shared.large_objects),
            advisory,
            locks: advisory.session_counts(),
            constraint_modes: open.constraints.modes(),
            deferred: open.constraints.count_deferred(),
        })
    }

    /// Returns the role for [`StatementContext::as_role`].
    pub fn role(&self) -> &Definer {
        &self.role
    }

    /// Ends a successful operation. As in PostgreSQL, it must have deferred nothing.
    pub fn finish(self: Box<Self>, cx: &mut StatementContext<'_>) -> SqlResult<()> {
        if cx.open.constraints.count_deferred() > self.deferred {
            return Err(denied(
                "cannot fire deferred trigger within security-restricted operation",
            ));
        }
        self.end(cx);
        Ok(())
    }

    /// Ends a successful operation whose deferred work may remain (RESTRICTED-3). After a failure,
    /// the rollback undoes SET CONSTRAINTS.
    pub(in crate::context) fn end(mut self: Box<Self>, cx: &mut StatementContext<'_>) {
        cx.open.constraints.restore_modes(std::mem::take(&mut self.constraint_modes));
    }
}

impl Drop for Restriction<'_> {
    fn drop(&mut self) {
        self.assignments.replace(std::mem::take(&mut self.settings));
        self.advisory.restore_session_counts(&self.locks);
        let mut shared = self.call_state.lock();
        shared.cursors.open = std::mem::take(&mut self.cursors);
        shared.cursors.lent = std::mem::take(&mut self.lent);
        shared.large_objects = std::mem::take(&mut self.large_objects);
    }
}

/// Returns the current role if the session is in the restricted mode.
pub(in crate::context) fn role_of(session: &SessionContext<'_>) -> Option<u32> {
    session.identity.definer.filter(|definer| definer.is_restricted).map(|definer| definer.role)
}

/// Fails with 42501 in the restricted mode (RESTRICTED-1).
pub fn forbid(session: &SessionContext<'_>, action: &str) -> SqlResult<()> {
    match role_of(session) {
        Some(_) => Err(denied(format!("cannot {action} within security-restricted operation"))),
        None => Ok(()),
    }
}

/// True for the statements that the restricted mode allows. A new kind is refused until it is
/// listed here.
pub(in crate::context) fn allows(statement: &Parsed) -> bool {
    matches!(
        statement.statement,
        Statement::Query(_)
            | Statement::Explain { .. }
            | Statement::Ddl(_)
            | Statement::Control(
                Control::Set(_)
                    | Control::Reset(_)
                    | Control::Show(_)
                    | Control::Notify(_)
                    | Control::SetConstraints(_)
                    | Control::LockTable(_)
                    | Control::Analyze(_)
            )
    )
}

/// True if `owner` can act as the current role anyway, so that its code gains nothing by running as
/// that role.
pub(super) async fn trusts(cx: &mut StatementContext<'_>, owner: u32) -> SqlResult<bool> {
    let current = cx.current_role().await?.role;
    Ok(owner == current || cx.bounds_of(owner).await?.is_none_or(|it| it.may_become(current)))
}

/// Returns the role as which `run_as_owner` runs a superuser's plan: the first owner that is no
/// superuser, among its relations and then its functions and types.
pub(in crate::context) async fn owner_for(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> SqlResult<Option<u32>> {
    // A superuser's SECURITY DEFINER function keeps its owner's rights.
    if role_of(&cx.session).is_some() {
        return Ok(None);
    }
    let needed = plan.required_privileges().iter().map(|need| (need.table, need.routine));
    let mut owners = Vec::new();
    for (id, routine) in needed.chain(plan.tables.iter().map(|(id, _)| (*id, None))) {
        // A sequence has no code.
        let Some(object) = cx.open.catalog.known_by_id(id).filter(|it| it.sequence().is_none())
        else {
            continue;
        };
        match routine {
            Some(oid) => owners.push((true, object.rights.of_routine(oid).owner)),
            None if object.is_routine_group() => {}
            None => owners.push((!object.is_relation(), object.rights.own.owner)),
        }
    }
    owners.sort_by_key(|(is_later, _)| *is_later);
    for (_, owner) in owners {
        if cx.bounds_of(owner).await?.is_some() {
            return Ok(Some(owner));
        }
    }
    Ok(None)
}

/// Begins the restricted mode for a referential action, if it needs one. Whoever writes to a table
/// accepts the code of that table's owner, but not that of every role that references the table.
pub(in crate::context) async fn for_action<'a>(
    cx: &mut StatementContext<'a>,
    referring: &TableDescriptor,
    referred: &TableDescriptor,
) -> SqlResult<Option<Box<Restriction<'a>>>> {
    let owner = referring.rights.own.owner;
    // An action may also follow from an earlier restricted one.
    let is_accepted = owner == referred.rights.own.owner
        && !cx.open.constraints.triggers.restricted_owners.contains(&owner);
    if is_accepted || trusts(cx, owner).await? {
        return Ok(None);
    }
    cx.open.constraints.triggers.restricted_owners.insert(owner);
    Restriction::begin(cx, owner).await.map(Some)
}
