//! Reads another database's descriptors in a transaction that is older than the GC age.
//!
//! A transaction protects only its own catalog from garbage collection (`scope`).

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::OrSql;
use sql_values::error::{SqlResult, SqlState};
use txn::db::{Db, Isolation, Txn, TxnOptions};

use super::descriptors_of;

/// Returns the descriptors that `txn` has `read`, or the present ones if those have been collected.
#[txn::boxed]
pub async fn or_present(
    read: SqlResult<Vec<Descriptor>>,
    db: &Db,
    txn: &mut Txn,
    database: DatabaseId,
) -> SqlResult<Vec<Descriptor>> {
    if !matches!(&read, Err(error) if error.state == SqlState::SNAPSHOT_TOO_OLD) {
        return read;
    }
    if txn.isolation() != Isolation::Serializable {
        return descriptors_of(&mut db.begin(TxnOptions::default()), database).await;
    }
    // The commit must validate this read. If the transaction cannot advance, it could not write either.
    txn.catch_up().await.or_sql()?;
    descriptors_of(txn, database).await
}
