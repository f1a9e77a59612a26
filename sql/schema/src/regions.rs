//! The regions of databases, which are stored in their zone configurations.

use std::sync::Arc;

use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::row;
use txn::db::Db;
use txn::zone_config::RegionConfig;

/// Returns a database's regions as this node last heard of them. Sends no request.
pub fn cached(db: &Db, database: DatabaseId) -> Option<Arc<RegionConfig>> {
    db.regions_at(&row::database_prefix(database))
}
