//! Which gates are closed at a transaction's time, by their rows and their owners' beats. Leases ask, and so does whoever is at a gate.

use sql_catalog::descriptor::TableId;
use txn::Timestamp;
use txn::db::{Txn, TxnError};

use super::codec::{self, Beat, invalid};
use super::keys;
use super::level::Level;

/// Gates that are looked at: of changes that are under way, and those that the dead have left.
const MAX_GATES: usize = 10_000;

/// A gate: no node takes an affected lease on the table while the change that closed it lives.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Gate {
    /// Raw timestamp. Builds that know no beats take the gate for closed until then.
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

/// A closed gate, as its row and its owner's beat say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Closed {
    pub(super) owner: u64,
    /// Until when, if nothing more is heard of its owner.
    pub(super) until: Timestamp,
    /// No lease is renewed any more.
    pub(super) shut: bool,
    /// A change waits for one of the tables that whoever asks holds.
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
    // B5 of `gate`: without a beat of its owner, the gate's own time counts.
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
