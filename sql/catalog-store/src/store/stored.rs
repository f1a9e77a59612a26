//! Reads the catalog's records as they are stored, without leases.

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::{Descriptor, Object, TableId};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::db::{Db, TxnHandle};

use crate::{ALL_ROWS, codec};

pub(super) async fn find_name(
    txn: &mut TxnHandle,
    database: DatabaseId,
    schema: &str,
    name: &str,
) -> SqlResult<Option<Object>> {
    match txn.get(keys::name(database, schema, name)).await.or_sql()? {
        Some(bytes) => codec::decode_object(&bytes).map(Some),
        None => Ok(None),
    }
}

/// Reads the committed roles, or `None` if only the bootstrap role exists.
#[txn::boxed]
pub async fn roles_now(db: &Db) -> SqlResult<Option<Roles>> {
    let mut txn = crate::nearby::begin_for_login(db);
    match txn.get(keys::descriptor(DatabaseId::FIRST, ROLES)).await.or_sql()? {
        Some(bytes) => Ok(codec::read_table(&bytes, txn.gateway().version())?.roles().cloned()),
        None => Ok(None),
    }
}

/// The descriptors of a database, as they are stored.
#[txn::boxed]
pub async fn descriptors_of(
    txn: &mut TxnHandle,
    database: DatabaseId,
) -> SqlResult<Vec<Descriptor>> {
    let (start, end) = keys::descriptors(database);
    let rows = txn.scan(start, end, ALL_ROWS).await.or_sql()?;
    rows.iter().map(|row| codec::read_table(&row.value, txn.gateway().version())).collect()
}

/// Lists a schema's relations from its name records.
pub(crate) async fn relations(
    txn: &mut TxnHandle,
    database: DatabaseId,
    schema: &str,
) -> SqlResult<Vec<TableId>> {
    let (start, end) = keys::names_in(database, schema);
    let rows = txn.scan(start, end, ALL_ROWS).await.or_sql()?;
    let mut found = Vec::new();
    for row in rows {
        let object = codec::decode_object(&row.value)?;
        if object.kind.has_descriptor() {
            found.push(object.table);
        }
    }
    Ok(found)
}
