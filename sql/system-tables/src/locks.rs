//! `pg_locks`: advisory locks, table locks, and row locks that somebody waits for.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::function::AdvisoryKey;
use sql_records::keys;
use sql_values::types::Datum;
use txn::db::{LockInfo, LockStrength};

use super::{Builder, SystemTables, text};

pub(super) fn rows(tables: &SystemTables<'_>, rows: &mut Builder<'_>) {
    tables.locks.iter().for_each(|lock| advisory_lock(rows, lock));
    let Some(cluster) = &tables.cluster else { return };
    let mut pages = BTreeMap::new();
    let mut listed = BTreeSet::new();
    for lock in cluster.locks.iter().filter(|lock| lock.kind != "advisory") {
        // Numbering the keys lets a query join waiters to holders, without revealing any key.
        let next = pages.len() as i32;
        let page = (lock.kind != "relation").then(|| *pages.entry(&lock.key[..]).or_insert(next));
        if !listed.insert((lock.table, page, lock.pid, lock.mode.as_str(), lock.granted)) {
            continue;
        }
        let oid = |oid| if oid == 0 { Datum::Null } else { Datum::Oid(oid) };
        rows.add(&[
            ("locktype", text(lock.kind.as_str())),
            ("database", oid(lock.database)),
            ("relation", oid(lock.table)),
            ("page", page.map_or(Datum::Null, Datum::Int4)),
            ("tuple", page.map_or(Datum::Null, |_| Datum::Int2(1))),
            ("pid", if lock.pid == 0 { Datum::Null } else { Datum::Int4(lock.pid) }),
            ("mode", text(lock.mode.as_str())),
            ("granted", Datum::Bool(lock.granted)),
            ("fastpath", Datum::Bool(false)),
        ]);
    }
}

fn advisory_lock(rows: &mut Builder<'_>, lock: &LockInfo) {
    let Some((database, key)) = keys::advisory_of(&lock.key) else { return };
    let (class, object, kind) = match key {
        AdvisoryKey::One(number) => ((number >> 32) as u32, number as u32, 1),
        AdvisoryKey::Two(one, other) => (one as u32, other as u32, 2),
        AdvisoryKey::Table(_) | AdvisoryKey::TableUpkeep(_) | AdvisoryKey::Snapshot(_) => return,
    };
    let is_shared = lock.strength() == LockStrength::Share;
    rows.add(&[
        ("locktype", text("advisory")),
        ("database", Datum::Oid(database.0)),
        ("classid", Datum::Oid(class)),
        ("objid", Datum::Oid(object)),
        ("objsubid", Datum::Int2(kind)),
        ("pid", Datum::Int4(lock.connection)),
        ("mode", text(if is_shared { "ShareLock" } else { "ExclusiveLock" })),
        ("granted", Datum::Bool(lock.granted)),
        ("fastpath", Datum::Bool(false)),
    ]);
}
