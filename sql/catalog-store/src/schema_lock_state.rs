//! Derives schema lock states at a read timestamp from schema lock and heartbeat rows, for leases
//! and waiters.

use bytes::Bytes;
use sql_catalog::descriptor::database::ClusterId;
use sql_records::claim::{Heartbeat, Record};
use sql_records::keys;
use txn::Timestamp;
use txn::db::{TxnError, TxnHandle};
use txn::rows::Row;

use crate::codec::{self, invalid};
use crate::level::Level;

/// Maximum number of schema locks scanned, including abandoned ones.
const MAX_SCHEMA_LOCKS: usize = 10_000;

/// A schema lock: no node takes an affected lease on the table while the change that holds it
/// lives.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct SchemaLock {
    /// Which change closed it. Tag 1 is retired.
    #[prost(fixed64, tag = "2")]
    pub(crate) owner: u64,
    /// Leases that are in use may still be renewed.
    #[prost(bool, tag = "3")]
    pub(crate) renewable: bool,
    /// The level of the change.
    #[prost(enumeration = "Level", tag = "130")]
    pub(crate) level: i32,
    /// The owner shut the schema lock for writers before it moved on to this level.
    #[prost(bool, tag = "131")]
    pub(crate) shut_for_writes: bool,
    /// The same for row locks.
    #[prost(bool, tag = "801")]
    pub(crate) shut_for_row_locks: bool,
    /// Its owner's heartbeats are all those under the table's heartbeat key (SHARING-1). Requires
    /// `Gate::Calls5`.
    #[prost(bool, tag = "1300")]
    pub(crate) has_members: bool,
    /// Further transactions may become members (SHARING-2).
    #[prost(bool, tag = "1301")]
    pub(crate) is_joinable: bool,
}

/// The state of a held schema lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HeldLock {
    pub(crate) owner: u64,
    /// No lease is renewed any more.
    pub(crate) shut: bool,
    /// A change is waiting for a table that the caller holds.
    pub(crate) wanted: bool,
    pub(crate) level: Level,
    shut_for_writes: bool,
    shut_for_row_locks: bool,
    pub(crate) has_members: bool,
    pub(crate) is_joinable: bool,
}

impl HeldLock {
    /// Whether a lease at this level can neither be taken nor renewed.
    pub(crate) fn is_shut_for(&self, level: Level) -> bool {
        self.shut && level >= self.level
            || self.shut_for_writes && level >= Level::Writes
            || self.shut_for_row_locks && level >= Level::RowLocks
    }

    /// Whether the owner has shut it at level `RowLocks` itself.
    pub(crate) fn was_shut_at_row_locks(&self) -> bool {
        self.shut && self.level == Level::RowLocks || self.shut_for_row_locks
    }
}

/// The table's schema lock, if it is held at the transaction's time (SCHEMA-LOCK-1).
pub(crate) async fn held_lock(
    txn: &mut TxnHandle,
    table: ClusterId,
) -> Result<Option<HeldLock>, TxnError> {
    let Some(schema_lock) = txn.get(keys::schema_lock(table)).await? else { return Ok(None) };
    let schema_lock: SchemaLock = codec::decode(&schema_lock).map_err(invalid)?;
    let heartbeats: Vec<Bytes> = match schema_lock.has_members {
        true => members(txn, table).await?.into_iter().map(|row| row.value).collect(),
        false => txn.get(keys::heartbeat(table)).await?.into_iter().collect(),
    };
    read(schema_lock, heartbeats.iter(), txn.read_ts())
}

/// Returns the heartbeats of a table's schema lock, if that can have several (SHARING-1).
pub(crate) async fn members(txn: &mut TxnHandle, table: ClusterId) -> Result<Vec<Row>, TxnError> {
    let span = sql_rows::row::prefix_span(&keys::heartbeat(table));
    txn.scan(span.start, span.end, MAX_SCHEMA_LOCKS).await
}

fn read<'h>(
    schema_lock: SchemaLock,
    heartbeats: impl Iterator<Item = &'h Bytes>,
    now: Timestamp,
) -> Result<Option<HeldLock>, TxnError> {
    let mut is_held = false;
    for heartbeat in heartbeats {
        let heartbeat: Heartbeat = codec::decode(heartbeat).map_err(invalid)?;
        // SCHEMA-LOCK-1 and SCHEMA-LOCK-5.
        is_held |= heartbeat.owner == schema_lock.owner && !heartbeat.has_expired(now);
    }
    let closed = HeldLock {
        owner: schema_lock.owner,
        shut: !schema_lock.renewable,
        wanted: false,
        level: schema_lock.level(),
        shut_for_writes: schema_lock.shut_for_writes,
        shut_for_row_locks: schema_lock.shut_for_row_locks,
        has_members: schema_lock.has_members,
        is_joinable: schema_lock.is_joinable,
    };
    Ok(is_held.then_some(closed))
}

/// Tables whose schema locks are held at the transaction's time.
pub(crate) async fn held_schema_locks(
    txn: &mut TxnHandle,
) -> Result<Vec<(ClusterId, HeldLock)>, TxnError> {
    let (start, end) = keys::schema_locks();
    let schema_locks = txn.scan(start, end, MAX_SCHEMA_LOCKS).await?;
    let (start, end) = keys::heartbeats();
    let heartbeats = match schema_locks.is_empty() {
        true => Vec::new(),
        false => txn.scan(start, end, MAX_SCHEMA_LOCKS).await?,
    };
    let mut closed = Vec::new();
    for schema_lock in schema_locks {
        let Some(table) = keys::schema_lock_of(&schema_lock.key) else { continue };
        let key = keys::heartbeat(table);
        let own = heartbeats.iter().filter(|it| it.key.starts_with(&key)).map(|it| &it.value);
        let row = codec::decode(&schema_lock.value).map_err(invalid)?;
        closed.extend(read(row, own, txn.read_ts())?.map(|found| (table, found)));
    }
    Ok(closed)
}
