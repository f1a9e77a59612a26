//! Repeats a short query that is a whole transaction, with a snapshot and nothing else.
//!
//! - AUTOCOMMIT-1. An ordinary execution that has passed every check issues a [`Permit`]. It stands
//!   for one plan, the settings, and the versions of the plan's descriptors and of the roles. These
//!   are all inputs of the checks (EPOCH-1 to EPOCH-3), since a permit never leaves its session.
//! - AUTOCOMMIT-2. A read under a permit has no side effects, and keeps its rows until the catalog
//!   has confirmed the versions. If anything has changed, the statement runs in the ordinary way.

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::roles::ROLES;
use sql_exec::{Approval, RowList, ShortQuery};
use sql_plan::Plan;
use sql_rows::OrSql;
use sql_schema::store::CatalogEpoch;
use sql_system::settings::SettingsEpoch;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{Isolation, Txn, TxnOptions};

use super::short::{self, Caller};
use super::transaction::{OpenTxn, of_txn};
use super::{SessionContext, StatementContext, epoch, requirements, variants};
use crate::boxed::pin_in_place;

/// The most variants of one prepared statement that have a permit.
const MAX_PERMITS: usize = 512;

/// The proof that a session may run a plan, for as long as nothing changes (AUTOCOMMIT-1).
pub struct Permit {
    settings: SettingsEpoch,
    catalog: CatalogEpoch,
    approval: Approval,
}

/// The permits of a prepared statement's plan and its variants, by address. A permit refuses another
/// plan at the same address.
#[derive(Default)]
pub struct Permits(BTreeMap<usize, Arc<Permit>>);

impl Permits {
    /// True if [`Self::find`] would look for the permit of `plan`.
    pub fn can_find(generic: Arc<Plan>, params: &[Datum], plan: &Plan) -> bool {
        ShortQuery::suffices_for(plan)
            && variants::known(generic, params).is_some_and(|known| std::ptr::eq(&*known, plan))
    }

    /// Returns the plan for these values, if it has a permit.
    pub fn find(&self, generic: Arc<Plan>, params: &[Datum]) -> Option<(Arc<Plan>, Arc<Permit>)> {
        if self.0.is_empty() {
            return None;
        }
        let plan = variants::known(generic, params)?;
        let permit = self.0.get(&Arc::as_ptr(&plan).addr())?.clone();
        Some((plan, permit))
    }

    /// Replaces or removes the permit of a plan.
    pub fn keep(&mut self, plan: &Plan, permit: Option<Permit>) {
        let address = std::ptr::from_ref(plan).addr();
        self.0.remove(&address);
        if self.0.len() >= MAX_PERMITS {
            self.0.clear();
        }
        self.0.extend(permit.map(|permit| (address, Arc::new(permit))));
    }
}

/// The transaction state that built-in functions see under a permit. It never reads or writes, so a
/// session needs only one.
#[derive(Default)]
pub struct BlankState(Option<Box<OpenTxn>>);

/// Issues a permit for the plan of the client's statement, which has just been checked and run as
/// the first of its transaction. Returns `None` if the plan needs an ordinary transaction.
#[txn::boxed]
pub async fn issue(cx: &mut StatementContext<'_>, plan: &Plan) -> SqlResult<Option<Permit>> {
    let (identity, present) = (cx.session.identity, cx.session.settings.present());
    let catalog = &cx.open.catalog;
    // A session with `debug_plan_without` is the reference of a test.
    if !ShortQuery::suffices_for(plan)
        || plan.looks_up > CatalogPreload::Nothing
        || present.without.is_some()
        || present.commit_wait
        || cx.open.past().is_some()
        || !epoch::lists_inputs(cx, plan)
        || !plan
            .tables
            .iter()
            .all(|(id, version)| id.0 >= FIRST_USER_OID && catalog.sees_committed(*id, *version))
    {
        return Ok(None);
    }
    let mut tables = plan.tables.clone();
    // The bootstrap role reads the roles only for a view or an aggregate of another owner.
    if !identity.is_first(present) || catalog.known_by_id(ROLES).is_some() {
        let version = cx.open.catalog.roles_version(&mut cx.open.txn).await?;
        let Some(version) = version else { return Ok(None) };
        tables.push((ROLES, version));
    }
    let Some(catalog) = cx.open.catalog.epoch(&tables, &plan.absent_names) else { return Ok(None) };
    let (authorized, _) = requirements::authorize(cx, plan).await?;
    let settings = present.epoch.clone();
    Ok(authorized.approval().map(|approval| Permit { settings, catalog, approval }))
}

impl Permit {
    /// Runs and commits the plan. Returns `None` if the permit has expired or the program gives up.
    pub async fn read(
        &self,
        session: &SessionContext<'_>,
        blank: &mut BlankState,
        plan: &Plan,
        params: &[Datum],
    ) -> SqlResult<Option<RowList>> {
        let (engine, present) = (session.engine, session.settings.present());
        if self.settings != present.epoch || !self.catalog.keeps_statistics(&plan.statistics) {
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
        txn.set_connection(session.connection_id);
        txn.set_lock_timeout(present.lock_timeout);
        txn.set_restartable(true);
        txn.prefer_region(engine.regions().is_some());
        session.resources.advisory.bind(&mut txn, true);
        let rows = {
            let needs_snapshot = isolation == Isolation::ReadCommitted && !query.is_point();
            let mut snapshot = if needs_snapshot { txn.take_snapshot() } else { None };
            let scope = txn.enter_snapshot(Some(&mut snapshot));
            let txn = &mut *scope.txn;
            match query.calls_functions() {
                true => pin_in_place(|| self.call(session, blank, txn, query, params)).await?,
                false => short::run_plainly(session, txn, query, (params, None)).await?,
            }
        };
        if rows.is_none() || !self.catalog.confirm(txn.newest_read_ts()) {
            return Ok(None);
        }
        if let Some(presence) = &engine.presence {
            presence.bind(&mut txn)?;
        }
        if !txn.commit_reads() {
            txn.commit().await.or_sql()?;
        }
        Ok(rows)
    }

    /// Runs a query that calls built-in functions.
    async fn call(
        &self,
        session: &SessionContext<'_>,
        blank: &mut BlankState,
        txn: &mut Txn,
        query: ShortQuery<'_>,
        params: &[Datum],
    ) -> SqlResult<Option<RowList>> {
        let (modes, time) = (session.settings.present().modes, session.statement_time);
        // A cancelled statement drops the state, together with its descriptors.
        let mut open = blank.0.take().unwrap_or_else(|| {
            let mut open = OpenTxn::begin(session.engine, false, modes, time);
            // Otherwise it would hold back garbage collection.
            open.txn.rollback();
            open
        });
        (open.read_only, open.isolation) = (modes.read_only, modes.isolation);
        (open.deferrable, open.started) = (modes.deferrable, time);
        let temporary = session.temporary.map(|schema| (schema.name().clone(), schema.oid()));
        open.catalog.set_temporary_schema(temporary);
        if !open.catalog.show_epoch(&self.catalog, txn.read_ts()) {
            return Ok(None);
        }
        let (_, notes, outer) = open.lend();
        // Only monitoring functions read the role's privileges. They wait, so no program calls one.
        let (bound, raised) = (None, &mut Vec::new());
        let caller = Caller { outer, notes, bound, trigger_depth: 0, raised };
        let rows = short::run_in_context(session, txn, query, (params, None), caller).await;
        open.catalog.hide_epoch();
        blank.0 = Some(open);
        rows
    }
}
