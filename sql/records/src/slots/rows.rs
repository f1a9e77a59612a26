//! Reads and writes the rows of slots in a transaction.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_rows::row;
use txn::db::{TxnError, TxnHandle};
use txn::{Timestamp, garbage};

use super::record::{Definition, Progress, Slot};
use crate::claim::Heartbeat;
use crate::codec;
use crate::keys::{self, SlotRow};

/// More rows than the highest `max_replication_slots` allows.
const MAX_ROWS: usize = 100_000;

pub(super) async fn progress(
    txn: &mut TxnHandle,
    name: &str,
) -> Result<Option<Progress>, TxnError> {
    codec::get(txn, keys::slot(SlotRow::Progress, name)).await
}

/// Reads a slot, even one that has ended.
pub(super) async fn get(
    txn: &mut TxnHandle,
    name: &str,
) -> Result<Option<(Slot, Progress)>, TxnError> {
    let definition = codec::get::<Definition>(txn, keys::slot(SlotRow::Definition, name)).await?;
    let Some((definition, progress)) = definition.zip(progress(txn, name).await?) else {
        return Ok(None);
    };
    let heartbeat = codec::get::<Heartbeat>(txn, keys::slot(SlotRow::Heartbeat, name)).await?;
    let slot = Slot::of_rows(name.to_owned(), definition, progress, heartbeat, txn.read_ts());
    Ok(Some((slot, progress)))
}

/// Reads all slots in the order of their names, even those that have ended.
pub(super) async fn all(txn: &mut TxnHandle) -> Result<Vec<Slot>, TxnError> {
    let (start, end) = keys::all_slots();
    let mut definitions: Vec<(String, Definition)> = Vec::new();
    let mut progresses: BTreeMap<String, Progress> = BTreeMap::new();
    let mut heartbeats: BTreeMap<String, Heartbeat> = BTreeMap::new();
    for row in txn.scan(start, end, MAX_ROWS).await? {
        let Some((kind, name)) = keys::slot_in(&row.key) else { continue };
        let name = name.to_owned();
        let value = &row.value;
        match kind {
            SlotRow::Definition => definitions.push((name, codec::decode_in_txn(value)?)),
            SlotRow::Progress => progresses.extend([(name, codec::decode_in_txn(value)?)]),
            SlotRow::Heartbeat => heartbeats.extend([(name, codec::decode_in_txn(value)?)]),
        }
    }
    let read_ts = txn.read_ts();
    let slots = definitions.into_iter().filter_map(|(name, definition)| {
        let progress = progresses.remove(&name)?;
        let heartbeat = heartbeats.remove(&name);
        Some(Slot::of_rows(name, definition, progress, heartbeat, read_ts))
    });
    Ok(slots.collect())
}

/// Returns the name and database of each slot.
pub(super) async fn names(txn: &mut TxnHandle) -> Result<Vec<(String, DatabaseId)>, TxnError> {
    let (start, end) = keys::slot_definitions();
    let mut names = Vec::new();
    for row in txn.scan(start, end, MAX_ROWS).await? {
        let database = DatabaseId(codec::decode_in_txn::<Definition>(&row.value)?.database);
        names.extend(keys::slot_in(&row.key).map(|(_, name)| (name.to_owned(), database)));
    }
    Ok(names)
}

fn protection_owner(name: &str) -> Vec<u8> {
    format!("slot {name}").into_bytes()
}

/// Returns the keys whose history a slot needs: the roles, and its database's catalog and data.
fn needed_spans(database: DatabaseId) -> Vec<Range<Bytes>> {
    let data = row::prefix_span(&row::database_prefix(database));
    if database == DatabaseId::FIRST {
        let (start, end) = keys::first_catalog();
        return vec![start..end, data];
    }
    vec![row::prefix_span(&keys::roles()), row::prefix_span(&keys::catalog_of(database)), data]
}

pub(super) fn put_definition(txn: &mut TxnHandle, slot: &Slot) -> Result<(), TxnError> {
    txn.put(keys::slot(SlotRow::Definition, &slot.name), codec::encode(&Definition::of(slot)))
}

/// Writes a slot's progress together with the protection that it describes (SLOTS-2).
pub(super) fn put_progress(
    txn: &mut TxnHandle,
    name: &str,
    database: DatabaseId,
    progress: &Progress,
) -> Result<(), TxnError> {
    txn.put(keys::slot(SlotRow::Progress, name), codec::encode(progress))?;
    let owner = protection_owner(name);
    if progress.retained_until == 0 {
        return garbage::release(txn, &owner);
    }
    let [ts, until] = [progress.oldest_read, progress.retained_until].map(Timestamp::from_raw);
    garbage::protect_spans(txn, &owner, &needed_spans(database), ts, until)
}

pub(super) fn delete(txn: &mut TxnHandle, name: &str) -> Result<(), TxnError> {
    for row in [SlotRow::Definition, SlotRow::Progress, SlotRow::Heartbeat] {
        txn.delete(keys::slot(row, name))?;
    }
    garbage::release(txn, &protection_owner(name))
}
