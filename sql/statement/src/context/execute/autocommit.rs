//! Repeats a short query that is a whole transaction, with a snapshot and nothing else.
//!
//! - AUTOCOMMIT-1. The query needs the checks of an ordinary execution by the same roles, and a
//!   period in which they hold (EPOCH-4). Each execution tests the other settings itself.
//! - AUTOCOMMIT-2. The query has no side effects, and keeps its rows until the catalog has confirmed
//!   the period. If anything has changed, the statement runs in the ordinary way.

use std::sync::Arc;

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog_store::store::CatalogEpoch;
use sql_exec::{Approval, RowList, ShortQuery};
use sql_plan::Plan;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{At, Isolation, StatementOptions, StatementSnapshot, TxnHandle, TxnOptions};

use super::short::{self, Caller};
use crate::boxed::pin_in_place;
use crate::context::footprint::variants;
use crate::context::privileges::epoch::CheckEpoch;
use crate::context::privileges::{epoch, requirements, row_security};
use crate::context::routes::StatementRoutes;
use crate::context::transaction::{OpenTxn, of_txn};
use crate::context::{SessionContext, StatementContext};

/// A plan that the session has checked, and may run without a transaction while `catalog` lasts.
pub struct LoneQuery {
    /// The variant for the execution's parameters.
    pub plan: Arc<Plan>,
    approval: Approval,
    catalog: Arc<CatalogEpoch>,
}

/// The transaction state that built-in functions see in such a query. It never reads or writes, so a
/// session needs only one.
#[derive(Default)]
pub struct BlankState(Option<Box<OpenTxn>>);

/// Lets later executions of the client's statement do without a transaction, if `plan` allows that. It
/// is the variant of `generic` that has just been checked and run as the first of its transaction.
#[txn::boxed]
pub async fn remember(
    cx: &mut StatementContext<'_>,
    generic: Arc<Plan>,
    params: &[Datum],
    plan: &Plan,
) -> SqlResult<()> {
    let identity = cx.session.identity;
    let present = cx.session.settings.present();
    let catalog = &cx.open.catalog;
    if !ShortQuery::suffices_for(plan)
        || !variants::known(generic, params).is_some_and(|known| std::ptr::eq(&*known, plan))
        || plan.looks_up > CatalogPreload::Nothing
        || cx.open.past().is_some()
        || !plan
            .tables
            .iter()
            .all(|(id, version)| id.0 >= FIRST_USER_OID && catalog.sees_committed(*id, *version))
    {
        return Ok(());
    }
    let mut tables = plan.tables.clone();
    let mut roles = None;
    // The bootstrap role reads the roles only for a view or an aggregate of another owner.
    if !identity.is_first(present) || catalog.known_by_id(ROLES).is_some() {
        roles = cx.open.catalog.roles_version(&mut cx.open.txn).await?;
        let Some(version) = roles else { return Ok(()) };
        tables.push((ROLES, version));
    }
    let Some(period) = cx.open.catalog.epoch(&tables, &plan.absent_names) else { return Ok(()) };
    let epoch = CheckEpoch::new(cx, roles);
    let authorized = requirements::authorize(cx, plan).await?;
    epoch::note_period(cx, authorized, epoch, period);
    Ok(())
}

impl LoneQuery {
    /// Returns the query if AUTOCOMMIT-1 admits it. `generic` must be the statement's plan under the
    /// session's search path.
    pub fn find(
        session: &SessionContext<'_>,
        generic: Arc<Plan>,
        params: &[Datum],
    ) -> Option<Self> {
        let present = session.settings.present();
        let options = &generic.options;
        // A session with `debug_plan_without` is the reference of a test.
        if generic.writes
            || present.without.is_some()
            || present.commit_wait
            || present.run_as_owner
            || options.stamp != present.planning.stamp()
            || options.depends_on_tolerance && !options.tolerates_stale_entries
            || row_security::check_setting(session.settings, &generic).is_err()
        {
            return None;
        }
        let plan = variants::known(generic, params)?;
        let (approval, catalog) = epoch::without_transaction(session, &plan)?;
        Some(LoneQuery { plan, approval, catalog })
    }

