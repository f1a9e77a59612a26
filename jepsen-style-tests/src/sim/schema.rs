//! The tables of a seed through SQL, their first rows, and where their ranges are split.

use std::rc::Rc;

use bytes::Bytes;
use sql::catalog::descriptor::database::DatabaseId;
use sql::catalog::descriptor::{FIRST_INDEX, IndexId, TableId};
use sql::row::{encode_key_datum, index_prefix};
use sql::types::{Datum, SqlType};

use super::{library, linger, parcels, reshaped, sweep};
use crate::client::{Key, Workload};
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sql_client;

/// The index that CREATE INDEX makes.
const SECOND_INDEX: IndexId = IndexId(FIRST_INDEX.0 + 1);

/// Tables in which ranges are split.
const SPLIT: [&str; 6] = ["register", "account", "pair", "sweep_0", "list", "item"];

/// Workloads whose tables are split, and changed, whether they run or not.
const ALWAYS: [Workload; 4] =
    [Workload::Register, Workload::Bank, Workload::Pairs, Workload::ListAppend];

/// Creates the tables and writes the first rows. Returns the ids of those to split.
pub(super) async fn load(
    cluster: &Rc<Cluster>,
    rng: SeedRng,
    workloads: &[Workload],
    rows: &[(Key, i64)],
) -> Result<[TableId; SPLIT.len()], String> {
    let mut creation: Vec<String> = (0..linger::TABLES).flat_map(linger::creation).collect();
    let tables =
        ALWAYS.iter().chain(workloads).flat_map(|workload| sql_client::creation(*workload));
    creation.extend(
        tables
            .chain(&sweep::CREATION)
            .chain(&library::CREATION)
            .chain(&parcels::CREATION)
            .map(|text| (*text).to_owned()),
    );
    creation.extend(reshaped::creation(cluster.seed));
    let mut statements: Vec<_> = creation.into_iter().map(|text| (text, Vec::new())).collect();
    statements.extend(rows.iter().map(|(key, value)| sql_client::first_row(*key, *value)));
    let mut link = sql_client::load(cluster.clone(), rng, statements).await?;
    // A request to cancel one of those statements may come late, and hit these (seed 365).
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
    let text = format!("SELECT {}", SPLIT.map(oid).join(", "));
    let reply = loop {
        match link.run(&text, &[]).await {
            Ok(reply) => break reply,
            Err(trouble) if !link.is_usable() => return Err(format!("{text}: {trouble:?}")),
            Err(_) => {}
        }
    };
    let mut ids = [TableId(0); SPLIT.len()];
    for (place, id) in ids.iter_mut().enumerate() {
        let value = reply.rows.first().and_then(|row| *row.get(place)?);
        *id =
            value.and_then(|id| u32::try_from(id).ok()).map(TableId).ok_or("a table has no id")?;
    }
    Ok(ids)
}

/// Where the ranges may be cut: between tables, between a table and its index, between rows of each.
pub(super) fn split_keys(
    [register, account, pair, swept, list, item]: [TableId; SPLIT.len()],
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
    vec![
        key(pair, FIRST_INDEX, &[int(1)]),
        key(register, FIRST_INDEX, &[int(3)]),
        key(register, FIRST_INDEX, &[int(7)]),
        key(account, FIRST_INDEX, &[int(4)]),
        key(account, SECOND_INDEX, &[]),
        key(account, SECOND_INDEX, &[int(0), balance]),
        key(account, SECOND_INDEX, &[int(1)]),
        key(pair, FIRST_INDEX, &[int(0), int(2)]),
        key(swept, FIRST_INDEX, &[int(sweep::MIDDLE as i32)]),
        key(swept, FIRST_INDEX, &[int(2)]),
        key(list, FIRST_INDEX, &[int(10)]),
        key(list, SECOND_INDEX, &[]),
        key(item, FIRST_INDEX, &[int(8), int(3)]),
    ]
}
