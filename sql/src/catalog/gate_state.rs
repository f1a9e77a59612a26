//! Derives gate states at a read timestamp from gate and heartbeat rows, for leases and waiters.

use sql_catalog::descriptor::TableId;
use txn::Timestamp;
use txn::db::{Txn, TxnError};

use super::codec::{self, Beat, invalid};
use super::keys;
use super::level::Level;

/// Maximum number of gates scanned, including abandoned ones.
const MAX_GATES: usize = 10_000;

/// A gate: no node takes an affected lease on the table while the change that closed it lives.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Gate {
    /// Raw timestamp until which builds without heartbeats treat the gate as closed.
    #[prost(fixed64, tag = "1")]
    pub(super) until: u64,
    /// Which change closed it.
    #[prost(fixed64, tag = "2")]
    pub(super) owner: u64,
    /// Leases that are in use may still be renewed.
    #[prost(bool, tag = "3")]
    pub(super) renewable: bool,
    /// The level of the change.
    #[prost(enumeration = "Level", tag = "130")]
    pub(super) level: i32,
    /// The owner shut the gate for writers before it moved on to this level.
    #[prost(bool, tag = "131")]
    pub(super) shut_for_writes: bool,
}

/// The state of a closed gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Closed {
    pub(super) owner: u64,
    /// Expiration, unless the owner renews it.
    pub(super) until: Timestamp,
    /// No lease is renewed any more.
    pub(super) shut: bool,
    /// A change is waiting for a table that the caller holds.
    pub(super) wanted: bool,
    pub(super) level: Level,
    shut_for_writes: bool,
}

impl Closed {
    /// Whether a lease at this level can neither be taken nor renewed.
    pub(super) fn is_shut_for(&self, level: Level) -> bool {
        self.shut && level >= self.level || self.shut_for_writes && level >= Level::Writes
    }
}

/// The table's gate, if it is closed at the transaction's time (B1 of `gate`).
pub(super) async fn closed_by(txn: &mut Txn, table: TableId) -> Result<Option<Closed>, TxnError> {
    let Some(gate) = txn.get(keys::gate(table)).await? else { return Ok(None) };
    let beat = txn.get(keys::beat(table)).await?;
    read(&gate, beat.as_deref(), txn.read_ts())
}

fn read(gate: &[u8], beat: Option<&[u8]>, now: Timestamp) -> Result<Option<Closed>, TxnError> {
    let gate: Gate = codec::decode(gate).map_err(invalid)?;
    let beat = beat.map(codec::decode::<Beat>).transpose().map_err(invalid)?;
    // Without an owner's heartbeat, use the gate's own expiration (B5 of `gate`).
    let beat = beat.filter(|beat| beat.owner == gate.owner);
    let until = Timestamp::from_raw(beat.map_or(gate.until, |beat| beat.until));
    let closed = Closed {
        owner: gate.owner,
        until,
        shut: !gate.renewable,
        wanted: false,
        level: gate.level(),
        shut_for_writes: gate.shut_for_writes,
    };
    Ok((until > now).then_some(closed))
}

/// Tables whose gates are closed at the transaction's time.
pub(super) async fn closed_gates(txn: &mut Txn) -> Result<Vec<(TableId, Closed)>, TxnError> {
    let (start, end) = keys::gates();
    let gates = txn.scan(start, end, MAX_GATES).await?;
    let (start, end) = keys::beats();
    let beats = match gates.is_empty() {
        true => Vec::new(),
        false => txn.scan(start, end, MAX_GATES).await?,
    };
    let mut closed = Vec::new();
    for gate in gates {
        let Some(table) = keys::table_of(&gate.key) else { continue };
        let key = keys::beat(table);
        let beat = beats.iter().find(|beat| beat.key == key).map(|beat| &beat.value[..]);
        closed.extend(read(&gate.value, beat, txn.read_ts())?.map(|found| (table, found)));
    }
    Ok(closed)
}
