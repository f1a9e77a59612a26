//! The tables of a seed through SQL, their first rows, and where their ranges are split.

use std::rc::Rc;

use bytes::Bytes;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::{FIRST_INDEX, IndexId, TableId};
use sql::row::{encode_key_datum, index_prefix};
use sql::types::{Datum, SqlType};

use super::{bulk_delete, library, long_txns, partitions, table_rewrite, wire_atomicity};
use crate::client::{Key, Workload};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sql_client::{self, Servers};

/// The index that CREATE INDEX makes.
const SECOND_INDEX: IndexId = IndexId(FIRST_INDEX.0 + 1);

/// Tables in which ranges are split.
const SPLIT: [&str; 6] = ["register", "account", "pair", "sweep_0", "list", "item"];

/// Keys that separate advisory locks from descriptors, schema locks from their heartbeats, and
/// leases from names (`sql_records::keys`).
const SYSTEM_SPLITS: [&[u8]; 3] = [b"\x02b", b"\x02h", b"\x02m"];

/// Workloads whose tables are split, and changed, whether they run or not.
const ALWAYS: [Workload; 4] =
    [Workload::Register, Workload::Bank, Workload::Pairs, Workload::ListAppend];

/// Creates the tables and writes the first rows. Returns where ranges may be cut.
pub async fn load(
    cluster: &Rc<Cluster>,
    rng: SeedRng,
    workloads: &[Workload],
    rows: &[(Key, i64)],
) -> Result<Vec<Bytes>, String> {
    let tables =
        ALWAYS.iter().chain(workloads).flat_map(|workload| sql_client::creation(*workload));
    let mut creation: Vec<String> =
        tables.chain(&bulk_delete::CREATION).map(|text| (*text).to_owned()).collect();
    if cluster.mixes_levels() {
        creation.splice(..0, (0..long_txns::TABLES).flat_map(long_txns::creation));
        creation.extend(
            library::CREATION.into_iter().chain(wire_atomicity::CREATION).map(str::to_owned),
        );
        creation.extend(table_rewrite::creation(cluster.seed));
        creation.extend(partitions::CREATION.map(str::to_owned));
    }
    let mut statements: Vec<_> = creation.into_iter().map(|text| (text, Vec::new())).collect();
    statements.extend(rows.iter().map(|(key, value)| sql_client::first_row(*key, *value)));
    let mut link = sql_client::load(cluster.clone(), rng, statements).await?;
    // A late cancel request for an earlier statement may hit these.
    let plan = loop {
        match link.explain(&sql_client::BY_INDEX.replace("$1", "1")).await {
            Err(_) if link.is_usable() => {}
            plan => break plan?,
        }
    };
    if !plan.contains("account_branch") {
        return Err(format!("the index of account is not used, so that it proves nothing: {plan}"));
    }
    let oid = |table: &str| format!("'{table}'::regclass::oid::bigint");
    let others = sql_client::tables(workloads).into_iter().filter(|table| !SPLIT.contains(table));
    let oids: Vec<String> = SPLIT.into_iter().chain(others).map(oid).collect();
    let text = format!("SELECT {}", oids.join(", "));
    let reply = loop {
        match link.run(&text, &[]).await {
            Ok(reply) => break reply,
            Err(error) if !link.is_usable() => return Err(format!("{text}: {error:?}")),
            Err(_) => {}
        }
    };
    let id = |value: Option<i64>| u32::try_from(value?).ok().map(TableId);
    let ids: Option<Vec<TableId>> = reply.rows.into_iter().flatten().map(id).collect();
    let ids = ids.as_ref().and_then(|ids| ids.split_first_chunk());
    let (split, others) = ids.ok_or("a table has no id")?;
    let mut keys = split_keys(*split, others);
    if cluster.seed.is_multiple_of(3) {
        keys.extend(SYSTEM_SPLITS.map(Bytes::from_static));
    }
    Ok(keys)
}

/// Returns split keys between tables, between a table and its index, and within each.
fn split_keys(
    [register, account, pair, swept, list, item]: [TableId; SPLIT.len()],
    others: &[TableId],
) -> Vec<Bytes> {
    let key = |table: TableId, index: IndexId, columns: &[(SqlType, Datum)]| {
        let mut key = index_prefix(DatabaseId::FIRST.place(table), index);
        for (ty, value) in columns {
            encode_key_datum(&mut key, *ty, value, false).expect("a number is a key");
        }
        Bytes::from(key)
    };
    let int = |value: i32| (SqlType::Int4, Datum::Int4(value));
    let balance = (SqlType::Int8, Datum::Int8(100));
    let mut keys = vec![
        key(pair, FIRST_INDEX, &[int(1)]),
        key(register, FIRST_INDEX, &[int(3)]),
        key(register, FIRST_INDEX, &[int(7)]),
        key(account, FIRST_INDEX, &[int(4)]),
        key(account, SECOND_INDEX, &[]),
        key(account, SECOND_INDEX, &[int(0), balance]),
        key(account, SECOND_INDEX, &[int(1)]),
        key(pair, FIRST_INDEX, &[int(0), int(2)]),
        key(swept, FIRST_INDEX, &[int(bulk_delete::MIDDLE as i32)]),
        key(swept, FIRST_INDEX, &[int(2)]),
        key(list, FIRST_INDEX, &[int(10)]),
        key(list, SECOND_INDEX, &[]),
        key(item, FIRST_INDEX, &[int(8), int(3)]),
    ];
    keys.extend(others.iter().map(|table| key(*table, SECOND_INDEX, &[])));
    keys
}
