//! The stored rows of a slot, and the slot that they describe.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::DatabaseId;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Timestamp;

use crate::claim::{Heartbeat, Record};
use crate::codec;
use crate::keys::{self, SlotRow};

/// What rarely changes. It has its own row, so that reading it conflicts with no confirmation.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Definition {
    #[prost(uint32, tag = "1")]
    pub(super) database: u32,
    #[prost(string, tag = "2")]
    pub(super) plugin: String,
    #[prost(bool, tag = "3")]
    pub(super) is_temporary: bool,
    #[prost(string, repeated, tag = "4")]
    pub(super) publications: Vec<String>,
}

impl Definition {
    pub(super) fn of(slot: &Slot) -> Definition {
        let Slot { database, plugin, is_temporary, publications, .. } = slot.clone();
        Definition { database: database.0, plugin, is_temporary, publications }
    }
}

/// Times are raw timestamps.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Progress {
    #[prost(fixed64, tag = "1")]
    pub(super) confirmed_lsn: u64,
    #[prost(fixed64, tag = "2")]
    pub(super) start_lsn: u64,
    #[prost(fixed64, tag = "3")]
    pub(super) oldest_read: u64,
    /// The expiry of the slot's protection. Zero once that has been released.
    #[prost(fixed64, tag = "4")]
    pub(super) retained_until: u64,
    /// A recovery has replaced the history that the position refers to.
    #[prost(bool, tag = "5")]
    pub(super) is_invalidated: bool,
    /// The process ID of the latest owner.
    #[prost(int32, tag = "6")]
    pub(super) pid: i32,
    /// When the latest owner released the slot.
    #[prost(fixed64, tag = "7")]
    pub(super) released_at: u64,
    #[prost(fixed64, tag = "8")]
    pub(super) start_after: u64,
    #[prost(uint32, tag = "9")]
    pub(super) start_tag: u32,
}

impl Progress {
    pub(super) fn position(&self) -> Position {
        let Progress { confirmed_lsn, start_lsn, start_after, start_tag, oldest_read, .. } = *self;
        let [start_after, oldest_read] = [start_after, oldest_read].map(Timestamp::from_raw);
        Position { confirmed_lsn, start_lsn, start_after, start_tag, oldest_read }
    }

    pub(super) fn set_position(&mut self, position: Position) {
        let Position { confirmed_lsn, start_lsn, start_after, start_tag, oldest_read } = position;
        self.confirmed_lsn = confirmed_lsn;
        self.start_lsn = start_lsn;
        self.start_tag = start_tag;
        self.start_after = start_after.raw();
        self.oldest_read = oldest_read.raw();
    }

    /// Returns why the slot is lost at a read timestamp, if it is (SLOTS-3).
    pub(super) fn loss(&self, read_ts: Timestamp) -> Option<Loss> {
        match self.is_invalidated {
            true => Some(Loss::Invalidated),
            false => (self.retained_until <= read_ts.raw()).then_some(Loss::Retention),
        }
    }
}

/// How far a slot's consumer has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The consumer has every transaction whose commit lies below this LSN.
    pub confirmed_lsn: u64,
    /// The LSN of the slot's snapshot, or the one at which its publications last changed.
    pub start_lsn: u64,
    /// The timestamp that this LSN stands for.
    pub start_after: Timestamp,
    /// Of the transactions just after `start_after`, the slot has those from this tag on.
    pub start_tag: u32,
    /// The oldest timestamp at which decoding from here reads.
    pub oldest_read: Timestamp,
}

/// Why a slot can no longer be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Its position is older than the retention.
    Retention,
    /// The cluster was recovered from a lost majority.
    Invalidated,
}

impl Loss {
    /// Returns the error for a reader of the slot.
    pub fn error(self, name: &str) -> SqlError {
        let text = format!("can no longer get changes from replication slot \"{name}\"");
        let detail = match self {
            Loss::Retention => "The slot fell further behind than replication.slot_retention.",
            Loss::Invalidated => "The slot was invalidated by a recovery of the cluster.",
        };
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .detail(detail)
            .hint("Drop the slot, create it again and copy the tables from its snapshot.")
    }
}

/// A slot at one timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The name, which is unique in the cluster.
    pub name: String,
    /// The database whose changes it reads.
    pub database: DatabaseId,
    /// The output plugin's name.
    pub plugin: String,
    /// It ends with its owner.
    pub is_temporary: bool,
    /// The publications that it was last read with, by which its LSNs are numbered.
    pub publications: Vec<String>,
    /// The stored position.
    pub position: Position,
    /// When the slot is lost, unless it moves.
    pub retained_until: Timestamp,
    /// Set if the slot is lost.
    pub loss: Option<Loss>,
    /// The process ID of its owner, if it has one.
    pub active_pid: Option<i32>,
    /// When it last had an owner, if it has none.
    pub inactive_since: Option<Timestamp>,
}

impl Slot {
    pub(super) fn of_rows(
        name: String,
        Definition { database, plugin, is_temporary, publications }: Definition,
        progress: Progress,
        heartbeat: Option<Heartbeat>,
        read_ts: Timestamp,
    ) -> Slot {
        let is_active = heartbeat.is_some_and(|heartbeat| !heartbeat.has_expired(read_ts));
        let ended = heartbeat.map_or(progress.released_at, |heartbeat| heartbeat.until);
        Slot {
            name,
            database: DatabaseId(database),
            plugin,
            is_temporary,
            publications,
            position: progress.position(),
            retained_until: Timestamp::from_raw(progress.retained_until),
            loss: progress.loss(read_ts),
            active_pid: is_active.then_some(progress.pid),
            inactive_since: (!is_active).then_some(Timestamp::from_raw(ended)),
        }
    }

    /// True for a temporary slot whose owner is gone. Only its rows remain (SLOTS-4).
    pub(super) fn has_ended(&self) -> bool {
        self.is_temporary && self.active_pid.is_none()
    }
}

/// Returns the value that makes a slot lost, if `key` holds the progress of one.
pub fn invalidated(key: &[u8], value: &[u8]) -> SqlResult<Option<Bytes>> {
    if !matches!(keys::slot_in(key), Some((SlotRow::Progress, _))) {
        return Ok(None);
    }
    Ok(Some(codec::encode(&Progress { is_invalidated: true, ..codec::decode(value)? })))
}
