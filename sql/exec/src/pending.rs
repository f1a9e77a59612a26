//! What a statement has written so far, and what it knows of keys that it is about to write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::TablePlace;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Pool, Reservation};
use txn::api::MAX_VALUE_BYTES;
use txn::db::{Savepoint, Txn, TxnError};

use crate::errors::{OrSql, from_txn};
use crate::row;

/// About what an entry needs beside its key and value.
const ENTRY_BYTES: usize = 96;
/// What a contested key needs beside itself: mostly the error.
const CONTEST_BYTES: usize = 512;
/// Which part of a statement's memory may be what it has written.
const KEPT_PART: usize = 4;

/// Keys with their new values; none for a deletion.
pub(crate) struct Pending {
    entries: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
    held: Reservation,
    /// What locking reads have found. The locks keep it true; it is forgotten portion by portion to save memory.
    known: BTreeMap<Bytes, Option<Bytes>>,
    known_held: Reservation,
    /// Of a statement that has written through: where it began.
    through: Option<Savepoint>,
    /// Keys of the present portion that were written through before.
    written: BTreeSet<Bytes>,
    /// Unique keys that an update has taken from a row that still has them, with what is said if that one keeps them.
    contested: BTreeMap<Bytes, SqlError>,
    contested_held: Reservation,
    /// Of a statement whose triggers may write its tables: the keys that it has written through itself.
    own: Option<BTreeSet<Bytes>>,
    own_held: Reservation,
    /// Something that it called has looked at its tables.
    touched: bool,
}

/// What a statement has written and not given to the transaction, lent to what it calls: whoever looks at the statement's tables
/// there gives it to the transaction before.
#[derive(Default)]
pub struct Unwritten {
    entries: BTreeMap<Bytes, Option<Bytes>>,
    through: Option<Savepoint>,
    /// The table that is being written, and those that the statement reads.
    table: Option<TableId>,
    reads: Vec<TableId>,
    /// The keys, since it was given.
    given: Option<Vec<Bytes>>,
}

impl Unwritten {
    /// The statement reads these tables.
    pub fn know_reads(&mut self, tables: impl IntoIterator<Item = TableId>) {
        self.reads.extend(tables);
    }

    /// Another statement looks at the table, or writes it, in a way that one of the two could tell.
    pub fn concerns(&self, table: TablePlace, writes: bool) -> bool {
        let span = row::table_span(table);
        self.table == Some(table.id)
            || writes && self.reads.contains(&table.id)
            || self.entries.range(span).next().is_some()
    }

    /// True after [`Unwritten::give`].
    pub(crate) fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// Gives it to the transaction, which goes back to before it if the statement fails.
    pub fn give(&mut self, txn: &mut Txn) -> SqlResult<()> {
        if self.given.is_some() {
            return Ok(());
        }
        if self.through.is_none() {
            self.through = Some(txn.savepoint().or_sql()?);
        }
        let entries = std::mem::take(&mut self.entries);
        self.given = Some(entries.keys().cloned().collect());
        put_all(entries, txn)
    }
}

impl Pending {
    pub(crate) fn new(pool: &Pool) -> Self {
        let [held, known_held, contested_held, own_held] = [(); 4].map(|()| pool.reserve());
        Pending {
            entries: BTreeMap::new(),
            bytes: 0,
            held,
            known: BTreeMap::new(),
            known_held,
            through: None,
            written: BTreeSet::new(),
            contested: BTreeMap::new(),
            contested_held,
            own: None,
            own_held,
            touched: false,
        }
    }

    /// The statement calls what may write its tables: it remembers what it writes itself.
    pub(crate) fn keep_own(&mut self) {
        self.own.get_or_insert_default();
    }

    /// Something that the statement called has looked at its tables, and may have written them.
    pub(crate) fn is_touched(&self) -> bool {
        self.touched
    }

    /// True iff somebody else has written the key, of those that were looked for.
    pub(crate) fn is_foreign(&self, key: &Bytes) -> bool {
        let is_own = self.own.as_ref().is_some_and(|own| own.contains(key));
        self.written.contains(key) && !is_own && !self.entries.contains_key(key)
    }

    fn note_own(&mut self, keys: impl IntoIterator<Item = Bytes>) -> SqlResult<()> {
        let Some(own) = &mut self.own else { return Ok(()) };
        for key in keys {
            self.own_held.grow(ENTRY_BYTES + key.len())?;
            own.insert(key);
        }
        Ok(())
    }

    /// Lends what is not written to something that is called in the turn of a row of a table.
    pub(crate) fn lend(&mut self, table: Option<TableId>) -> Unwritten {
        Unwritten {
            entries: std::mem::take(&mut self.entries),
            through: self.through.take(),
            table,
            ..Unwritten::default()
        }
    }

    /// Takes back the writes that were lent, or records that the transaction has them now.
    pub(crate) async fn take_back(&mut self, lent: Unwritten, txn: &mut Txn) -> SqlResult<()> {
        self.through = lent.through;
        let Some(keys) = lent.given else {
            self.entries = lent.entries;
            return Ok(());
        };
        self.touched = true;
        self.take_entries();
        self.known.clear();
        self.known_held.clear();
        self.note_own(keys)?;
        txn.make_room().await.or_sql()
    }

