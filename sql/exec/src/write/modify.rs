//! UPDATE and DELETE.

use bytes::Bytes;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::{Expr, Leaf, Leaves, PolicyStage, WriteRules};
use sql_rows::large::Loader;
use sql_rows::{Row, notes, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;
use txn::Mutant;

use super::ingest::log_change;
use super::policy::Policies;
use super::unique::{IfTaken, UniqueKey};
use super::{global_key, search_entries, xmin};
use crate::context::Run;
use crate::{changed, store};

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

/// The updated row that has claimed a primary key from its holder (WRITE-9), if any.
#[derive(Default)]
struct Successor {
    row: Option<Row>,
    stored: Bytes,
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
        if notes::is_recorded(self.txn, table) {
            Box::pin(self.record_delete(table, row)).await?;
        }
        self.ctx.changes.count(table.id, 1, -1);
        let forgets = table.layout.transition.is_some()
            && self.txn.gateway().mutation(Mutant::NextFormKeepsRow);
        let mut successor = Successor::default();
        for (position, index) in table.maintained().enumerate() {
            if forgets && position >= table.indexes.len() {
                break;
            }
            if position < table.indexes.len()
                || Box::pin(self.standing(table, index, row)).await? == EntryState::Entered
            {
                if !index.is_ordered() {
                    let rows = [Some(row), None, successor.row.as_deref()];
                    search_entries::replace(self, (table, index), rows)?;
                    continue;
                }
                let key = self.ctx.encoder.key(table, index, row)?;
                if table.holds_rows(index) {
                    successor = self.successor((table, index), &key).await?;
                }
                self.give_up((table, index), (row, key), &successor)?;
            }
        }
        Ok(())
    }

    async fn successor(
        &mut self,
        (table, index): (&TableDescriptor, &IndexDescriptor),
        key: &Bytes,
    ) -> SqlResult<Successor> {
        if !self.shared.pending.is_contested(key) {
            return Ok(Successor::default());
        }
        let Some(stored) = Box::pin(self.locked(key)).await? else {
            return Ok(Successor::default());
        };
        let loader = Loader::new(table, None).in_index(table, index.id);
        let mut rows = [stored.clone()];
        Box::pin(self.load(&loader, &mut rows)).await?;
        Ok(Successor { row: Some(row::decode_row(table, &rows[0])?), stored })
    }

    /// Writes the covering copy of a row's entry, unless the `old` row has an equal one.
    pub(super) fn write_copy(
        &mut self,
        (table, index): (&TableDescriptor, &IndexDescriptor),
        old: Option<&[Datum]>,
        new: &[Datum],
    ) -> SqlResult<()> {
        if !table.has_copies(index) {
            return Ok(());
        }
        let copy = row::covering_copy(table, index, new)?;
        if let Some(old) = old
            && row::covering_copy(table, index, old)? == copy
        {
            return Ok(());
        }
        let key = row::side_key(table, index, &store::entry_key(table, index, new)?);
        self.shared.pending.set(key, Some(copy))
    }

    /// Releases a row's key in an ordered index. A key that ends in the primary key stays if the
    /// row's successor has it too.
    fn give_up(
        &mut self,
        (table, index): (&TableDescriptor, &IndexDescriptor),
        (old, key): (&[Datum], Bytes),
        successor: &Successor,
    ) -> SqlResult<()> {
        self.delete_large((table, index), &key, &successor.stored)?;
        if let Some(row) = &successor.row
            && !store::is_exclusive(table, index, row)
            && store::entry_key(table, index, row)? == key
        {
            return Ok(());
        }
        // UNIQUE-1.
        if !self.stores_writes_soon()
            && !table.holds_rows(index)
            && store::is_exclusive(table, index, old)
        {
            self.shared.rekeyed.push(key.clone());
        }
        if table.has_copies(index) && !self.shared.pending.is_contested(&key) {
            self.shared.pending.set(row::side_key(table, index, &key), None)?;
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
                if table.holds_rows(index) {
                    self.record_in_new_primary((table, index), row).await?;
                }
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
        let current = match self.shared.large_values.is_empty() {
            true => None,
            false => Box::pin(self.current(table, old)).await?,
        };
        match &current {
            Some(current) => Box::pin(self.check_update(table, (current, new), rules)).await?,
            None => self.check(table, new, rules).await?,
        }
        if store::changes_key(table, old, new) {
            self.shared.rekeyed.push(row_key(table, old)?);
        }
        if let Some(keys) = &rules.global_keys {
            let global_values = global_key::values_of(keys, table, Some(old), new)?;
            Box::pin(global_key::lock(&global_values, IfTaken::Fail, self)).await?;
            Box::pin(global_key::check(&global_values, table, new, self)).await?;
        }
        let mut successor = Successor::default();
        let mut unrecorded = None;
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
                    [old, Some(new), successor.row.as_deref()],
                )?;
                continue;
            }
            let keeps_key = store::keeps_key(table, index, old, new);
            if keeps_key && standing == EntryState::Entered && !table.holds_rows(index) {
                self.write_copy((table, index), Some(old), new)?;
                continue;
            }
            let xmin = xmin::of_update(self.txn, table, index);
            let after = self.ctx.encoder.entry(table, index, new, xmin)?;
            let before = match keeps_key {
                true => after.key.clone(),
                false => self.ctx.encoder.key(table, index, old)?,
            };
            if table.holds_rows(index) {
                successor = self.successor((table, index), &before).await?;
            }
            if position == 0 && before != after.key {
                changed::record_move(table, (&before, Some(&after.key)), self)?;
            }
            if before != after.key || standing == EntryState::Absent {
                if standing == EntryState::Entered
                    && !self.txn.gateway().mutation(Mutant::IndexEntryStays)
                {
                    self.give_up((table, index), (old, before), &successor)?;
                }
                let is_open =
                    after.exclusive && !self.txn.gateway().mutation(Mutant::UniqueKeyTaken);
                let claimed = UniqueKey { table, index, key: after.key.clone() };
                if is_open && self.claim(&claimed, IfTaken::Fail).await?.is_some() {
                    self.record_contest(table);
                    let error = self.duplicate(table, index, new);
                    // The statement will not release a key that it wrote itself, so do not defer
                    // the check (WRITE-9).
                    if self.shared.pending.contains(&after.key) {
                        return Err(error);
                    }
                    self.shared.pending.contest(after.key.clone(), error)?;
                    self.ctx.changes.note_contested();
                }
                if store::identifies_rows(table, index) {
                    let pending = &self.shared.pending;
                    let is_freed = pending.contains(&after.key) || pending.is_contested(&after.key);
                    changed::record_reuse(&after.key, is_freed, self)?;
                }
            } else if !table.holds_rows(index)
                && store::entry(table, index, old)?.value == after.value
            {
                if standing == EntryState::Entered {
                    self.write_copy((table, index), Some(old), new)?;
                }
                continue;
            } else if standing == EntryState::Duplicate {
                return Err(self.duplicate(table, index, new));
            }
            let mut value = after.value;
            if self.may_have_large((table, index), &value) {
                value = Box::pin(self.store_large(
                    (table, index),
                    (&after.key, value),
                    current.as_ref(),
                ))
                .await?;
            }
            self.write_copy((table, index), None, new)?;
            if position == 0 && notes::is_recorded(self.txn, table) {
                // The row's place depends on whether it contests a key of a later index.
                unrecorded = Some(Box::new((after.key, value)));
                continue;
            }
            self.shared.pending.set(after.key, Some(value))?;
        }
        if let Some(entry) = unrecorded {
            Box::pin(self.record_update(table, (old, new), *entry)).await?;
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
        let key = self.ctx.encoder.key(table, primary(table)?, row)?;
        Ok(pending.contains(&key) && !pending.is_contested(&key))
    }
}

