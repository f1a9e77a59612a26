//! Numbers a statement's row changes, and collects their notes ([`crate::notes`]).

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::database::QualifiedTableId;
use sql_values::error::SqlResult;
use txn::db::{Flush, TxnHandle, written};

use crate::errors::OrSql;
use crate::notes::{self, Origin, Place, RowNote, Stamp};
use crate::row;

/// The notes of one key, unless a single note is larger.
const VALUE_BYTES: usize = 256 << 10;

/// Records the changes of one statement. The transaction must hide the statement's own writes from
/// its reads, and must not have received the write of a change that is being recorded.
#[derive(Default)]
pub struct Recorder {
    /// The encoded notes that have not been taken.
    values: BTreeMap<QualifiedTableId, Vec<Vec<u8>>>,
    /// The place of all further changes, once their order may violate a constraint.
    unordered: Option<Place>,
    /// Results of [`txn::db::written::own_writes`] that needed a request.
    fetched: BTreeMap<Bytes, Option<Bytes>>,
}

impl Recorder {
    /// Leaves the order of the statement's further changes to the decoder.
    pub fn give_up_order(&mut self, txn: &mut TxnHandle) {
        self.unordered.get_or_insert_with(|| Place::next_unordered(txn));
    }

    fn next_place(&self, txn: &mut TxnHandle) -> Place {
        self.unordered.unwrap_or_else(|| Place::next(txn))
    }

    /// Looks up together which of these rows the transaction has written.
    #[txn::boxed]
    pub async fn prefetch(&mut self, txn: &mut TxnHandle, mut keys: Vec<Bytes>) -> SqlResult<()> {
        keys.retain(|key| written::known_own_write(txn, key).is_none());
        let values = written::own_writes(txn, &keys).await.or_sql()?;
        self.fetched = keys.into_iter().zip(values).collect();
        Ok(())
    }

    /// Records an insert, and returns the row to store.
    pub fn insert(&self, txn: &mut TxnHandle, stored: Bytes) -> SqlResult<Bytes> {
        Stamp { place: self.next_place(txn), origin: Origin::Nothing }.append_to(stored)
    }

    /// Records an update from the first key to the second, and returns the row to store.
    #[txn::boxed]
    pub async fn update(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        keys: (Bytes, Bytes),
        stored: Bytes,
    ) -> SqlResult<Bytes> {
        let (key, new_key) = keys;
        let own_version = self.own_version(txn, table, &key, &stored).await?;
        let place = self.next_place(txn);
        let moved_to = (key != new_key).then_some(new_key);
        if own_version.is_none() && moved_to.is_none() {
            return Stamp { place, origin: Origin::Committed }.append_to(stored);
        }
        let note = RowNote { place: Some(place.0), key, is_update: true, moved_to, own_version };
        self.push(table, note)?;
        Stamp { place, origin: Origin::Noted }.append_to(stored)
    }

    /// Records a delete.
    #[txn::boxed]
    pub async fn delete(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        key: Bytes,
    ) -> SqlResult<()> {
        let own_version = self.own_version(txn, table, &key, &[]).await?;
        let place = Some(self.next_place(txn).0);
        self.push(table, RowNote { place, key, own_version, ..RowNote::default() })
    }

    /// Records that TRUNCATE removes these rows, and writes the notes.
    #[txn::boxed]
    pub async fn truncate(
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        keys: Vec<Bytes>,
    ) -> SqlResult<()> {
        let mut recorder = Recorder::default();
        recorder.prefetch(txn, keys.clone()).await?;
        for key in keys {
            let own_version = recorder.own_version(txn, table, &key, &[]).await?;
            recorder.push(table, RowNote { key, own_version, ..RowNote::default() })?;
        }
        recorder.take(txn).into_iter().try_for_each(|(key, value)| txn.put(key, value)).or_sql()
    }

    /// Returns the writes that store the notes so far.
    pub fn take(&mut self, txn: &mut TxnHandle) -> Vec<(Bytes, Bytes)> {
        self.fetched.clear();
        let mut writes = Vec::new();
        for (table, values) in std::mem::take(&mut self.values) {
            let prefix = row::notes_prefix(table);
            writes.extend(values.into_iter().map(|it| (notes::next_key(txn, &prefix), it.into())));
        }
        writes
    }

    /// Adds a note whose keys still have the table's prefix.
    fn push(&mut self, table: &TableDescriptor, mut note: RowNote) -> SqlResult<()> {
        let prefix = row::table_prefix(table.place());
        for key in [&mut note.key].into_iter().chain(&mut note.moved_to) {
            *key = row::relative(key, &prefix).into_owned().into();
        }
        let values = self.values.entry(table.place()).or_default();
        if values.last().is_none_or(|last| last.len() + note.encoded_len() > VALUE_BYTES) {
            values.push(Vec::new());
        }
        let last = values.len() - 1;
        note.append_to(&mut values[last])
    }

    /// Returns the row under a key if the transaction has written it. Copies its large values if
    /// the transaction has written those too, and `successor` lacks them: no version will have them.
    async fn own_version(
        &mut self,
        txn: &mut TxnHandle,
        table: &TableDescriptor,
        key: &Bytes,
        successor: &[u8],
    ) -> SqlResult<Option<Bytes>> {
        let own = match written::known_own_write(txn, key).or_else(|| self.fetched.remove(key)) {
            Some(own) => own,
            None => {
                written::own_writes(txn, std::slice::from_ref(key)).await.or_sql()?.pop().flatten()
            }
        };
        let Some(stored) = own.as_ref().filter(|stored| row::is_partial(stored)) else {
            return Ok(own);
        };
        let mut removed = row::references(stored)?;
        let kept = row::references(successor)?;
        removed.retain(|reference| !kept.contains(reference));
        let side = row::index_prefix(table.place(), table.primary_id().side());
        let chunks: Vec<Bytes> = removed.iter().flat_map(|it| it.keys(&side)).collect();
        for chunk in chunks {
            let found = written::own_writes(txn, std::slice::from_ref(&chunk)).await.or_sql()?;
            if let Some(bytes) = found.into_iter().flatten().next() {
                // A copy that no note refers to is harmless, so a failure need not undo it.
                let key = notes::copy_key(table.place(), &notes::writer(txn), &chunk);
                txn.put(key, bytes).or_sql()?;
                txn.flush(Flush::IfFull).await.or_sql()?;
            }
        }
        Ok(own)
    }
}