    /// True iff the statement has written this key: of those that were written through, as far as they were prefetched.
    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        let is_own = self.own.as_ref().is_some_and(|own| own.contains(key));
        self.entries.contains_key(key) || self.written.contains(key) || is_own
    }

    /// True iff there are writes of the statement that are not kept here any more.
    pub(crate) fn has_written_through(&self) -> bool {
        self.through.is_some()
    }

    pub(crate) fn set(&mut self, key: Bytes, value: Option<Bytes>) -> SqlResult<()> {
        let value_bytes = value.as_ref().map_or(0, Bytes::len);
        // No memory helps against this bound.
        if value_bytes > MAX_VALUE_BYTES {
            return Err(from_txn(TxnError::RowTooLarge { bytes: value_bytes }));
        }
        let bytes = key.len() + value_bytes;
        self.held.grow(ENTRY_BYTES + bytes)?;
        self.bytes += bytes;
        self.entries.insert(key, value);
        Ok(())
    }

    /// A row gives up a key: it is nobody's, or his who has taken it before.
    pub(crate) fn give_up(&mut self, key: Bytes) -> SqlResult<()> {
        if self.contested.remove(&key).is_none() {
            return self.set(key, None);
        }
        if self.contested.is_empty() {
            self.contested_held.clear();
        }
        Ok(())
    }

    /// A row takes a key that another has, which may be about to give it up: the statement fails if it is not.
    pub(crate) fn contest(&mut self, key: Bytes, otherwise: SqlError) -> SqlResult<()> {
        self.contested_held.grow(CONTEST_BYTES + key.len())?;
        self.contested.insert(key, otherwise);
        Ok(())
    }

    /// True iff the row that had this key before the statement still has it, though another has taken it.
    pub(crate) fn is_contested(&self, key: &Bytes) -> bool {
        self.contested.contains_key(key)
    }

    /// What is there now, if that has been found out: nothing, or a value.
    pub(crate) fn known(&self, key: &Bytes) -> Option<&Option<Bytes>> {
        self.entries.get(key).or_else(|| self.known.get(key))
    }

    /// A locking read has found what is there.
    pub(crate) fn know(&mut self, key: &Bytes, value: Option<Bytes>) -> SqlResult<()> {
        let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
        self.known_held.grow(ENTRY_BYTES + bytes)?;
        self.known.insert(key.clone(), value);
        Ok(())
    }

    /// These keys were written through before.
    pub(crate) fn know_written(&mut self, keys: impl IntoIterator<Item = Bytes>) {
        self.written.extend(keys);
    }

    /// Forgets what was found, not what was written.
    pub(crate) fn forget(&mut self) {
        self.known.clear();
        self.known_held.clear();
        self.written.clear();
    }

    /// Forgets what was written and has not been written through.
    pub(crate) fn drop_entries(&mut self) {
        self.take_entries();
    }

    fn take_entries(&mut self) -> BTreeMap<Bytes, Option<Bytes>> {
        self.bytes = 0;
        self.held.clear();
        std::mem::take(&mut self.entries)
    }

    /// If the statement has written more than it should keep, sends it to the transaction's ranges. It still does not see it.
    pub(crate) async fn write_through(&mut self, pool: &Pool, txn: &mut Txn) -> SqlResult<()> {
        let (keys, bytes) = txn.room();
        // A part of the statement's memory, too, however little that is.
        let is_large = self.held.bytes() > pool.limit() / KEPT_PART;
        if self.entries.len() <= keys && self.bytes <= bytes && !is_large {
            return Ok(());
        }
        if self.through.is_none() {
            self.through = Some(txn.savepoint().or_sql()?);
            txn.pin();
        }
        let entries = self.take_entries();
        if self.own.is_some() {
            self.note_own(entries.keys().cloned().collect::<Vec<_>>())?;
        }
        put_all(entries, txn)?;
        txn.send_buffered().await.or_sql()
    }

    /// The statement is done: its writes become the transaction's, all or none. A transaction that grows large by them
    /// sends them.
    pub(crate) async fn apply(&mut self, txn: &mut Txn) -> SqlResult<()> {
        if let Some((_, error)) = self.contested.pop_first() {
            self.abandon(txn);
            return Err(error);
        }
        let bytes = self.bytes;
        let entries = self.take_entries();
        self.forget();
        let begun = match self.through.take() {
            Some(savepoint) => savepoint,
            None if entries.is_empty() => return Ok(()),
            // One write needs no way back, and neither do those that will fit.
            None if entries.len() == 1 || txn.has_room(entries.len(), bytes) => {
                put_all(entries, txn)?;
                return txn.make_room().await.or_sql();
            }
            None => txn.savepoint().or_sql()?,
        };
        txn.unpin();
        if let Err(error) = put_all(entries, txn) {
            txn.rollback_to(begun).or_sql()?;
            return Err(error);
        }
        txn.release(begun).or_sql()?;
        txn.make_room().await.or_sql()
    }

    /// The statement has failed: what it has written through is undone.
    pub(crate) fn abandon(&mut self, txn: &mut Txn) {
        self.take_entries();
        self.forget();
        self.contested.clear();
        if let Some(begun) = self.through.take() {
            // If the transaction has failed with it, there is nothing left to be undone.
            let _ = txn.rollback_to(begun).and_then(|()| txn.release(begun));
        }
    }
}

fn put_all(entries: BTreeMap<Bytes, Option<Bytes>>, txn: &mut Txn) -> SqlResult<()> {
    for (key, value) in entries {
        match value {
            Some(value) => txn.put(key, value),
            None => txn.delete(key),
        }
        .or_sql()?;
    }
    Ok(())
}
