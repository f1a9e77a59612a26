//! The formats in which a transaction records what its versions do not tell logical decoding: the
//! order of its changes, and the rows that it has overwritten (`docs/internals/logical-decoding.md`).
//!
//! ```text
//!  row      table ‖ index ‖ key                     ─▶ columns … stamp
//!  notes    table ‖ -1 ‖ writer ‖ 01 ‖ number       ─▶ row notes
//!  copy     table ‖ -1 ‖ writer ‖ 02 ‖ chunk's key  ─▶ chunk of an overwritten large value
//!  message  database ‖ 3577 ‖ writer ‖ 01 ‖ number  ─▶ logical message
//!  commit   database ‖ 3577 ‖ writer ‖ 03           ─▶ transaction ID, changed objects
//! ```
//!
//! - NOTES-1. Stamps and notes are ordinary writes, so every kind of rollback removes them with
//!   their changes.
//! - NOTES-2. Once a transaction has numbered a change, it numbers all later ones, in every table.
//!   Its unnumbered changes therefore come first.
//! - NOTES-3. A written row has a stamp. A change has a row note if it deletes a row, moves it to
//!   another key, or replaces a version of its own transaction, which the note then holds.
//! - NOTES-4. A decoder reads the versions that a commit wrote, so notes can be deleted at any time
//!   after it.
//! - NOTES-5. A number contains its transaction's *tag*, which separates the commits of one
//!   timestamp. A change without a number belongs to the [`CommitNote`] that names its table.

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::layout::STAMP;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog::function::LogicalMessage;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::api::ABOUT_DELETIONS;
use txn::db::{TxnHandle, change_tag, written};

use crate::errors::OrSql;
use crate::row;

/// Messages lie among a database's tables, under the OID of `pg_logical_emit_message`.
const MESSAGES: TableId = TableId(3577);

/// The byte between a writer and a number, or the key of a copied chunk.
const NUMBERED: u8 = 1;
const COPY: u8 = 2;
/// The byte after the writer of a [`CommitNote`].
const COMMIT: u8 = 3;
/// The first byte of a value, unless that is [`ABOUT_DELETIONS`].
const VERSION: u8 = 1;

/// Keeps the keys of a transaction's notes together. It begins with the transaction's start
/// time, so old notes precede new ones.
pub type Writer = [u8; 16];

fn corrupted() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "a note for logical decoding is unreadable")
}

/// Returns whether the transaction records its changes of a table (NOTES-2).
#[inline]
pub fn is_recorded(txn: &TxnHandle, table: &TableDescriptor) -> bool {
    match txn.writes().last_change {
        0 => table.layout.is_recorded && table.is_publishable(),
        _ => table.is_recordable(),
    }
}

/// The place of a change in its transaction. Changes that share an *unordered* place are sent in an
/// order that a subscriber's constraints accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(pub u64);

impl Place {
    /// The place of the changes that have no number.
    pub const FIRST: Place = Place(1);

    /// Returns a place after all earlier ones of the transaction.
    pub fn next(txn: &mut TxnHandle) -> Place {
        Place(written::next_change(txn) << 1)
    }

    /// Like [`Place::next`], for several changes.
    pub fn next_unordered(txn: &mut TxnHandle) -> Place {
        Place(Place::next(txn).0 | 1)
    }

    /// Returns the tag of the change's transaction (NOTES-5), which is zero for [`Place::FIRST`].
    pub fn tag(self) -> u32 {
        change_tag(self.0 >> 1)
    }

    /// True if several changes of a transaction may have this place.
    pub fn is_unordered(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The row that a written row has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// None: the change is an insert.
    Nothing = 0,
    /// The version that the key had before the transaction.
    Committed = 1,
    /// The one that a [`RowNote`] with the same place describes.
    Noted = 2,
}

/// The change that has written a row. It means nothing after the commit that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Its place.
    pub place: Place,
    /// What it replaced.
    pub origin: Origin,
}

impl Stamp {
    /// Returns the stamp of the transaction's next change, which is an insert.
    pub fn of_insert(txn: &mut TxnHandle) -> Stamp {
        Stamp { place: Place::next(txn), origin: Origin::Nothing }
    }

    /// Returns a stored row's stamp, if it has one.
    pub fn of(stored: &[u8]) -> SqlResult<Option<Stamp>> {
        let Some(Some(Datum::Int8(number))) = row::decode_columns(stored, &[STAMP])?.pop() else {
            return Ok(None);
        };
        let origins = [Origin::Nothing, Origin::Committed, Origin::Noted];
        let origin = *origins.get((number & 3) as usize).ok_or_else(corrupted)?;
        Ok(Some(Stamp { place: Place(number.cast_unsigned() >> 2), origin }))
    }

    /// Adds the stamp to an encoded row that has none.
    pub fn append_to(self, stored: Bytes) -> SqlResult<Bytes> {
        let number = (self.place.0 << 2) | self.origin as u64;
        row::append_column(stored, STAMP, &Datum::Int8(number.cast_signed()))
    }
}

/// The removal of a version from its key (NOTES-3). Its keys are [relative](row::relative) to the table.
#[derive(Clone, PartialEq, Message)]
pub struct RowNote {
    /// The change's [`Place`]. Absent if TRUNCATE has removed the row.
    #[prost(uint64, optional, tag = "1")]
    pub place: Option<u64>,
    /// The row's key before the change.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The change is an update, whose new row has a stamp with the same place.
    #[prost(bool, tag = "3")]
    pub is_update: bool,
    /// The row's new key, if it has changed.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub moved_to: Option<Bytes>,
    /// The removed version, if the same transaction has written it.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub own_version: Option<Bytes>,
}

