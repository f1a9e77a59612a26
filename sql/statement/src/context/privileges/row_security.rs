//! Decides which row security policies apply to a statement.
//!
//! The binder and the validation of cached plans share [`decide`], so a plan runs only for roles
//! that would get the same policies. A historical read gets the policies of its time and the
//! current ones (CONTEXT-HISTORY-1).

use std::sync::Arc;

use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::policy::{AppliedPolicies, TableAccess, restricts};
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog_store::store::{TxnCatalog, concurrent_change};
use sql_plan::Plan;
use sql_settings::settings::Settings;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::history;
use crate::context::StatementContext;
use crate::context::roles::exemption::Exemption;

/// Returns the policies of an access, or `None` if the table has no row security.
pub(in crate::context) async fn decide(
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
    let table = cx.open.catalog.descriptor_by_id(&mut cx.open.txn, access.table).await?;
    // A plan also requires privileges on functions and types, which have no policies.
    let Some(table) = table.ok_or_else(concurrent_change)?.into_relation() else { return Ok(None) };
    let role = role.filter(|_| cx.exemption != Exemption::NamedTables || !access.is_direct);
    let (Some(now), Some(_)) = (&role, cx.open.past()) else {
        return Ok(table.row_security.is_enabled.then(|| apply(access, table, role.as_deref())));
    };
    let current = cx.open.catalog.committed_descriptor(&cx.open.txn, access.table).await?;
    let current = current.and_then(Descriptor::into_relation).unwrap_or_else(|| table.clone());
    if !table.row_security.is_enabled && !current.row_security.is_enabled {
        return Ok(None);
    }
    let then = history::authority_then(cx.open, now).await?;
    let then = apply(access, table, Some(&then));
    let now = apply(access, current, Some(now));
    Ok(Some(match (&then.positions, &now.positions) {
        // `earlier` also marks present policies that are evaluated over the past (GUARDS-1).
        (_, Some(_)) => AppliedPolicies { earlier: Some(Box::new(then)), ..now },
        (Some(_), None) => then,
        (None, None) => now,
    }))
}

/// Selects a table's policies for a role, which is `None` if it is exempt.
fn apply(
    access: TableAccess,
    source: Arc<TableDescriptor>,
    role: Option<&Authority>,
) -> AppliedPolicies {
    let positions = role.filter(|role| restricts(&source, role)).map(|role| {
        let all = source.row_security.policies.iter().enumerate();
        all.filter(|(_, policy)| policy.applies_to(role)).map(|(at, _)| at).collect()
    });
    AppliedPolicies { access, source, positions, earlier: None }
}

/// True if a cached plan has exactly the policies that apply now.
pub(in crate::context) async fn is_current(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> SqlResult<bool> {
    for applied in &plan.row_security {
        if decide(cx, applied.access).await?.as_ref() != Some(applied) {
            return Ok(false);
        }
    }
    if cx.open.past().is_none() {
        return Ok(true);
    }
    // Row security may have been enabled after the version of the table that the plan uses.
    for need in plan.required_privileges() {
        let table = need.table;
        let view = need.view;
        let is_decided =
            plan.row_security.iter().any(|it| (it.access.table, it.access.view) == (table, view));
        if !is_decided
            && table.0 >= FIRST_USER_OID
            && decide(cx, TableAccess { table, view, is_direct: false }).await?.is_some()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails with 42501 if policies restrict the plan although `row_security` is off.
pub(in crate::context) fn check_setting(settings: &Settings, plan: &Plan) -> SqlResult<()> {
    match plan.row_security.iter().find(|applied| applied.positions.is_some()) {
        Some(applied) if settings.configured("row_security") == Some("off") => Err(SqlError::new(
            SqlState::INSUFFICIENT_PRIVILEGE,
            format!(
                "query would be affected by row-level security policy for table \"{}\"",
                applied.source.name
            ),
        )),
        _ => Ok(()),
    }
}

/// True if policies of the table or of a loaded ancestor may hide its rows from the role.
pub(super) fn hides_rows(catalog: &TxnCatalog, table: TableId, role: &Authority) -> bool {
    catalog.known_by_id(table).and_then(Descriptor::relation).is_some_and(|table| {
        restricts(table, role)
            || table.family.parents.iter().any(|parent| hides_rows(catalog, *parent, role))
    })
}