    /// Runs and commits the plan. Returns `None` if the period has ended or the program gives up.
    pub async fn read(
        &self,
        session: &SessionContext<'_>,
        blank: &mut BlankState,
        params: &[Datum],
    ) -> SqlResult<Option<RowList>> {
        let rows = self.try_read(session, blank, params).await?;
        if rows.is_none() {
            epoch::forget_period(session, &self.plan);
        }
        Ok(rows)
    }

    async fn try_read(
        &self,
        session: &SessionContext<'_>,
        blank: &mut BlankState,
        params: &[Datum],
    ) -> SqlResult<Option<RowList>> {
        let engine = session.engine;
        let present = session.settings.present();
        let plan = &*self.plan;
        if !self.catalog.keeps_statistics(&plan.statistics) {
            return Ok(None);
        }
        let query = self.approval.renew(plan).and_then(ShortQuery::of);
        let Some(query) = query.filter(|it| short::is_allowed(it, present)) else {
            return Ok(None);
        };
        let isolation = of_txn(present.modes.isolation);
        let mut txn = engine.db.begin(TxnOptions { isolation, ..TxnOptions::default() });
        if !self.catalog.admits(txn.read_ts()) {
            return Ok(None);
        }
        plan.types.hold();
        txn.configure(StatementOptions {
            connection: session.connection_id,
            lock_timeout: present.lock_timeout,
            is_restartable: true,
            prefers_region: engine.regions().is_some(),
            ..txn.options()
        });
        session.resources.advisory.bind(&mut txn, true);
        let rows = {
            let needs_snapshot = isolation == Isolation::ReadCommitted && !query.is_point();
            let mut snapshot =
                if needs_snapshot { StatementSnapshot::take(&mut txn) } else { None };
            let txn = &mut *txn.with((At::Snapshot, &mut snapshot));
            match query.calls_functions() {
                true => pin_in_place(|| self.call(session, blank, txn, query, params)).await?,
                false => {
                    let routes = StatementRoutes { engine, outer: None, is_only_read: true };
                    short::run_plainly(session, txn, query, (params, None, Some(&routes))).await?
                }
            }
        };
        if rows.is_none() || !self.catalog.confirm(txn.reads().newest_ts) {
            return Ok(None);
        }
        if let Some(presence) = &engine.presence {
            presence.bind(&mut txn)?;
        }
        txn.commit().await.or_sql()?;
        Ok(rows)
    }

    /// Runs a query that calls built-in functions.
    async fn call(
        &self,
        session: &SessionContext<'_>,
        blank: &mut BlankState,
        txn: &mut TxnHandle,
        query: ShortQuery<'_>,
        params: &[Datum],
    ) -> SqlResult<Option<RowList>> {
        let modes = session.settings.present().modes;
        let time = session.statement_time;
        // A cancelled statement drops the state, together with its descriptors.
        let mut open = blank.0.take().unwrap_or_else(|| {
            let mut open = OpenTxn::begin(session.engine, false, modes, time);
            // Otherwise it would hold back garbage collection.
            open.txn.rollback();
            open
        });
        open.read_only = modes.read_only;
        open.isolation = modes.isolation;
        open.deferrable = modes.deferrable;
        open.started = time;
        let temporary = session.temporary.map(|schema| (schema.name().clone(), schema.oid()));
        open.catalog.set_temporary_schema(temporary);
        if !open.catalog.show_epoch(&self.catalog, txn.read_ts()) {
            return Ok(None);
        }
        let (_, notes, outer) = open.lend();
        // Only monitoring functions read the role's privileges. They wait, so no program calls one.
        let bound = None;
        let raised = &mut Vec::new();
        let caller = Caller { outer: &outer, notes, bound, trigger_depth: 0, raised };
        let routes = StatementRoutes { engine: session.engine, outer: None, is_only_read: true };
        let rows =
            short::run_in_context(session, txn, query, (params, None, Some(&routes)), caller).await;
        open.catalog.hide_epoch();
        blank.0 = Some(open);
        rows
    }
}
