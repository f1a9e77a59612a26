//! The list of databases, one row per name.
//!
//! Built-in databases need no row. Of these, only `postgres` can be changed; a row without an ID
//! marks it as dropped.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::{Database, DatabaseId, FIRST_NAME, MAINTENANCE, TEMPLATES};
use sql_records::keys;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::DatabaseLocale;
use txn::db::{TxnError, TxnHandle};

use crate::codec;

/// Maximum number of databases. Concurrent creation can exceed it slightly.
pub const MAX_DATABASES: usize = 10_000;

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(uint32, optional, tag = "1")]
    id: Option<u32>,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, tag = "3")]
    first_owner: u32,
    #[prost(bool, tag = "4")]
    allows_connections: bool,
    #[prost(bool, tag = "5")]
    is_template: bool,
    /// [`DatabaseLocale::names`].
    #[prost(string, repeated, tag = "6")]
    locale: Vec<String>,
}

fn decode(bytes: &[u8]) -> Result<Option<Database>, TxnError> {
    let Record { id, name, first_owner, allows_connections, is_template, locale } =
        codec::decode_in_txn(bytes)?;
    let locale = DatabaseLocale::of_stored(&locale).map_err(codec::invalid)?;
    let id = id.map(DatabaseId);
    Ok(id.map(|id| Database { id, name, first_owner, allows_connections, is_template, locale }))
}

/// Returns the immutable built-in databases.
fn fixed() -> impl Iterator<Item = Database> {
    let template = |(id, name)| Database {
        allows_connections: false,
        is_template: true,
        ..Database::new(id, name)
    };
    TEMPLATES.into_iter().map(template).chain([Database::new(DatabaseId::FIRST, FIRST_NAME)])
}

fn maintenance() -> Database {
    Database::new(MAINTENANCE.0, MAINTENANCE.1)
}

/// Returns the error for an unknown database (3D000).
pub fn unknown(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

/// Looks up a database by name.
#[txn::boxed]
pub async fn find(txn: &mut TxnHandle, name: &str) -> Result<Option<Database>, TxnError> {
    if let Some(fixed) = fixed().find(|fixed| fixed.name == name) {
        return Ok(Some(fixed));
    }
    match txn.get(keys::database(name)).await? {
        Some(bytes) => decode(&bytes),
        None => Ok((name == MAINTENANCE.1).then(maintenance)),
    }
}

/// Returns all databases in ID order.
#[txn::boxed]
pub async fn all(txn: &mut TxnHandle) -> SqlResult<Vec<Database>> {
    let (start, end) = keys::databases();
    decode_all(txn.scan(start, end, 2 * MAX_DATABASES).await.or_sql()?)
}

/// All databases, for a query. The commit does not depend on them.
pub(crate) async fn browse(txn: &mut TxnHandle) -> SqlResult<Vec<Database>> {
    decode_all(txn.peek_span(keys::databases(), 2 * MAX_DATABASES).await.or_sql()?.to_vec())
}

pub(crate) fn decode_all(rows: Vec<txn::rows::Row>) -> SqlResult<Vec<Database>> {
    let is_stored = rows.iter().any(|row| row.key == keys::database(MAINTENANCE.1));
    let mut all: Vec<Database> = fixed().chain((!is_stored).then(maintenance)).collect();
    for row in rows {
        all.extend(decode(&row.value).or_sql()?);
    }
    all.sort_by_key(|database| database.id);
    Ok(all)
}

pub(crate) fn encode(database: &Database) -> Bytes {
    let Database { id, name, first_owner, allows_connections, is_template, locale } =
        database.clone();
    let id = Some(id.0);
    let locale = locale.names().to_vec();
    codec::encode(&Record { id, name, first_owner, allows_connections, is_template, locale })
}

/// Writes a database under its name.
pub fn put(txn: &mut TxnHandle, database: &Database) -> SqlResult<()> {
    txn.put(keys::database(&database.name), encode(database)).or_sql()
}

/// Removes a database name.
pub fn forget(txn: &mut TxnHandle, name: &str) -> SqlResult<()> {
    match name == MAINTENANCE.1 {
        true => txn.put(keys::database(name), codec::encode(&Record::default())).or_sql(),
        false => txn.delete(keys::database(name)).or_sql(),
    }
}
