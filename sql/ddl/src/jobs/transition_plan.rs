//! Plans an online ALTER TABLE from the old and new descriptors and the notes of a dry run
//! (`DryRun`). A *carrier* is a shadow column that holds a column's future values. This module
//! does no I/O; `transition` executes the plan.
//!
//! ```text
//!  before   t (a int primary key, b text), index on (b)
//!           ALTER TABLE t ALTER a TYPE uuid USING f(a), ADD CHECK (b <> '')
//!  during   t (a, b, carrier 0 = f(a), mark)
//!           building: primary index on (carrier 0), index on (b) pointing to it
//!           to validate: b <> '', carrier 0 not NULL
//!  after    t (a uuid primary key, stored as carrier 0; b); the built indexes keep their IDs
//! ```

use sql_catalog::descriptor::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use sql_catalog::descriptor::layout::{Layout, MARK, ShadowColumn, Transition};
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Deferral, IndexDescriptor, IndexId, TableDescriptor,
};
use sql_statement::dry_run::{DryRun, Origin, shadow_column_name};
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use crate::columns::MAX_COLUMNS;

/// The plan for a transition.
pub(super) struct TransitionPlan {
    /// The old descriptor plus shadow columns, indexes being built and transition state.
    pub(super) during: TableDescriptor,
    /// The foreign keys that writers obey meanwhile. They have no oids of their own yet.
    pub(super) foreign_keys: Vec<ForeignKeyDescriptor>,
    /// For each built index, its position in the final descriptor; `None` if it only detects
    /// duplicates.
    pub(super) becomes: Vec<Option<usize>>,
    /// Pairs of a column and its shadow column.
    pub(super) moved: Vec<(ColumnId, ColumnId)>,
}

/// How to migrate rows to the new schema.
pub(super) enum Strategy {
    /// The rows already conform.
    Nothing,
    /// Online, in a job.
    Job(Box<TransitionPlan>),
    /// Offline, with other writers blocked.
    Alone,
}

struct Planner<'p> {
    before: &'p TableDescriptor,
    after: &'p TableDescriptor,
    notes: &'p DryRun,
    form: TransitionPlan,
    transition: Transition,
    /// Existing rows need a backfill.
    lacks_values: bool,
}

/// The time zone and the time in which shadow columns are computed.
pub(super) type Clock<'c> = (&'c str, Option<i64>);

/// Plans the migration from `before` to `after`. No row may have `mark` yet.
pub(super) fn plan(
    before: &TableDescriptor,
    after: &TableDescriptor,
    notes: &DryRun,
    mark: i64,
    (time_zone, time): Clock<'_>,
) -> SqlResult<Strategy> {
    // Such a column has no stored values for a job to convert or to validate.
    let [had, mut has] =
        [before, after].map(|it| it.columns.iter().filter(|it| it.is_computed_on_read));
    if has.any(|column| !had.clone().any(|known| known == column)) {
        return Ok(Strategy::Alone);
    }
    let during = TableDescriptor {
        next_column: after.next_column,
        next_index: after.next_index,
        layout: Layout { next_hidden: after.layout.next_hidden, ..before.layout.clone() },
        ..before.clone()
    };
    let form =
        TransitionPlan { during, foreign_keys: Vec::new(), becomes: Vec::new(), moved: Vec::new() };
    let transition = Transition {
        time_zone: time_zone.to_owned(),
        time,
        next_column: before.next_column,
        next_hidden: before.layout.next_hidden,
        ..Transition::default()
    };
    let mut planner = Planner { before, after, notes, form, transition, lacks_values: false };
    planner.carry_values();
    planner.carry_hidden()?;
    // A job cannot validate an exclusion constraint.
    if after.indexes.iter().any(|index| index.is_exclusion() && planner.lacks(index)) {
        return Ok(Strategy::Alone);
    }
    planner.build_indexes();
    planner.demand_not_null();
    // A column added and dropped in one statement would leak its sequence.
    let stay = notes.values.iter().all(|value| after.position(value.column.id).is_some());
    if notes.is_beyond_jobs || !stay || !planner.demand_checks()? || !planner.demand_foreign_keys()
    {
        return Ok(Strategy::Alone);
    }
    let Planner { mut form, mut transition, lacks_values, .. } = planner;
    if lacks_values || !form.during.building.is_empty() {
        transition.mark = Some(mark);
        let column = ColumnDescriptor::new(MARK, "mark of a transition", SqlType::Int8);
        form.during.columns.push(ColumnDescriptor {
            hidden: true,
            generated: Some(mark.to_string()),
            ..column
        });
    } else if transition.not_null.is_empty()
        && transition.checks.is_empty()
        && form.foreign_keys.is_empty()
    {
        return Ok(Strategy::Nothing);
    }
    if form.during.used_column_ids() > MAX_COLUMNS {
        return Ok(Strategy::Alone);
    }
    form.during.layout.transition = Some(Box::new(transition));
    Ok(Strategy::Job(Box::new(form)))
}