/// Returns a row's key in the primary index.
pub(super) fn row_key(table: &TableDescriptor, row: &[Datum]) -> SqlResult<Bytes> {
    store::entry_key(table, primary(table)?, row)
}

fn primary(table: &TableDescriptor) -> SqlResult<&IndexDescriptor> {
    table.primary().ok_or_else(|| SqlError::internal("table has no primary key"))
}

/// The table's columns at the head of an input row.
pub(super) fn stored_part<'r>(
    table: &TableDescriptor,
    input: &'r [Datum],
) -> SqlResult<&'r [Datum]> {
    let part = input.get(..table.columns.len());
    part.ok_or_else(|| SqlError::internal(format!("a short row of {}", table.name)))
}

/// Returns an input row's leaf index, its leaf, and the row in the leaf's layout.
pub(super) fn lies_in<'l>(
    table: &TableDescriptor,
    leaves: &'l Leaves,
    input: &[Datum],
) -> SqlResult<(usize, &'l Leaf, Vec<Datum>)> {
    let width = table.columns.len();
    let (Some(Datum::Oid(oid)), Some(Datum::Record(row))) =
        (input.get(width), input.get(width + 1))
    else {
        return Err(SqlError::internal(format!("row of {} has no leaf table", table.name)));
    };
    let at = leaves.find(*oid);
    let found = at.and_then(|at| leaves.all.get(at).map(|leaf| (at, leaf)));
    let (at, leaf) = found.ok_or_else(|| SqlError::internal("a row of another table"))?;
    // The row arrived as an untyped record, so restore enum labels from the column types.
    let columns = &leaf.table.columns;
    let typed = |(at, value): (usize, &Datum)| match columns.get(at) {
        Some(column) => column.ty.adopt(value.clone()),
        None => value.clone(),
    };
    Ok((at, leaf, row.iter().enumerate().map(typed).collect()))
}
