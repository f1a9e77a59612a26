//! The steps of a conversion that concern placement: before the first table, and after the last.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog_store::{regions, shards};
use sql_records::jobs::Job;
use sql_rows::OrSql;
use sql_statement::context::quoted;
use sql_values::error::{SqlResult, SqlState};
use txn::db::{RangeInfo, TxnOptions};
use txn::zone_config::{self, ZoneConfigMap};

use super::statements::execute;
use crate::session::SqlEngine;

/// After this time, rows are copied although their range has yet to move.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until the replicas of each tenant's zone are where its constraints allow. The tenant's rows
/// would otherwise be copied twice, the first time to nodes that should not have them.
pub(super) async fn await_zones(engine: &SqlEngine, database: DatabaseId) -> SqlResult<()> {
    let db = &engine.db;
    if !db.has_peers() {
        return Ok(());
    }
    let mut txn = Box::new(db.begin(TxnOptions::default()));
    let rules = zone_config::list(&mut txn, Bytes::new()..Bytes::from_static(&[0xff])).await;
    let rules = rules.or_sql()?;
    drop(txn);
    let slots = shards::span(database);
    let spans = rules.iter().map(|(span, _)| span.clone());
    let tenants: Vec<_> =
        spans.filter(|it| slots.start < it.start && it.start < slots.end).collect();
    let rules = ZoneConfigMap::new(db.default_zone_config(), rules);
    let deadline = engine.env.clock.monotonic() + PATIENCE;
    for span in tenants {
        let terms = rules.of(&span.start);
        if !terms.unmet(&regions::localities(db).await?).is_empty() {
            continue;
        }
        let nodes = db.nodes().await.or_sql()?;
        let is_allowed =
            |id: &u64| nodes.iter().any(|it| it.id == *id && terms.allows(&it.place()));
        let is_placed = |range: &RangeInfo| range.nodes.iter().all(is_allowed);
        while engine.env.clock.monotonic() < deadline
            && !db.ranges(span.clone()).await.or_sql()?.iter().all(is_placed)
        {
            engine.env.clock.sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Runs the [`sql_ddl::final_changes`].
pub(super) async fn finish_conversion(
    engine: &Arc<SqlEngine>,
    job: &Job,
    settings: &[(String, String)],
) -> SqlResult<()> {
    for (table, action) in sql_ddl::final_changes(engine, DatabaseId(job.database)).await? {
        let text = format!("ALTER TABLE ONLY {} {action}", quoted(&table));
        match execute(engine, job, settings, &text).await {
            // The table of another owner stays as it is, which changes no result.
            Err(error) if error.state == SqlState::INSUFFICIENT_PRIVILEGE => {}
            outcome => outcome?,
        }
    }
    Ok(())
}
