//! Exported snapshots: `pg_export_snapshot` and SET TRANSACTION SNAPSHOT.
//!
//! An identifier encodes the snapshot's timestamp. The exporting transaction holds a cluster-wide
//! lock named after that timestamp and its database. An importer on any node checks that the lock
//! is held, so an identifier is valid exactly as long as its transaction.

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::function::AdvisoryKey;
use sql_records::keys;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;
use txn::db::{
    Condition, Db, Isolation, LockStrength, RowLock, SessionLocks, Txn, TxnHandle, shared_snapshot,
};

/// Formats a timestamp in the shape of PostgreSQL's identifiers.
fn identifier(raw: u64) -> String {
    format!("{:08X}-{:08X}-1", raw >> 32, raw & u64::from(u32::MAX))
}

fn timestamp_of(text: &str) -> Option<u64> {
    let raw = u64::from_str_radix(&text.strip_suffix("-1")?.replace('-', ""), 16).ok()?;
    (identifier(raw) == text).then_some(raw)
}

/// Fixes the snapshot. Returns the lock that the transaction must take, and the identifier.
pub(crate) async fn export(
    txn: &mut TxnHandle,
    savepoints: usize,
) -> SqlResult<(AdvisoryKey, String)> {
    if savepoints > 0 {
        let text = "cannot export a snapshot from a subtransaction";
        return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, text));
    }
    let raw = shared_snapshot::export(txn).await.or_sql()?.raw();
    txn.require(Condition::Unchanged(&keys::never_written()));
    Ok((AdvisoryKey::Snapshot(raw), identifier(raw)))
}

/// Exports the snapshot of a new replication slot. It is valid until the returned locks end.
#[txn::boxed]
pub async fn export_at(
    db: &Db,
    database: DatabaseId,
    connection: i32,
    ts: Timestamp,
) -> SqlResult<(SessionLocks, String)> {
    let (locks, raw) = (db.session_locks(connection), ts.raw());
    let key = keys::advisory(database, AdvisoryKey::Snapshot(raw));
    let lock = RowLock { strength: LockStrength::Share, ..RowLock::UPDATE };
    locks.lock(&key, lock, None, None).await.or_sql()?;
    Ok((locks, identifier(raw)))
}

/// Makes a transaction that has run no query read an exported snapshot.
#[txn::boxed]
pub async fn import(db: &Db, database: DatabaseId, txn: &mut Txn, text: &str) -> SqlResult<()> {
    if txn.isolation() == Isolation::ReadCommitted {
        return Err(SqlError::new(
            SqlState::FEATURE_NOT_SUPPORTED,
            "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ",
        ));
    }
    let invalid = || {
        let message = format!("invalid snapshot identifier: \"{text}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
    };
    let raw = timestamp_of(text).ok_or_else(invalid)?;
    let key = keys::advisory(database, AdvisoryKey::Snapshot(raw));
    if db.locks((key.clone(), row::after(&key))).await.or_sql()?.is_empty() {
        return Err(invalid().detail("No open transaction in this database has exported it."));
    }
    shared_snapshot::import(txn, Timestamp::from_raw(raw)).await.or_sql()?;
    txn.require(Condition::Unchanged(&keys::never_written()));
    Ok(())
}
