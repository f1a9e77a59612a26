//! Lists locks and the sessions that block each waiter.
//!
//! A leaseholder knows the blockers of its keys. Table locks are schema leases and schema locks,
//! which each gateway reports for its own sessions, so the reader matches their waits to holders.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{ClusterId, DatabaseId};
use sql_catalog_store::table_lock::TableLock;
use sql_records::keys;
use sql_rows::row;
use txn::db::{ContendedLock, LockStrength};

/// A table lock, or a lock on a key that somebody waits for.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LockEntry {
    /// The session, or zero for internal work.
    #[prost(int32, tag = "1")]
    pub pid: i32,
    /// False if the session waits for the lock.
    #[prost(bool, tag = "2")]
    pub granted: bool,
    /// PostgreSQL's name for the lock mode.
    #[prost(string, tag = "3")]
    pub mode: String,
    /// PostgreSQL's lock type: `tuple`, `relation`, `advisory` or `object`.
    #[prost(string, tag = "4")]
    pub kind: String,
    /// The database's OID, or zero.
    #[prost(uint32, tag = "5")]
    pub database: u32,
    /// The table's OID, or zero.
    #[prost(uint32, tag = "6")]
    pub table: u32,
    /// The locked key, if any. It contains user data.
    #[prost(bytes = "bytes", tag = "7")]
    pub key: Bytes,
    /// The sessions that a waiter waits for.
    #[prost(int32, repeated, tag = "8")]
    pub blockers: Vec<i32>,
    #[prost(enumeration = "TableLock", optional, tag = "9")]
    table_lock: Option<i32>,
    /// Set for a waiter whose gateway has yet to resend its request: the microseconds since the
    /// leaseholder has answered.
    #[prost(uint64, optional, tag = "10")]
    paused_micros: Option<u64>,
}

impl LockEntry {
    /// Returns the locked table's identity among all databases.
    pub fn cluster_id(&self) -> ClusterId {
        DatabaseId(self.database).place(TableId(self.table)).cluster_id()
    }

    pub(crate) fn of_key(ContendedLock { lock, blockers, paused_for }: ContendedLock) -> Self {
        // PostgreSQL's tuple lock modes.
        let mode = match lock.strength() {
            LockStrength::Update => "AccessExclusiveLock",
            LockStrength::NoKeyUpdate => "ExclusiveLock",
            LockStrength::Share => "RowShareLock",
            LockStrength::KeyShare => "AccessShareLock",
        };
        let (kind, database, table) = subject(&lock.key);
        LockEntry {
            pid: lock.connection,
            granted: lock.granted,
            mode: mode.into(),
            kind: kind.into(),
            database,
            table,
            key: lock.key,
            blockers,
            table_lock: None,
            paused_micros: paused_for.map(|time| time.as_micros() as u64),
        }
    }

    pub(crate) fn of_table(pid: i32, database: u32, table: u32, lock: TableLock) -> Self {
        let (mode, granted) = match lock {
            TableLock::Reads => ("AccessShareLock", true),
            TableLock::Writes => ("RowExclusiveLock", true),
            TableLock::Changes => ("AccessExclusiveLock", true),
            TableLock::WaitsToRead => ("AccessShareLock", false),
            TableLock::WaitsToWrite => ("RowExclusiveLock", false),
            TableLock::WaitsToChange | TableLock::DrainsAll => ("AccessExclusiveLock", false),
            TableLock::DrainsWriters => ("ShareRowExclusiveLock", false),
        };
        let mode = mode.into();
        let kind = "relation".into();
        let table_lock = Some(lock.into());
        LockEntry { pid, granted, mode, kind, database, table, table_lock, ..LockEntry::default() }
    }
}

/// Returns a key's lock type, database and table.
fn subject(key: &Bytes) -> (&'static str, u32, u32) {
    if let Some(table) = row::table_of_key(key) {
        return ("tuple", table.database.0, table.id.0);
    }
    // These keys omit the database, unless it is a copy.
    if let Some(ClusterId { copy, id }) = keys::locked_table_in(key) {
        return ("relation", copy.map_or(0, |database| database.0), id.0);
    }
    match keys::advisory_of(key).filter(|_| key.starts_with(&keys::all_advisory().0)) {
        Some((database, _)) => ("advisory", database.0, 0),
        None => ("object", 0, 0),
    }
}

/// Removes the paused waits that will not be resent, as after a lock timeout. A leaseholder cannot
/// tell them apart, but their statements have ended. Keys without waiters are then not listed.
pub(crate) fn drop_abandoned_waits(
    locks: &mut Vec<LockEntry>,
    statement_ages: &BTreeMap<i32, u64>,
) {
    let is_abandoned = |lock: &LockEntry| {
        lock.paused_micros.is_some() && statement_ages.get(&lock.pid).copied() < lock.paused_micros
    };
    let abandoned = Vec::from_iter(locks.extract_if(.., |lock| is_abandoned(lock)));
    if abandoned.is_empty() {
        return;
    }
    let awaited = locks.iter().filter(|lock| !lock.granted).map(|lock| lock.key.clone());
    let awaited = BTreeSet::from_iter(awaited);
    locks.retain(|lock| lock.table_lock.is_some() || awaited.contains(&lock.key));
    // An abandoned waiter no longer blocks those behind it, unless it also holds the key.
    let held = locks.iter().filter(|lock| lock.granted).map(|lock| (lock.key.clone(), lock.pid));
    let gone = BTreeSet::from_iter(abandoned.into_iter().map(|lock| (lock.key, lock.pid)));
    let gone = &gone - &BTreeSet::from_iter(held);
    for LockEntry { key, blockers, .. } in locks {
        blockers.retain(|pid| !gone.contains(&(key.clone(), *pid)));
    }
}

/// Fills in the databases and blockers of waits for tables, given the locks of all nodes.
pub(crate) fn link_table_waits(locks: &mut [LockEntry]) {
    use TableLock::{Changes, DrainsAll, DrainsWriters, Reads, Writes};
    let mut databases = BTreeMap::new();
    let mut sessions = BTreeMap::<_, Vec<i32>>::new();
    for lock in locks.iter().filter(|lock| lock.table_lock.is_some()) {
        sessions.entry((lock.cluster_id(), lock.table_lock())).or_default().push(lock.pid);
        databases.insert(lock.cluster_id(), lock.database);
    }
    for lock in locks.iter_mut().filter(|lock| lock.database == 0) {
        lock.database = databases.get(&lock.cluster_id()).copied().unwrap_or(0);
    }
    for waiter in locks.iter_mut().filter(|lock| lock.table_lock.is_some() && !lock.granted) {
        let conflicts: &[TableLock] = match waiter.table_lock() {
            DrainsAll => &[Reads, Writes],
            DrainsWriters => &[Writes],
            _ => &[Changes, DrainsAll, DrainsWriters],
        };
        let table = waiter.cluster_id();
        let others = conflicts.iter().filter_map(|lock| sessions.get(&(table, *lock)));
        waiter.blockers = others.flatten().copied().filter(|pid| *pid != waiter.pid).collect();
    }
}