impl Planner<'_> {
    /// Returns the column that holds the future values of `id` during the transition.
    fn source(&self, id: ColumnId) -> ColumnId {
        let moved = self.form.moved.iter().find(|(own, _)| *own == id);
        moved.map_or(id, |(_, shadow)| *shadow)
    }

    /// Adds a shadow column, which uses the column's own ID if that is new and a fresh ID
    /// otherwise.
    fn carry(&mut self, column: &ColumnDescriptor, shown: &str, text: String) -> ColumnId {
        let during = &mut self.form.during;
        let mut id = column.id;
        if during.position(id).is_some() {
            id = during.take_hidden_id();
        }
        during.columns.push(ColumnDescriptor {
            id,
            name: shadow_column_name(self.transition.shadow_columns.len()),
            hidden: true,
            not_null: false,
            generated: Some(text),
            ..column.clone()
        });
        self.transition.shadow_columns.push(ShadowColumn { column: id, shown: shown.to_owned() });
        id
    }

    fn move_to(&mut self, column: ColumnId, shadow: ColumnId) {
        self.lacks_values = true;
        self.form.moved.retain(|(own, _)| *own != column);
        self.form.moved.extend((column != shadow).then_some((column, shadow)));
    }

    /// Adds shadow columns for the values that the statement assigns.
    fn carry_values(&mut self) {
        for value in &self.notes.values {
            let shadow = self.carry(&value.column, &value.column.name, value.text.clone());
            // For these origins, the shadow column exists only for expressions to read.
            if !matches!(value.origin, Origin::Constant | Origin::Same) {
                self.move_to(value.column.id, shadow);
            }
        }
    }

    /// Adds shadow columns for a new hidden key and for index expressions over changed columns.
    fn carry_hidden(&mut self) -> SqlResult<()> {
        let moved = self.form.moved.iter().filter_map(|(own, _)| self.notes.values_of(*own).next());
        let changed: Vec<String> = moved.map(|(at, _)| shadow_column_name(at)).collect();
        for column in self.after.columns.iter().filter(|column| column.hidden) {
            let text = match (&self.after.generation(column), &column.default) {
                (Some(text), _) => Some(self.notes.over_shadow_columns(self.after, text)?)
                    .filter(|text| changed.iter().any(|name| reads(text, name))),
                (None, default) => {
                    default.clone().filter(|_| self.before.position(column.id).is_none())
                }
            };
            if let Some(text) = text {
                let shadow = self.carry(column, &self.after.display_name(column), text);
                self.move_to(column.id, shadow);
            }
        }
        Ok(())
    }

    fn key(&self, index: &IndexDescriptor) -> Vec<(ColumnId, bool)> {
        index.key.iter().map(|(id, descending)| (self.source(*id), *descending)).collect()
    }

    /// Returns the columns that hold the future values of the INCLUDE columns, if an index stores them.
    fn copied(&self, index: &IndexDescriptor) -> Vec<ColumnId> {
        let stored = index.include.iter().filter(|_| self.after.has_copies(index));
        stored.map(|id| self.source(*id)).collect()
    }

    /// Returns whether no existing index has this index's future keys.
    fn lacks(&self, index: &IndexDescriptor) -> bool {
        let is_it = |known: &IndexDescriptor| {
            known.key == self.key(index)
                && known.buckets == index.buckets
                && match (&known.shards, &index.shards) {
                    (Some(known), Some(wanted)) => known.places_as(wanted),
                    (known, wanted) => known == wanted,
                }
                && self.copied(index).iter().all(|id| self.before.is_copied(known, *id))
        };
        !self.before.index(index.id).is_some_and(is_it)
    }

    /// Plans the missing indexes, or all if the primary index changes, since entries contain its
    /// key.
    fn build_indexes(&mut self) {
        let moves_rows = self.after.primary().is_some_and(|primary| self.lacks(primary));
        self.transition.moves_rows = moves_rows;
        for (at, index) in self.after.indexes.iter().enumerate() {
            let is_lacking = self.lacks(index);
            if is_lacking || moves_rows {
                self.build(index, index.unique, Some(at));
            }
            // A deferrable index does not detect duplicates by itself.
            if is_lacking && index.deferral != Deferral::Never {
                self.build(index, true, None);
            }
        }
    }

    fn build(&mut self, index: &IndexDescriptor, unique: bool, becomes: Option<usize>) {
        let id = IndexId(self.form.during.next_index);
        let key = self.key(index);
        let include = self.copied(index);
        self.form.during.next_index += 1;
        self.form.during.building.push(IndexDescriptor {
            unique,
            partial: index.partial,
            predicate_buckets: index.predicate_buckets,
            canonical_keys: index.canonical_keys,
            has_terms: index.has_terms,
            stores_include: !include.is_empty(),
            include,
            nulls_equal: index.nulls_equal,
            buckets: index.buckets,
            shards: index.shards.clone(),
            method: index.method,
            classes: index.classes.clone(),
            exclusion: index.exclusion.clone(),
            ..IndexDescriptor::new(id, index.oid, &index.name, key)
        });
        self.form.becomes.push(becomes);
    }

    fn demand_not_null(&mut self) {
        for column in self.after.columns.iter().filter(|column| column.not_null && !column.hidden) {
            let source = self.source(column.id);
            let is_known = match self.before.position(source) {
                Some(at) => self.before.columns[at].not_null,
                None => source == column.id && column.missing.is_some(),
            };
            if !is_known {
                self.transition.not_null.push(source);
            }
        }
    }

    /// Plans check validation. Returns false if a whole-row reference reads a changing column.
    fn demand_checks(&mut self) -> SqlResult<bool> {
        for check in
            self.after.checks.iter().filter(|check| self.notes.checks.contains(&check.name))
        {
            let text = self.notes.over_shadow_columns(self.after, &check.expr)?;
            let mut changed =
                check.columns.iter().filter_map(|id| self.notes.values_of(*id).next());
            if !changed.all(|(at, _)| reads(&text, &shadow_column_name(at))) {
                return Ok(false);
            }
            self.transition.checks.push((check.name.clone(), text));
        }
        Ok(true)
    }

    /// Returns whether the change preserves the values of these columns.
    fn stay_equal(&self, columns: &[ColumnId]) -> bool {
        let mut values = columns.iter().flat_map(|id| self.notes.values_of(*id));
        values.all(|(_, value)| matches!(value.origin, Origin::Same | Origin::Equal))
    }

    /// True iff a column is new, and NULL in all rows.
    fn is_empty(&self, id: ColumnId) -> bool {
        let last = self.notes.values_of(id).next();
        last.is_some_and(|(_, value)| {
            matches!(value.origin, Origin::Constant) && value.column.missing.is_none()
        })
    }

    /// Plans foreign key validation. Returns false if a referenced key changes or is new, because
    /// writers could not look it up during the transition.
    fn demand_foreign_keys(&mut self) -> bool {
        let before = self.before;
        let after = self.after;
        let is_noted = |table, oid| self.notes.foreign_keys.contains(&(table, oid));
        // Partitions have their own copies of the foreign key recorded here.
        let is_referred = self.notes.foreign_keys.iter().any(|(table, _)| *table != after.id);
        let mut references =
            after.references.iter().filter(|known| is_referred || is_noted(known.table, known.oid));
        if !references.all(|known| self.stay_equal(&known.columns)) {
            return false;
        }
        for key in after.foreign_keys.iter().filter(|key| is_noted(after.id, key.oid)) {
            let held =
                before.foreign_keys.iter().any(|known| known.oid == key.oid && known.validated);
            let mut empty = key.columns.iter().map(|id| self.is_empty(*id));
            let refers_to_nothing =
                if key.match_full { empty.all(|is| is) } else { empty.any(|is| is) };
            if held && self.stay_equal(&key.columns) || refers_to_nothing {
                continue;
            }
            let is_target =
                |index: &IndexDescriptor| index.oid == key.target_index && !self.lacks(index);
            if key.target == after.id && !after.indexes.iter().any(is_target) {
                return false;
            }
            self.form.foreign_keys.push(ForeignKeyDescriptor {
                columns: key.columns.iter().map(|id| self.source(*id)).collect(),
                // Run no referential actions for a change that may still be reverted.
                on_delete: ReferentialAction::NoAction,
                on_update: ReferentialAction::NoAction,
                set_columns: Vec::new(),
                validated: false,
                parent: None,
                ..key.clone()
            });
        }
        true
    }
}

/// Returns whether an expression mentions a shadow column.
fn reads(text: &str, shadow: &str) -> bool {
    text.contains(&format!("\"{shadow}\""))
}
