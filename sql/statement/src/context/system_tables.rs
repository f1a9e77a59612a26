//! Reads the data of the system tables in a plan, because their scans cannot wait for a read.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::EvalContext;
use sql_catalog::{CatalogPreload, system};
use sql_catalog_store::statistics::Record;
use sql_exec::{ScanHints, VirtualTables};
use sql_monitoring::Snapshot;
use sql_plan::Plan;
use sql_records::keys;
use sql_records::slots::{self, Slot};
use sql_rows::{OrSql, Row};
use sql_settings::session_objects::SessionObjects;
use sql_settings::settings::Settings;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::LockInfo;

use super::privileges::history::readable_states;
use super::tenant_views::{self, TenantViews};
use super::transaction::OpenTxn;
use super::{SessionContext, monitoring, statistics};

/// The ID of `pg_replication_slots`.
const REPLICATION_SLOTS: TableId = TableId(12_030);

/// Makes the rows of a system table. The session supplies `sql_system_tables::rows`, so that this crate
/// does not wait for that one to compile.
pub type SystemRows =
    fn(&SystemData<'_>, &TableDescriptor, &ScanHints, &EvalContext<'_>) -> SqlResult<Vec<Row>>;

/// The data that a statement has loaded for its system tables.
pub struct SystemData<'a> {
    /// The session's settings.
    pub settings: &'a Settings,
    /// Sequence states, if the statement reads [`sql_catalog::system::SEQUENCES`].
    pub states: BTreeMap<TableId, SequenceState>,
    /// The table statistics that the statement reads.
    pub analyses: BTreeMap<TableId, Record>,
    /// Advisory locks, if the statement reads [`sql_catalog::system::LOCKS`].
    pub locks: Vec<LockInfo>,
    /// The cluster's replication slots, if the statement reads them.
    pub slots: Vec<Slot>,
    /// Session state for [`sql_catalog::system::PREPARED`] or [`sql_catalog::system::CURSORS`], if
    /// read.
    pub session: Option<Arc<SessionObjects>>,
    /// The cluster's activity, if the statement reads a monitoring view.
    pub cluster: Option<Arc<Snapshot>>,
    /// The tables and tenants of a distributed database, if the statement reads them.
    pub tenants: TenantViews,
    /// The current role's privileges; `None` for a superuser.
    pub bound: Option<Arc<Authority>>,
    /// The schemas' OIDs, which the first scan collects.
    pub schemas: OnceLock<BTreeMap<String, u32>>,
    /// The current role's privileges in the catalog's view of the roles, also for a superuser.
    pub authority: OnceLock<Arc<Authority>>,
    rows: SystemRows,
}

impl VirtualTables for SystemData<'_> {
    fn rows(
        &self,
        table: &TableDescriptor,
        wanted: &ScanHints,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Vec<Row>> {
        (self.rows)(self, table, wanted, ctx)
    }
}

/// Returns the tables, and the cluster's locks if they were gathered for a monitoring view.
pub(super) async fn load<'a>(
    session: &SessionContext<'a>,
    open: &mut OpenTxn,
    plan: &Plan,
    params: &[Datum],
    bound: Option<Arc<Authority>>,
) -> SqlResult<(SystemData<'a>, OnceLock<Arc<Snapshot>>)> {
    let engine = session.engine;
    let settings = session.settings;
    let states = match plan.tables.iter().any(|(id, _)| *id == system::SEQUENCES) {
        true => Box::pin(readable_states(engine, open, bound.as_deref())).await?,
        false => BTreeMap::new(),
    };
    let analyses = match plan.looks_up >= CatalogPreload::Objects {
        true => Box::pin(statistics::load(open, plan, params, &engine.memory, &bound)).await?,
        false => BTreeMap::new(),
    };
    let request = monitoring::request_of(plan);
    let cluster = match request {
        Some(request) => Some(Box::pin(monitoring::gather(session, request)).await),
        None => None,
    };
    let known_locks = cluster.clone().filter(|_| request.is_some_and(|request| request.locks));
    let reads_locks = plan.tables.iter().any(|(id, _)| *id == system::LOCKS);
    let locks = match reads_locks {
        true => engine.db.locks(keys::all_advisory()).await.or_sql()?,
        false => Vec::new(),
    };
    let slots = match plan.tables.iter().any(|(id, _)| *id == REPLICATION_SLOTS) {
        true => slots::list(&engine.db).await?,
        false => Vec::new(),
    };
    let tenants = match tenant_views::are_read(plan) {
        true => Box::pin(tenant_views::load(session, plan, bound.as_deref())).await?,
        false => TenantViews::default(),
    };
    let rows = session.system_rows;
    let session = open.shown.clone();
    let schemas = OnceLock::new();
    let authority = OnceLock::new();
    let tables = SystemData {
        settings,
        states,
        analyses,
        locks,
        slots,
        session,
        cluster,
        tenants,
        bound,
        schemas,
        authority,
        rows,
    };
    Ok((tables, known_locks.map_or_else(OnceLock::new, OnceLock::from)))
}
