//! Comments on objects, keyed by OID and column.

use sql_catalog::descriptor::database::{DatabaseId, TEMPLATES};
use sql_catalog::system::{KEY_COMMENT, LARGE_OBJECT_COMMENT};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Access, TxnHandle};

use crate::{ALL_ROWS, codec};

/// The catalog of relations.
pub const PG_CLASS: u32 = 1_259;
/// The catalog of constraints.
pub const PG_CONSTRAINT: u32 = 2_606;
/// The catalog of databases. Comments on databases are visible in every database.
pub const PG_DATABASE: u32 = 1_262;
/// The otherwise empty template database that stores shared comments.
pub const SHARED: DatabaseId = TEMPLATES[0].0;

/// A comment's target: an OID and a column number, or zero.
pub type Place = (u32, u16);

/// A comment, with the oid of the catalog that its object is in.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Comment {
    /// The catalog's oid (`pg_class`, `pg_constraint`, `pg_namespace`).
    #[prost(uint32, tag = "1")]
    pub class: u32,
    /// The comment text.
    #[prost(string, tag = "2")]
    pub text: String,
}

/// Sets or removes a comment.
pub fn put(
    txn: &mut TxnHandle,
    database: DatabaseId,
    place: Place,
    comment: Option<Comment>,
) -> SqlResult<()> {
    let key = keys::comment(database, place.0, place.1);
    match comment {
        Some(comment) => txn.put(key, codec::encode(&comment)).or_sql(),
        None => txn.delete(key).or_sql(),
    }
}

/// Deletes a comment if it exists. A blind delete would leave an intent for catalog queries to meet.
#[txn::boxed]
pub async fn remove_existing(
    txn: &mut TxnHandle,
    database: DatabaseId,
    place: Place,
) -> SqlResult<()> {
    let found = txn.get(keys::comment(database, place.0, place.1)).await.or_sql()?;
    found.map_or(Ok(()), |_| put(txn, database, place, None))
}

/// Deletes the comments on an object and its columns.
#[txn::boxed]
pub async fn forget(txn: &mut TxnHandle, database: DatabaseId, oid: u32) -> SqlResult<()> {
    let (start, end) = keys::comments_on(database, oid);
    for row in txn.scan(start, end, ALL_ROWS).await.or_sql()? {
        if keys::commented_in(&row.key) != Some((oid, LARGE_OBJECT_COMMENT)) {
            txn.delete(row.key).or_sql()?;
        }
    }
    Ok(())
}

/// Deletes the comments on objects that have no columns, with one read.
#[txn::boxed]
pub async fn forget_parts(
    txn: &mut TxnHandle,
    database: DatabaseId,
    oids: &[u32],
) -> SqlResult<()> {
    let mut keys = Vec::new();
    for oid in oids {
        keys.extend([0, KEY_COMMENT].map(|column| keys::comment(database, *oid, column)));
    }
    let stored = txn.read_many(&keys, Access::Plain).await.or_sql()?;
    let mut found = keys.into_iter().zip(stored).filter(|(_, comment)| comment.is_some());
    found.try_for_each(|(key, _)| txn.delete(key)).or_sql()
}

/// Gives the object `to` the comment of `from`, if there is one.
pub(crate) async fn copy(
    txn: &mut TxnHandle,
    database: DatabaseId,
    from: u32,
    to: u32,
) -> SqlResult<()> {
    let found = txn.get(keys::comment(database, from, 0)).await.or_sql()?;
    found.map_or(Ok(()), |comment| txn.put(keys::comment(database, to, 0), comment).or_sql())
}

/// Moves the comment of the first OID of each pair to the second, in order.
#[txn::boxed]
pub async fn shift(
    txn: &mut TxnHandle,
    database: DatabaseId,
    moves: &[(u32, u32)],
) -> SqlResult<()> {
    let keys: Vec<_> = moves.iter().map(|(from, _)| keys::comment(database, *from, 0)).collect();
    let stored = txn.read_many(&keys, Access::Plain).await.or_sql()?;
    for ((key, comment), (_, to)) in keys.into_iter().zip(stored).zip(moves) {
        if let Some(comment) = comment {
            txn.delete(key).or_sql()?;
            txn.put(keys::comment(database, *to, 0), comment).or_sql()?;
        }
    }
    Ok(())
}
