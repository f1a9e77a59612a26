//! The keys that a session's transaction reads, and thus protects from garbage collection.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_records::keys;
use sql_rows::row;
use txn::db::KeyScope;

use crate::comments;

/// Returns the scope of a transaction in a database.
pub fn of_database(database: DatabaseId) -> KeyScope {
    KeyScope { id: database.0, spans }
}

/// Returns a database's rows, its catalog and the keys that all databases share. That leaves out the
/// system's keys whose garbage grows with the work of others: their catalogs, and the notifications,
/// which a transaction only writes. Of the first database's catalog it leaves out just the descriptors,
/// because the other records lie between shared keys, and each bound costs a split.
fn spans(id: u32) -> Vec<Range<Bytes>> {
    let (database, (catalogs, after_catalogs)) = (DatabaseId(id), keys::other_catalogs());
    let catalog = |database| row::prefix_span(&keys::catalog_of(database));
    let shared_end = catalog(comments::SHARED).end;
    let mut spans = match database == DatabaseId::FIRST {
        true => vec![Bytes::new()..shared_end],
        false => vec![Bytes::new()..row::after(&keys::roles()), catalogs..shared_end],
    };
    if ![DatabaseId::FIRST, comments::SHARED].contains(&database) {
        spans.push(catalog(database));
    }
    spans.push(after_catalogs..keys::all_notes().0);
    spans.push(row::prefix_span(&row::database_prefix(database)));
    spans
}
