//! Writes and deletes large values with their rows (LARGE-2).
//!
//! Operators pass decoded rows, so the writer learns of a row's old values from the record of
//! `crate::large`. That may list those of several versions: deleting an absent chunk is harmless.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_plan::WriteRules;
use sql_rows::large::decode_rows;
use sql_rows::row::{self, Reference};
use sql_values::error::SqlResult;
use sql_values::memory::row_bytes;
use sql_values::types::Datum;

use crate::context::Run;
use crate::store;

type Place<'t> = (&'t TableDescriptor, &'t IndexDescriptor);

/// The locked version of a row that may have large values.
pub(super) struct Current {
    key: Bytes,
    stored: Bytes,
    /// The columns that the statement has not read, and that keep their values.
    kept: Vec<ColumnId>,
}

impl Run<'_> {
    /// Returns the recorded values of the row with this key.
    fn recorded(&self, (table, index): Place<'_>, key: &[u8]) -> Vec<Reference> {
        let start = row::side_key(table, index, key);
        let later = self.shared.large_values.range(start.to_vec()..);
        later.take_while(|(key, _)| key.starts_with(&start)).map(|(_, it)| it.clone()).collect()
    }

    /// Reads the row that an update replaces, if a version of it has large values.
    pub(super) async fn current(
        &mut self,
        table: &TableDescriptor,
        old: &[Datum],
    ) -> SqlResult<Option<Current>> {
        let Some(primary) = table.primary() else { return Ok(None) };
        let key = store::entry_key(table, primary, old)?;
        if self.recorded((table, primary), &key).is_empty() {
            return Ok(None);
        }
        let stored = self.locked(&key).await?.ok_or_else(store::restart_error)?;
        self.record_large(table, primary.id, &stored)?;
        let kept = self.unread(table).iter().filter(|it| !it.is_assigned).map(|it| it.column);
        Ok(Some(Current { key, stored, kept: kept.collect() }))
    }

    /// Like [`Run::check`], for a row that lacks the values that it keeps.
    pub(super) async fn check_update(
        &mut self,
        table: &TableDescriptor,
        (current, new): (&Current, &[Datum]),
        rules: &WriteRules,
    ) -> SqlResult<()> {
        let Err(error) = self.check_except(table, new, rules, &current.kept).await else {
            return Ok(());
        };
        if !error.state.as_str().starts_with("23") {
            return Err(error);
        }
        // The error shows the whole row.
        let old = decode_rows(self.txn, table, vec![current.stored.clone()]).await?.concat();
        let mut whole = new.to_vec();
        for at in current.kept.iter().filter_map(|id| table.position(*id)) {
            whole[at] = old[at].clone();
        }
        self.check(table, &whole, rules).await.and(Err(error))
    }

    /// Records the large values that a row has in a primary index that is being built.
    pub(super) async fn record_in_new_primary(
        &mut self,
        (table, index): Place<'_>,
        row: &[Datum],
    ) -> SqlResult<()> {
        if row_bytes(row) > row::LARGE_BYTES / 4
            && let Some(stored) = self.locked(&store::entry_key(table, index, row)?).await?
        {
            self.record_large(table, index.id, &stored)?;
        }
        Ok(())
    }

    /// True if an entry's value must pass through [`Run::store_large`].
    pub(super) fn may_have_large(&self, (table, index): Place<'_>, value: &[u8]) -> bool {
        (!self.shared.large_values.is_empty() || store::may_split(value)) && table.holds_rows(index)
    }

    /// Writes the new large values of a row and deletes its former ones. Returns the row to store.
    pub(super) async fn store_large(
        &mut self,
        (table, index): Place<'_>,
        (key, mut value): (&Bytes, Bytes),
        current: Option<&Current>,
    ) -> SqlResult<Bytes> {
        let mut existing = Vec::new();
        if let Some(Current { stored, kept, .. }) = current.filter(|it| it.key == *key) {
            existing = row::references(stored)?;
            if !kept.is_empty() {
                value = row::with_values_of(&value, stored, &table.layout.all_stored(kept))?;
            }
        }
        if store::may_split(&value) {
            let [own, side] =
                [index.id, index.id.side()].map(|id| row::index_prefix(table.place(), id));
            self.ctx.eval.interrupt.spend_bytes(value.len())?;
            for (reference, bytes) in row::split(&row::relative(key, &own), &mut value)? {
                if existing.contains(&reference) {
                    continue;
                }
                for (key, chunk) in reference.chunks(&side, &bytes) {
                    self.shared.pending.set_chunk(key, chunk, self.txn).await?;
                    self.step().await?;
                }
            }
        }
        self.delete_large((table, index), key, &value)?;
        Ok(value)
    }

    /// Deletes the large values under a row's key, except those of the row that has the key now.
    /// `holder` is empty if there is none.
    pub(super) fn delete_large(
        &mut self,
        (table, index): Place<'_>,
        key: &[u8],
        holder: &[u8],
    ) -> SqlResult<()> {
        if self.shared.large_values.is_empty() || !table.holds_rows(index) {
            return Ok(());
        }
        let live = row::references(holder)?;
        let side = row::index_prefix(table.place(), index.id.side());
        for dead in self.recorded((table, index), key).iter().filter(|it| !live.contains(it)) {
            dead.keys(&side).into_iter().try_for_each(|key| self.shared.pending.set(key, None))?;
        }
        Ok(())
    }
}