impl RowNote {
    /// Adds the note to a value, which may be empty.
    pub(crate) fn append_to(&self, value: &mut Vec<u8>) -> SqlResult<()> {
        if value.is_empty() {
            value.push(ABOUT_DELETIONS);
        }
        if self.is_update || self.own_version.is_some() {
            value[0] = VERSION;
        }
        self.encode_length_delimited(value).map_err(|error| SqlError::internal(error.to_string()))
    }

    /// Decodes the notes of a value.
    pub fn all_in(value: &Bytes) -> SqlResult<Vec<RowNote>> {
        let [VERSION | ABOUT_DELETIONS, ..] = value[..] else { return Err(corrupted()) };
        let mut rest = value.slice(1..);
        let mut all = Vec::new();
        while !rest.is_empty() {
            all.push(RowNote::decode_length_delimited(&mut rest).map_err(|_| corrupted())?);
        }
        Ok(all)
    }
}

/// Returns the transaction's [`Writer`].
pub fn writer(txn: &TxnHandle) -> Writer {
    let mut writer = [0; 16];
    writer[..8].copy_from_slice(&txn.meta().began().raw().to_be_bytes());
    writer[8..].iter_mut().zip(txn.meta().id.iter()).for_each(|(own, byte)| *own = *byte);
    writer
}

/// Returns the key of a note under `prefix`, at the transaction's next place.
pub fn next_key(txn: &mut TxnHandle, prefix: &[u8]) -> Bytes {
    let place = Place::next(txn).0.to_be_bytes();
    [prefix, &writer(txn)[..], &[NUMBERED][..], &place[..]].concat().into()
}

/// Decodes a result of [`next_key`], without its prefix. Returns `None` for any other note.
pub fn parse_key(suffix: &[u8]) -> Option<(Writer, Place)> {
    let (writer, rest) = suffix.split_first_chunk::<16>()?;
    let place = rest.strip_prefix(&[NUMBERED])?.try_into().ok()?;
    Some((*writer, Place(u64::from_be_bytes(place))))
}

/// Returns the key under which a writer keeps a chunk that it has both written and deleted.
pub fn copy_key(table: QualifiedTableId, writer: &Writer, chunk: &[u8]) -> Bytes {
    let suffix = row::relative(chunk, &row::table_prefix(table));
    [&row::notes_prefix(table)[..], &writer[..], &[COPY][..], &suffix[..]].concat().into()
}

/// Returns the key prefix of a database's messages.
pub fn messages_prefix(database: DatabaseId) -> Vec<u8> {
    row::reserved_prefix(database, MESSAGES)
}

/// A stored logical message.
#[derive(Clone, PartialEq, Message)]
pub struct MessageNote {
    /// It is sent within its transaction.
    #[prost(bool, tag = "1")]
    pub is_transactional: bool,
    /// See [`LogicalMessage::prefix`].
    #[prost(string, tag = "2")]
    pub prefix: String,
    /// See [`LogicalMessage::content`].
    #[prost(bytes = "vec", tag = "3")]
    pub content: Vec<u8>,
}

impl MessageNote {
    /// Writes a message as the transaction's next change.
    pub fn put(
        txn: &mut TxnHandle,
        database: DatabaseId,
        LogicalMessage { prefix, content }: LogicalMessage,
        is_transactional: bool,
    ) -> SqlResult<()> {
        let note = MessageNote { is_transactional, prefix, content }.encode_to_vec();
        let key = next_key(txn, &messages_prefix(database));
        txn.put(key, [&[VERSION][..], &note[..]].concat().into()).or_sql()
    }

    /// Decodes a stored message.
    pub fn of(value: &[u8]) -> SqlResult<MessageNote> {
        let encoded = value.strip_prefix(&[VERSION]).ok_or_else(corrupted)?;
        MessageNote::decode(encoded).map_err(|_| corrupted())
    }
}

/// What a stream must know of a transaction besides its changes.
#[derive(Clone, PartialEq, Message)]
pub struct CommitNote {
    /// The transaction's tag (NOTES-5).
    #[prost(uint32, tag = "1")]
    pub tag: u32,
    /// Its ID, if it has asked for one.
    #[prost(fixed64, optional, tag = "2")]
    pub id: Option<u64>,
    /// The objects whose descriptors it has changed.
    #[prost(uint32, repeated, tag = "3")]
    pub objects: Vec<u32>,
}

impl CommitNote {
    /// Writes the note of a transaction that commits next.
    pub fn put(
        txn: &mut TxnHandle,
        database: DatabaseId,
        id: Option<u64>,
        objects: Vec<u32>,
    ) -> SqlResult<()> {
        let note = CommitNote { tag: Place::next(txn).tag(), id, objects }.encode_to_vec();
        let key = [&messages_prefix(database)[..], &writer(txn)[..], &[COMMIT][..]].concat();
        // A full disk must accept the note of a DROP or TRUNCATE.
        txn.put(key.into(), [&[ABOUT_DELETIONS][..], &note[..]].concat().into()).or_sql()
    }

    /// Decodes a value among the messages, given its key without their prefix. Returns `None` for a
    /// message.
    pub fn of(suffix: &[u8], value: &[u8]) -> SqlResult<Option<CommitNote>> {
        let Some((_, [COMMIT])) = suffix.split_first_chunk::<16>() else { return Ok(None) };
        let encoded = value.strip_prefix(&[ABOUT_DELETIONS]).ok_or_else(corrupted)?;
        CommitNote::decode(encoded).map(Some).map_err(|_| corrupted())
    }
}
