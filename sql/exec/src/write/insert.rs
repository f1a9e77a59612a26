//! INSERT and ON CONFLICT.

use bytes::Bytes;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::{IndexDescriptor, IndexId, TableDescriptor};
use sql_plan::{Leaf, Leaves, OnConflict, PolicyStage, WriteRules};
use sql_rows::{Row, notes, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::Expect;

use super::global_key::{self, Taken};
use super::ingest::log_change;
use super::policy::Policies;
use super::prefetch::keys_of;
use super::search_entries;
use super::unique::{IfTaken, UniqueKey};
use super::{ahead, shown, xmin};
use crate::context::Run;
use crate::store;

/// An ON CONFLICT clause and, if rows are routed, the target leaf table.
pub(super) struct Conflict<'c> {
    pub(super) clause: &'c OnConflict,
    pub(super) leaf: Option<(&'c Leaf, &'c Leaves)>,
}

impl Run<'_> {
    /// Returns the arbiter index of the table that is written; `None` means every unique index.
    async fn arbiter(&mut self, conflict: &Conflict<'_>) -> SqlResult<Option<IndexId>> {
        let in_table = |index| conflict.leaf.map_or(index, |(leaf, _)| leaf.arbiter);
        if conflict.clause.candidates.is_empty() {
            return Ok(in_table(conflict.clause.index));
        }
        for (index, condition) in &conflict.clause.candidates {
            if self.holds(condition, &[]).await? {
                return Ok(in_table(Some(*index)));
            }
        }
        let text =
            "there is no unique or exclusion constraint matching the ON CONFLICT specification";
        Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, text))
    }

    /// Inserts a row and returns it as written. Returns `None` if ON CONFLICT or a trigger skipped
    /// it.
    pub(super) async fn insert(
        &mut self,
        table: &TableDescriptor,
        mut row: Row,
        (rules, policies): (&WriteRules, Policies<'_>),
        on_conflict: Option<&Conflict<'_>>,
    ) -> SqlResult<Option<Row>> {
        if !self.before((table, rules), Event::Insert, None, Some(&mut row)).await? {
            return Ok(None);
        }
        if table.is_view() {
            return Ok(Some(row));
        }
        self.generate(table, &mut row, rules).await?;
        policies.check(&row, self).await?;
        self.check(table, &row, rules).await?;
        let arbiter = match on_conflict {
            Some(conflict) => self.arbiter(conflict).await?,
            None => None,
        };
        let if_taken = IfTaken::of(on_conflict.map(|conflict| conflict.clause));
        let mut global_values = Vec::new();
        if let Some(keys) = &rules.global_keys {
            global_values = global_key::values_of(keys, table, None, &row)?;
            Box::pin(global_key::lock(&global_values, if_taken, self)).await?;
        }
        if let Some(conflict) = on_conflict
            && let Some((index, key, value)) = self.conflict(table, &row, arbiter, if_taken).await?
        {
            return self
                .resolve(table, index, (key, value), row, (rules, policies), conflict)
                .await;
        }
        if let Some(conflict) = on_conflict
            && !global_values.is_empty()
            && let Some(taken) =
                Box::pin(global_key::find(&global_values, arbiter, if_taken, self)).await?
        {
            return Box::pin(self.resolve_elsewhere(table, taken, &row, policies, conflict)).await;
        }
        if let Some(conflict) = on_conflict
            && table.indexes.iter().any(IndexDescriptor::is_exclusion)
        {
            let named = arbiter.and_then(|id| table.index(id));
            if conflict.clause.update.is_some() && named.is_some_and(IndexDescriptor::is_exclusion)
            {
                let text = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            if Box::pin(search_entries::is_excluded(self, table, &row, arbiter)).await? {
                return Ok(None);
            }
        }
        if std::mem::take(&mut self.shared.locks_row_ahead) {
            Box::pin(ahead::lock_row(self, table, &row)).await?;
        }
        if let Some(arbiter) = arbiter
            && table.indexes.len() > 2
        {
            // A single row has learned only now that it needs its other keys.
            let keys = keys_of(self, table, |index| index.id != arbiter, [(0, &row)]);
            self.prefetch(keys, IfTaken::Fail).await?;
        }
        for index in table.maintained() {
            if !index.is_ordered() {
                search_entries::replace(self, (table, index), [None, Some(&row), None])?;
                continue;
            }
            // An UPDATE inserts a row that changes its partition.
            let xmin = match policies.stage {
                PolicyStage::Updated => xmin::of_update(self.txn, table, index),
                _ => None,
            };
            let mut entry = self.ctx.encoder.entry(table, index, &row, xmin)?;
            // Arbiter indexes were checked above.
            let is_arbiter = on_conflict.is_some() && arbiter.is_none_or(|id| id == index.id);
            // Only its claim shows that the transaction has deleted a key before (MOVES-6).
            let is_open = entry.exclusive
                && match store::is_located(table, index) {
                    true => txn::db::written::may_have_deleted(self.txn, &entry.key, &entry.key),
                    false => !is_arbiter,
                };
            let claimed = UniqueKey { table, index, key: entry.key };
            if is_open && self.claim(&claimed, IfTaken::Fail).await?.is_some() {
                return Err(self.duplicate(table, index, &row));
            }
            if entry.exclusive && store::identifies_rows(table, index) {
                let is_freed = self.shared.pending.contains(&claimed.key);
                crate::changed::record_reuse(&claimed.key, is_freed, self)?;
            }
            if self.may_have_large((table, index), &entry.value) {
                entry.value =
                    Box::pin(self.store_large((table, index), (&claimed.key, entry.value), None))
                        .await?;
            }
            if notes::is_recorded(self.txn, table) && index.id == table.primary_id() {
                entry.value = self.record_insert(entry.value)?;
            }
            self.write_copy((table, index), None, &row)?;
            if index.id == table.primary_id() {
                self.ctx.tenant.note(table, index, (&claimed.key, &[]));
            }
            self.shared.pending.set(claimed.key, Some(entry.value))?;
        }
        if !global_values.is_empty() {
            Box::pin(global_key::check(&global_values, table, &row, self)).await?;
        }
        log_change(self, table, &row)?;
        self.ctx.changes.count(table.id, 1, 1);
        self.check_demands(table, &row, &rules.demands).await?;
        self.after((table, rules), None, Some(&row)).await?;
        Ok(Some(row))
    }

    /// The first arbiter that has the row's key already, with its entry.
    async fn conflict<'t>(
        &mut self,
        table: &'t TableDescriptor,
        row: &Row,
        arbiter: Option<IndexId>,
        if_taken: IfTaken,
    ) -> SqlResult<Option<(&'t IndexDescriptor, Bytes, Bytes)>> {
        // Most tables have one arbiter, whose key needs no list.
        let mut last = None;
        let mut keys = Vec::new();
        for index in table.maintained() {
            if arbiter.is_none_or(|id| id == index.id)
                && let Some(key) = self.ctx.encoder.exclusive_key(table, index, row)?
            {
                keys.extend(last.replace(UniqueKey { table, index, key }));
            }
        }
        if !keys.is_empty() {
            keys.extend(last.take());
            self.prefetch(keys.iter().map(|key| key.clone().of_row(0)).collect(), if_taken).await?;
            // A skipped row must not claim its free keys.
            keys.sort_by_key(|key| !self.is_taken(key));
        }
        for key in keys.into_iter().chain(last) {
            if let Some(value) = self.claim(&key, if_taken).await? {
                return Ok(Some((key.index, key.key, value)));
            }
        }
        Ok(None)
    }

    /// Applies ON CONFLICT to a row of another partition. Returns it in that partition's layout.
    async fn resolve_elsewhere(
        &mut self,
        table: &TableDescriptor,
        Taken { index, place, value }: Taken<'_>,
        proposed: &Row,
        policies: Policies<'_>,
        conflict: &Conflict<'_>,
    ) -> SqlResult<Option<Row>> {
        if conflict.clause.update.is_none() {
            return Ok(None);
        }
        // A statement that names one partition has no right to update another.
        let Some((leaf, leaves)) = conflict.leaf else {
            return Err(self.duplicate(table, index, proposed));
        };
        let there = leaves.find(place.table.id.0);
        let there = &leaves.all[there.ok_or_else(|| SqlError::internal("partition not found"))?];
        let proposed = self.eval_all(&there.row, &shown(leaf, proposed, self)?).await?;
        let conflict = Conflict { clause: conflict.clause, leaf: Some((there, leaves)) };
        let entry = (place.key.clone(), value);
        let rules = (&there.rules, policies.in_leaf(there));
        self.resolve(&there.table, place.index, entry, proposed, rules, &conflict).await
    }

    async fn resolve(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        (key, value): (Bytes, Bytes),
        proposed: Row,
        (rules, policies): (&WriteRules, Policies<'_>),
        conflict: &Conflict<'_>,
    ) -> SqlResult<Option<Row>> {
        let Conflict { clause, leaf } = conflict;
        let Some(assignments) = &clause.update else {
            return Ok(None);
        };
        let (key, value) = if table.holds_rows(index) {
            (key, Some(value))
        } else {
            let key = row::primary_key_of_entry(table, index, &key, &value)?;
            let value = self.locked(&key).await?;
            (key, value)
        };
        if self.shared.pending.contains(&key) {
            return Err(SqlError::new(
                SqlState::CARDINALITY_VIOLATION,
                "ON CONFLICT DO UPDATE command cannot affect row a second time",
            )
            .hint(
                "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
            ));
        }
        let value = value.ok_or_else(|| store::missing_row(table, index))?;
        let existing = self.decode(table, None, &value).await?;
        // The clause's expressions use the column layout of the statement's target table.
        let over: Row = match leaf {
            Some((leaf, _)) => {
                [shown(leaf, &existing, self)?, shown(leaf, &proposed, self)?].concat()
            }
            None => existing.iter().cloned().chain(proposed).collect(),
        };
        policies.at(PolicyStage::ConflictFound).check(&existing, self).await?;
        if let Some(condition) = &clause.condition
            && !self.holds(condition, &over).await?
        {
            self.txn.expect(Expect::UnwrittenRows);
            return Ok(None);
        }
        policies.at(PolicyStage::ConflictUpdate).check(&existing, self).await?;
        let mut row = existing.clone();
        super::assign(&mut row, assignments, &over, leaf.map(|(leaf, _)| leaf), self).await?;
        if let Some((leaf, leaves)) = leaf
            && !self.stays(leaf, leaves, &row).await?
        {
            let text = "invalid ON UPDATE specification";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).detail(
                "The result tuple would appear in a different partition than the original tuple.",
            ));
        }
        if !self.before((table, rules), Event::Update, Some(&existing), Some(&mut row)).await? {
            self.txn.expect(Expect::UnwrittenRows);
            return Ok(None);
        }
        self.generate(table, &mut row, rules).await?;
        policies.at(PolicyStage::Updated).check(&row, self).await?;
        self.replace(table, &existing, &row, rules).await?;
        self.shared.upserted = Some(match leaf {
            Some((leaf, _)) => shown(leaf, &existing, self)?,
            None => existing,
        });
        Ok(Some(row))
    }
}
