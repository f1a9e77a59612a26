//! Reads the catalog from the nearest replica, in a cluster with several regions.
//!
//! Transactions declare the rarely written parts of the catalog for read leases
//! ([`Txn::use_read_leases`]). That selects a route and changes no result, so the node's lagging
//! copy of the zone configurations may decide it. Claims, statistics and sequence states are left
//! out, because each write would revoke the leases.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::row;
use txn::Env;
use txn::db::{Db, Txn, TxnOptions};
use txn::zone_config::RegionConfig;

use crate::{comments, keys, regions};

/// How long after its last use a node maintains a schema lease, a presence or a block of sequence
/// values in a database with regions.
pub const KEEP_WARM: Duration = Duration::from_secs(150);

/// Returns a database's regions, unless all nodes are in one. That case costs one atomic load.
pub fn regions_of(db: &Db, env: &Env, database: DatabaseId) -> Option<Arc<RegionConfig>> {
    env.regions.are_several().then(|| regions::cached(db, database))?
}

/// Begins a transaction that reads roles or databases.
pub fn begin_for_login(db: &Db) -> Txn {
    let mut txn = db.begin(TxnOptions::default());
    if db.system_regions().is_some() {
        declare_logins(&mut txn);
    }
    txn
}

fn declare_logins(txn: &mut Txn) {
    let (roles, (start, end)) = (keys::roles(), keys::databases());
    txn.use_read_leases(roles.clone()..row::after(&roles));
    txn.use_read_leases(start..end);
}

/// Makes `txn` read the catalog of a database with regions nearby.
pub fn declare_catalog(txn: &mut Txn, database: DatabaseId) {
    declare_logins(txn);
    for (start, end) in [keys::comments(comments::SHARED), keys::markers()] {
        txn.use_read_leases(start..end);
    }
    let (start, names) = (keys::comments(database).0, keys::all_own(database, b'n', &[]));
    if database != DatabaseId::FIRST {
        // Comments, descriptors and names are adjacent, so a change revokes one lease.
        return txn.use_read_leases(start..names.1);
    }
    // The roles have a lease of their own, so that this database's changes do not slow logins.
    let roles = keys::roles();
    txn.use_read_leases(row::after(&roles)..keys::descriptors(database).1);
    txn.use_read_leases(start..roles);
    txn.use_read_leases(names.0..names.1);
}
