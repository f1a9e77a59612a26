//! Loads the data of `meridian_distribution` and `meridian_tenants`. Both show the committed present.

use std::sync::Arc;

use sql_catalog::descriptor::distribution::Kind;
use sql_catalog::descriptor::roles::{Authority, DATABASE_OWNER, READ_ALL_STATS};
use sql_catalog::descriptor::{Descriptor, RelationKind, TableDescriptor, TableId};
use sql_catalog_store::shards;
use sql_catalog_store::store::descriptors_of;
use sql_monitoring::{Request, TenantInfo};
use sql_plan::Plan;
use sql_values::error::SqlResult;
use txn::db::TxnOptions;

use super::{SessionContext, monitoring};
use crate::engine::SqlEngine;

const DISTRIBUTION: TableId = TableId(12_300);
const TENANTS: TableId = TableId(12_301);
/// The most tenants that are listed for their activity.
const MAX_TENANTS: usize = 1_000;

/// The rows of both views that the current role may see.
#[derive(Default)]
pub struct TenantViews {
    /// Each table, with its kind and the reason for that.
    pub tables: Vec<(Arc<TableDescriptor>, Kind, String)>,
    /// The busiest and the isolated tenants.
    pub tenants: Vec<TenantInfo>,
}

/// Returns whether a plan reads one of the views.
pub(super) fn are_read(plan: &Plan) -> bool {
    plan.tables.iter().any(|(id, _)| [DISTRIBUTION, TENANTS].contains(id))
}

/// `bound` is `None` for a superuser.
pub(super) async fn load(
    session: &SessionContext<'_>,
    plan: &Plan,
    bound: Option<&Authority>,
) -> SqlResult<TenantViews> {
    let reads = |view| plan.tables.iter().any(|(id, _)| *id == view);
    let sees_all =
        bound.is_none_or(|own| own.has_role(DATABASE_OWNER) || own.has_role(READ_ALL_STATS));
    let engine = session.engine;
    let mut views = TenantViews::default();
    if reads(DISTRIBUTION) {
        views.tables = classified(engine).await?;
        views.tables.retain(|it| sees_all || bound.is_some_and(|own| own.owns(&it.0.rights.own)));
    }
    if reads(TENANTS) && sees_all {
        let request = Request { tenants_of: Some(engine.database.0), ..Request::default() };
        let cluster = monitoring::gather(session, request).await;
        views.tenants = cluster.tenants(&engine.db, Some(engine.database), MAX_TENANTS).await?;
    }
    Ok(views)
}

async fn classified(engine: &SqlEngine) -> SqlResult<Vec<(Arc<TableDescriptor>, Kind, String)>> {
    let mut txn = Box::new(engine.db.begin(TxnOptions::default()));
    let objects = descriptors_of(&mut txn, engine.database).await?;
    let stored = objects.iter().find_map(Descriptor::distribution).cloned();
    let Some(mut distribution) = shards::with_zones(&mut txn, engine.database, stored).await?
    else {
        return Ok(Vec::new());
    };
    let tables = objects.iter().filter_map(Descriptor::relation);
    let tables = tables.filter(|it| it.kind == RelationKind::Table && !it.is_temporary());
    distribution.follow_keys(tables.clone().map(|table| &**table));
    let row = |table: &Arc<TableDescriptor>| {
        let (kind, reason) = distribution.classify(table);
        let is_there = table.is_partitioned() || kind.is_spread() == table.shards().is_some();
        let rest = if is_there { "" } else { "; its rows have yet to move" };
        (table.clone(), kind, format!("{reason}{rest}"))
    };
    Ok(tables.map(row).collect())
}
