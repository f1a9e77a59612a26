//! UPDATE and DELETE.

use bytes::Bytes;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::{Expr, PolicyStage, WriteRules};
use sql_rows::{Row, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::Mutant;

use super::ingest::log_change;
use super::policy::Policies;
use super::unique::{IfTaken, UniqueKey};
use super::{global_key, search_entries, xmin};
use crate::context::Run;
use crate::{moves, store};

/// The state of a row's entry in an index that may still be under construction.
#[derive(Clone, Copy, PartialEq)]
enum EntryState {
    /// The entry under the row's key, if any, belongs to this row.
    Entered,
    /// The row has no entry yet.
    Absent,
    /// The row has no entry, and another row holds its key. That entry must stay, because the
    /// backfill may have passed the other row.
    Duplicate,
}

impl Run<'_> {
    /// Updates the table row at the start of `input`. Returns the new row followed by the remaining
    /// input slots, or `None` if the row was already written or a trigger skipped it.
    pub(super) async fn update(
        &mut self,
        table: &TableDescriptor,
        mut input: Row,
        assignments: &[(usize, Expr)],
        rules: &WriteRules,
    ) -> SqlResult<Option<Row>> {
        let old = stored_part(table, &input)?;
        if self.is_left(table, old).await? {
            return Ok(None);
        }
        let mut new = old.to_vec();
        super::assign(&mut new, assignments, &input, None, self).await?;
        if !self.before((table, rules), Event::Update, Some(old), Some(&mut new)).await? {
            return Ok(None);
        }
        if !table.is_view() {
            self.generate(table, &mut new, rules).await?;
            Policies::of(table, rules, PolicyStage::Updated).check(&new, self).await?;
            self.replace(table, old, &new, rules).await?;
        }
        new.extend(input.drain(new.len()..));
        Ok(Some(new))
    }

    /// Deletes the table row at the start of `input`. Returns `input`, or `None` if the row was
    /// already written or a trigger skipped it.
    pub(super) async fn delete(
        &mut self,
        table: &TableDescriptor,
        input: Row,
        rules: &WriteRules,
    ) -> SqlResult<Option<Row>> {
        let old = stored_part(table, &input)?;
        if self.is_left(table, old).await?
            || !self.before((table, rules), Event::Delete, Some(old), None).await?
        {
            return Ok(None);
        }
        if !table.is_view() {
            self.remove_entries(table, old).await?;
            self.after((table, rules), Some(old), None).await?;
        }
        Ok(Some(input))
    }

    /// Deletes a row's index entries.
    pub(super) async fn remove_entries(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
    ) -> SqlResult<()> {
        if !self.shared.locks_for_removal {
            self.shared.rekeyed.push(row_key(table, row)?);
        }
        log_change(self, table, row)?;
        self.ctx.changes.count(table.id, 1, -1);
        let forgets =
            table.layout.transition.is_some() && self.txn.mutation(Mutant::NextFormKeepsRow);
        let mut successor: Option<Row> = None;
        for (position, index) in table.maintained().enumerate() {
            if forgets && position >= table.indexes.len() {
                break;
            }
            if position < table.indexes.len()
                || Box::pin(self.standing(table, index, row)).await? == EntryState::Entered
            {
                if !index.is_ordered() {
                    let rows = [Some(row), None, successor.as_deref()];
                    search_entries::replace(self, (table, index), rows)?;
                    continue;
                }
                let key = store::entry_key(table, index, row)?;
                if table.holds_rows(index) {
                    successor = self.successor(table, &key).await?;
                }
                self.give_up((table, index), (row, key), successor.as_deref())?;
            }
        }
        Ok(())
    }

    /// Returns the updated row that has claimed this primary key from its holder (W9).
    async fn successor(&mut self, table: &TableDescriptor, key: &Bytes) -> SqlResult<Option<Row>> {
        if !self.shared.pending.is_contested(key) {
            return Ok(None);
        }
        let stored = Box::pin(self.locked(key)).await?;
        stored.map(|stored| row::decode_row(table, &stored)).transpose()
    }

    /// Releases a row's key in an ordered index. A key that ends in the primary key stays if the
    /// row's successor has it too.
    fn give_up(
        &mut self,
        (table, index): (&TableDescriptor, &IndexDescriptor),
        (old, key): (&[Datum], Bytes),
        successor: Option<&[Datum]>,
    ) -> SqlResult<()> {
        if let Some(row) = successor
            && !store::is_exclusive(table, index, row)
            && store::entry_key(table, index, row)? == key
        {
            return Ok(());
        }
        // Q1 of `write::unique`.
        if !self.stores_writes_soon()
            && !table.holds_rows(index)
            && store::is_exclusive(table, index, old)
        {
            self.shared.rekeyed.push(key.clone());
        }
        self.shared.pending.give_up(key)
    }

    /// Returns the state of an existing row's entry in an index under construction.
    async fn standing(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        row: &[Datum],
    ) -> SqlResult<EntryState> {
        if let Some(transition) =
            table.layout.transition.as_ref().filter(|known| known.mark.is_some())
        {
            return Ok(if transition.is_due(row) {
                EntryState::Absent
            } else {
                EntryState::Entered
            });
        }
        if !index.unique {
            return Ok(EntryState::Entered);
        }
        let entry = store::entry(table, index, row)?;
        let is_anothers = entry.exclusive
            && self.locked(&entry.key).await?.is_some_and(|found| found != entry.value);
        Ok(if is_anothers { EntryState::Duplicate } else { EntryState::Entered })
    }

    /// Replaces `old` with `new`. Skips unchanged secondary entries, but always writes the primary
    /// entry, which marks the row as written.
    pub(super) async fn replace(
        &mut self,
        table: &TableDescriptor,
        old: &[Datum],
        new: &[Datum],
        rules: &WriteRules,
    ) -> SqlResult<()> {
        self.check(table, new, rules).await?;
        if store::changes_key(table, old, new) {
            self.shared.rekeyed.push(row_key(table, old)?);
        }
        if let Some(keys) = &rules.global_keys {
            let claims = global_key::claims(keys, table, Some(old), new)?;
            Box::pin(global_key::lock(&claims, IfTaken::Fail, self)).await?;
            Box::pin(global_key::check(&claims, table, new, self)).await?;
        }
        let mut successor: Option<Row> = None;
        for (position, index) in table.maintained().enumerate() {
            let standing = match position < table.indexes.len() {
                true => EntryState::Entered,
                false => Box::pin(self.standing(table, index, old)).await?,
            };
            if !index.is_ordered() {
                let old = (standing == EntryState::Entered).then_some(old);
                search_entries::replace(
                    self,
                    (table, index),
                    [old, Some(new), successor.as_deref()],
                )?;
                continue;
            }
            let keeps_key = store::keeps_key(table, index, old, new);
            if keeps_key && standing == EntryState::Entered && !table.holds_rows(index) {
                continue;
            }
            let after = store::entry(table, index, new)?;
            let before = match keeps_key {
                true => after.key.clone(),
                false => store::entry_key(table, index, old)?,
            };
            if table.holds_rows(index) {
                successor = self.successor(table, &before).await?;
            }
            if position == 0 && before != after.key {
                moves::record(&before, self)?;
            }
            if before != after.key || standing == EntryState::Absent {
                if standing == EntryState::Entered && !self.txn.mutation(Mutant::IndexEntryStays) {
                    self.give_up((table, index), (old, before), successor.as_deref())?;
                }
                let is_open = after.exclusive && !self.txn.mutation(Mutant::UniqueKeyTaken);
                let claimed = UniqueKey { table, index, key: after.key.clone() };
                if is_open && self.claim(&claimed, IfTaken::Fail).await?.is_some() {
                    let error = self.duplicate(table, index, new);
                    // The statement will not release a key that it wrote itself, so do not defer
                    // the check (W9).
                    if self.shared.pending.contains(&after.key) {
                        return Err(error);
                    }
                    self.shared.pending.contest(after.key.clone(), error)?;
                }
            } else if !table.holds_rows(index)
                && store::entry(table, index, old)?.value == after.value
            {
                continue;
            } else if standing == EntryState::Duplicate {
                return Err(self.duplicate(table, index, new));
            }
            let value = xmin::append(self.txn, (table, index), after.value)?;
            self.shared.pending.set(after.key, Some(value))?;
        }
        log_change(self, table, old)?;
        log_change(self, table, new)?;
        self.ctx.changes.count(table.id, 1, 0);
        self.check_demands(table, new, &rules.demands).await?;
        self.after((table, rules), Some(old), Some(new)).await
    }

    /// True if the statement has already written the row and must skip it. Fails with 27000 if a
    /// trigger or function wrote it.
    pub(super) async fn is_left(
        &mut self,
        table: &TableDescriptor,
        row: &[Datum],
    ) -> SqlResult<bool> {
        if table.is_view() {
            return Ok(false);
        }
        if self.shared.pending.is_touched() {
            self.check_untouched(table, row, Event::Update).await?;
        }
        let is_written = self.is_written(table, row)?;
        self.shared.repeated_writes += u64::from(is_written);
        Ok(is_written)
    }

    fn is_written(&self, table: &TableDescriptor, row: &[Datum]) -> SqlResult<bool> {
        let pending = &self.shared.pending;
        if pending.is_empty() {
            return Ok(false);
        }
        let key = row_key(table, row)?;
        Ok(pending.contains(&key) && !pending.is_contested(&key))
    }
}

/// Returns a row's key in the primary index.
pub(super) fn row_key(table: &TableDescriptor, row: &[Datum]) -> SqlResult<Bytes> {
    let primary = table.primary().ok_or_else(|| SqlError::internal("table has no primary key"))?;
    store::entry_key(table, primary, row)
}

/// The table's columns at the head of an input row.
pub(super) fn stored_part<'r>(
    table: &TableDescriptor,
    input: &'r [Datum],
) -> SqlResult<&'r [Datum]> {
    let part = input.get(..table.columns.len());
    part.ok_or_else(|| SqlError::internal(format!("a short row of {}", table.name)))
}
