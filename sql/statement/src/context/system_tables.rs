//! Reads the data of the system tables in a plan, because their scans cannot wait for a read.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use sql_catalog::descriptor::roles::Authority;
use sql_catalog::{CatalogPreload, system};
use sql_monitoring::Snapshot;
use sql_plan::Plan;
use sql_rows::OrSql;
use sql_schema::keys;
use sql_system::tables::SystemTables;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::history::readable_states;
use super::transaction::OpenTxn;
use super::{SessionContext, monitoring, statistics};

/// Returns the tables, and the cluster's locks if they were gathered for a monitoring view.
pub(super) async fn load<'a>(
    session: &SessionContext<'a>,
    open: &mut OpenTxn,
    plan: &Plan,
    params: &[Datum],
    bound: Option<Arc<Authority>>,
) -> SqlResult<(SystemTables<'a>, OnceLock<Arc<Snapshot>>)> {
    let (engine, settings) = (session.engine, session.settings);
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
    let session = open.shown.clone();
    let tables = SystemTables { settings, states, analyses, locks, session, cluster, bound };
    Ok((tables, known_locks.map_or_else(OnceLock::new, OnceLock::from)))
}
