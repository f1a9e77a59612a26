//! Decides which row security policies apply to a statement.
//!
//! The binder and the validation of cached plans share [`decide`], so a plan runs only for roles
//! that would get the same policies. A historical read gets the current policies.

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::policy::{AppliedPolicies, TableAccess, restricts};
use sql_catalog::descriptor::roles::Authority;
use sql_plan::Plan;
use sql_schema::store::{TxnCatalog, concurrent_change};
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::{FIRST_USER_ID, StatementContext};

/// Borrows `cx` to plan an internal query, which sees all rows of the tables that its text names.
pub(super) fn unrestricted<'w>(cx: &'w mut StatementContext<'_>) -> StatementContext<'w> {
    StatementContext { is_internal: true, ..cx.with_settings(cx.session.settings) }
}

/// Returns the policies of an access, or `None` if the table has no row security.
pub(super) async fn decide(
    cx: &mut StatementContext<'_>,
    access: TableAccess,
) -> SqlResult<Option<AppliedPolicies>> {
    let role = match access.view {
        None => cx.current_role().await?.bound,
        Some(view) => {
            let view = cx.open.catalog.table_by_id(&mut cx.open.txn, view).await?;
            cx.bounds_of(view.ok_or_else(concurrent_change)?.rights.own.owner).await?
        }
    };
    let table = cx.open.catalog.table_by_id(&mut cx.open.txn, access.table).await?;
    let mut source = table.ok_or_else(concurrent_change)?;
    let was_enabled = source.row_security.is_enabled;
    if cx.open.past().is_some() && role.is_some() {
        source = cx.open.catalog.committed_descriptor(access.table).await?.unwrap_or(source);
    }
    if !was_enabled && !source.row_security.is_enabled {
        return Ok(None);
    }
    let is_exempt = cx.is_internal && access.is_direct;
    let positions = role.filter(|role| !is_exempt && restricts(&source, role)).map(|role| {
        let all = source.row_security.policies.iter().enumerate();
        all.filter(|(_, policy)| policy.applies_to(&role)).map(|(at, _)| at).collect()
    });
    Ok(Some(AppliedPolicies { access, source, positions }))
}

/// True if a cached plan has exactly the policies that apply now.
pub(super) async fn is_current(cx: &mut StatementContext<'_>, plan: &Plan) -> SqlResult<bool> {
    for applied in &plan.row_security {
        if decide(cx, applied.access).await?.as_ref() != Some(applied) {
            return Ok(false);
        }
    }
    if cx.open.past().is_none() {
        return Ok(true);
    }
    // Row security may have been enabled after the version of the table that the plan uses.
    for need in &plan.required_privileges {
        let (table, view) = (need.table, need.view);
        let is_decided =
            plan.row_security.iter().any(|it| (it.access.table, it.access.view) == (table, view));
        if !is_decided
            && table.0 >= FIRST_USER_ID
            && decide(cx, TableAccess { table, view, is_direct: false }).await?.is_some()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails with 42501 if policies restrict the plan although `row_security` is off.
pub(super) fn check_setting(cx: &StatementContext<'_>, plan: &Plan) -> SqlResult<()> {
    match plan.row_security.iter().find(|applied| applied.positions.is_some()) {
        Some(applied) if cx.session.settings.get("row_security").as_deref() == Some("off") => {
            Err(SqlError::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!(
                    "query would be affected by row-level security policy for table \"{}\"",
                    applied.source.name
                ),
            ))
        }
        _ => Ok(()),
    }
}

/// True if policies of the table or of a loaded ancestor may hide its rows from the role.
pub(super) fn hides_rows(catalog: &TxnCatalog, table: TableId, role: &Authority) -> bool {
    catalog.known_by_id(table).is_some_and(|table| {
        restricts(table, role)
            || table.family.parents.iter().any(|parent| hides_rows(catalog, *parent, role))
    })
}
