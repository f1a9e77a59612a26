//! Reads the catalog from the nearest replica, in a cluster with several regions.
//!
//! Transactions declare the rarely written parts of the catalog for read leases
//! ([`txn::db::Expect::RareWrites`]). That selects a route and changes no result, so the node's lagging
//! copy of the zone configurations may decide it. Claims, statistics and sequence states are left
//! out, because each write would revoke the leases.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_records::keys;
use sql_rows::row;
use txn::Env;
use txn::db::{Db, Expect, Txn, TxnHandle, TxnOptions};
use txn::zone_config::RegionConfig;

use crate::{comments, regions};

/// How long after its last use a node maintains a schema lease, a presence or a block of sequence
/// values in a database with regions.
pub const KEEP_WARM: Duration = Duration::from_secs(150);
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a database's regions, unless all nodes are in one. That case costs one atomic load.
pub fn regions_of(db: &Db, env: &Env, database: DatabaseId) -> Option<Arc<RegionConfig>> {
    env.regions.are_several().then(|| regions::cached(db, database))?
}

/// Begins a transaction that reads roles or databases.
pub fn begin_for_login(db: &Db) -> Txn {
    let mut txn = db.begin(TxnOptions::default());
    if db.system_regions().is_some() {
        login_spans().into_iter().for_each(|span| txn.expect(Expect::RareWrites(span)));
    }
    txn
}

fn login_spans() -> [Range<Bytes>; 2] {
    let (roles, (start, end)) = (keys::roles(), keys::databases());
    [roles.clone()..row::after(&roles), start..end]
}

/// Returns the spans of the read leases on a database's catalog.
pub(crate) fn catalog_spans(database: DatabaseId) -> Vec<Range<Bytes>> {
    let mut spans = Vec::with_capacity(7);
    spans.extend(login_spans());
    spans.extend(
        [keys::comments(comments::SHARED), keys::watch_keys()].map(|(start, end)| start..end),
    );
    let start = keys::comments(database).0;
    let names = keys::all_own(database, b'n', &[]);
    if database == DatabaseId::FIRST {
        // The roles have a lease of their own, so that this database's changes do not slow logins.
        let roles = keys::roles();
        spans.push(row::after(&roles)..keys::descriptors(database).1);
        spans.extend([start..roles, names.0..names.1]);
    } else {
        // Comments, descriptors and names are adjacent, so a change revokes one lease.
        spans.push(start..names.1);
    }
    spans
}

/// Makes `txn` read the catalog of a database with regions nearby.
pub fn declare_catalog(txn: &mut TxnHandle, database: DatabaseId) {
    catalog_spans(database).into_iter().for_each(|span| txn.expect(Expect::RareWrites(span)));
}

/// Reads a span's first key in the background, so that the node learns its leaseholder or, with
/// `has_read_leases`, the nearest replica takes or keeps its read lease.
pub fn contact(db: &Db, env: &Env, span: Range<Bytes>, has_read_leases: bool) {
    let deadline = Some(env.clock.monotonic() + CONTACT_TIMEOUT);
    let mut txn = db.begin(TxnOptions { deadline, ..TxnOptions::default() });
    if has_read_leases {
        txn.expect(Expect::RareWrites(span.clone()));
    }
    let read = async move { drop(txn.get(span.start).await) };
    env.tasks.spawn("range contact", Box::pin(read));
}

/// Returns whether a database has no regions, although its cluster has several. Each read of its
/// catalog may then leave the region.
pub(crate) fn lacks_regions(db: &Db, env: &Env, database: DatabaseId) -> bool {
    env.regions.are_several() && regions::cached(db, database).is_none()
}

/// Returns the span of a database's tables.
pub(crate) fn rows_of(database: DatabaseId) -> Range<Bytes> {
    row::prefix_span(&row::database_prefix(database))
}

/// Makes the nearest replica hold the read leases of the catalogs of those databases that have regions.
pub(crate) fn contact_catalogs(db: &Db, env: &Env, databases: &[DatabaseId]) {
    let regional = databases.iter().filter(|database| regions_of(db, env, **database).is_some());
    let spans = regional.flat_map(|database| catalog_spans(*database));
    for (start, end) in spans.map(|span| (span.start, span.end)).collect::<BTreeSet<_>>() {
        contact(db, env, start..end, true);
    }
}
