//! The busiest tenants on the Databases page. Tenants are user data, so only superusers get them.

use std::time::Duration;

use serde_json::{Value, json};
use sql::error::SqlResult;
use sql::monitoring::Request;
use txn::db::TxnOptions;

use super::Console;
use crate::monitor::Monitor;

const MAX_TENANTS: usize = 20;
const MAX_AGE: Duration = Duration::from_secs(4);

async fn read(monitor: &Monitor) -> SqlResult<Value> {
    let db = monitor.node.db();
    let request = Request { tenants_of: Some(Request::ALL_DATABASES), ..Request::default() };
    let cluster = monitor.engine.monitor.gather(request).await;
    let tenants = cluster.tenants(db, None, MAX_TENANTS).await?;
    let databases = match tenants.is_empty() {
        true => Vec::new(),
        false => sql::catalog::all_databases(&mut db.begin(TxnOptions::default())).await?,
    };
    let rows = tenants.iter().filter_map(|one| {
        Some(json!({
            "database": databases.iter().find(|it| it.id.0 == one.database)?.name,
            "tenant": one.tenant,
            "shard": one.shard,
            "isolated": one.is_isolated,
            "node": one.node,
            "bytes": one.bytes,
            "statements": one.statements,
            "cpu": one.work.as_secs_f64(),
        }))
    });
    Ok(rows.collect())
}

/// Returns the tenants as last read.
pub(super) async fn busiest(console: &Console) -> Value {
    let monitor = console.monitor.clone();
    let read = Box::pin(async move { read(&monitor).await.map_err(|error| error.message) });
    let known = console.tenants.get(console.monitor.node.env(), MAX_AGE, read).await;
    known.value.map_or(Value::Null, |rows| Value::clone(&rows))
}
