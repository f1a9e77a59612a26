//! Writes to partitioned and inherited tables. Each row is routed to its leaf table and converted
//! to that table's layout.
//!
//! - LEAVES-1. Assignments, conditions and RETURNING refer to the statement's target table.
//!   Constraints come from the leaf table.
//! - LEAVES-2. An UPDATE that changes a row's partition deletes and reinserts the row. Referencing
//!   foreign keys treat it as the same row (`ChangeLog::moved`).

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing, TriggerDescriptor};
use sql_catalog::partition::key_names;
use sql_plan::{Expr, Leaf, Leaves, OnConflict, Part, PartitionRouting, PolicyStage, WriteRules};
use sql_rows::Row;
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::insert::Conflict;
use super::modify::{lies_in, row_key};
use super::policy::Policies;
use super::shown;
use crate::changed;
use crate::context::Run;
use crate::eval::output;

impl Run<'_> {
    /// Returns the index of the leaf for a new row, given in the target table's layout.
    async fn place_of(
        &mut self,
        table: &TableDescriptor,
        leaves: &Leaves,
        row: &[Datum],
    ) -> SqlResult<usize> {
        let Some(division) = &leaves.division else {
            // Without partitioning, the row goes to the target table itself.
            let own = leaves.find(table.id.0);
            return own.ok_or_else(|| SqlError::internal("a new row without a table"));
        };
        let mut division = division;
        loop {
            let key = self.eval_all(&division.key, row).await?;
            let part = division.table.family.place(&key).and_then(|at| division.parts.get(at));
            match part {
                Some(Part::Leaf(at)) => return Ok(*at),
                Some(Part::Division(below)) => division = below,
                None => return Err(self.no_partition(division, &key)),
            }
        }
    }

    /// Builds the error for a row that matches no partition (23514).
    fn no_partition(&self, division: &PartitionRouting, key: &[Datum]) -> SqlError {
        let types = division.key.iter().map(Expr::ty);
        let shown = key.iter().zip(types).map(|(value, ty)| match value {
            Datum::Null => "null".to_owned(),
            value => output(self.ctx, value, ty).unwrap_or_default(),
        });
        let shown = shown.collect::<Vec<_>>().join(", ");
        let table = &division.table;
        let names = key_names(&division.table);
        let text = format!("no partition of relation \"{}\" found for row", table.name);
        let about = ErrorObject {
            schema: Some(table.schema.clone()),
            table: Some(table.name.clone()),
            ..ErrorObject::default()
        };
        SqlError::new(SqlState::CHECK_VIOLATION, text)
            .detail(format!("Partition key of the failing row contains ({names}) = ({shown})."))
            .about(about)
    }

    /// True if a changed row still belongs to `leaf`.
    pub(super) async fn stays(
        &mut self,
        leaf: &Leaf,
        leaves: &Leaves,
        row: &[Datum],
    ) -> SqlResult<bool> {
        let Some(division) = &leaves.division else { return Ok(true) };
        let to = self.place_of(&division.table, leaves, &shown(leaf, row, self)?).await?;
        Ok(leaves.all[to].table.id == leaf.table.id)
    }

    /// Fails if a BEFORE trigger moved a new row out of its partition: with 23514 for the
    /// partition's own trigger, or 0A000 for one inherited from the parent.
    async fn check_not_moved(
        &mut self,
        leaf: &Leaf,
        leaves: &Leaves,
        row: &[Datum],
    ) -> SqlResult<()> {
        let changes = |trigger: &&TriggerDescriptor| {
            trigger.is_row && trigger.timing == Timing::Before && trigger.events.has(Event::Insert)
        };
        let Some(trigger) = leaf.table.triggers.iter().rev().find(changes) else { return Ok(()) };
        if Box::pin(self.stays(leaf, leaves, row)).await? {
            return Ok(());
        }
        if trigger.parent.is_none() {
            return Err(self.outside_partition(&leaf.table, row)?);
        }
        let text =
            "moving row to another partition during a BEFORE FOR EACH ROW trigger is not supported";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text).detail(format!(
            "Before executing trigger \"{}\", the row was to be in partition \"{}.{}\".",
            trigger.name, leaf.table.schema, leaf.table.name
        )))
    }

    /// Routes a new row and converts it to its leaf's layout.
    pub(crate) async fn placed<'l>(
        &mut self,
        table: &TableDescriptor,
        leaves: &'l Leaves,
        row: &[Datum],
    ) -> SqlResult<(&'l Leaf, Row)> {
        let leaf = &leaves.all[self.place_of(table, leaves, row).await?];
        Ok((leaf, self.eval_all(&leaf.row, row).await?))
    }

    /// Inserts a row into its leaf. Returns it in the target table's layout, with the extra slots.
    pub(super) async fn insert_among(
        &mut self,
        table: &TableDescriptor,
        leaves: &Leaves,
        row: &[Datum],
        rules: &WriteRules,
        on_conflict: Option<&OnConflict>,
    ) -> SqlResult<Option<Row>> {
        self.check_partition(table, row, rules).await?;
        let (leaf, placed) = self.placed(table, leaves, row).await?;
        let conflict = on_conflict.map(|clause| Conflict { clause, leaf: Some((leaf, leaves)) });
        let policies = Policies::of(table, rules, PolicyStage::Inserted).in_leaf(leaf);
        let written =
            self.insert(&leaf.table, placed, (&leaf.rules, policies), conflict.as_ref()).await?;
        let Some(written) = written else { return Ok(None) };
        // A conflict on a global key may have updated a row of another partition.
        let leaf = match self.shared.upserted.as_ref().and_then(|old| old.get(leaf.places.len())) {
            Some(Datum::Oid(oid)) => leaves.find(*oid).map_or(leaf, |at| &leaves.all[at]),
            _ => leaf,
        };
        self.check_not_moved(leaf, leaves, &written).await?;
        let shown = shown(leaf, &written, self)?;
        self.check_demands(table, &shown, &rules.demands).await?;
        Ok(Some(shown))
    }

    /// Updates the row that an input row begins with, as [`Run::update`] does.
    pub(super) async fn update_among(
        &mut self,
        table: &TableDescriptor,
        leaves: &Leaves,
        mut input: Row,
        assignments: &[(usize, Expr)],
        rules: &WriteRules,
    ) -> SqlResult<Option<Row>> {
        let (at, leaf, old) = lies_in(table, leaves, &input)?;
        let own = (&*leaf.table, &leaf.rules);
        if self.is_left(own.0, &old).await? {
            return Ok(None);
        }
        let mut new = old.clone();
        super::assign(&mut new, assignments, &input, Some(leaf), self).await?;
        if !self.before(own, Event::Update, Some(&old), Some(&mut new)).await? {
            return Ok(None);
        }
        let mut now = shown(leaf, &new, self)?;
        let to = match &leaves.division {
            Some(_) => self.place_of(table, leaves, &now).await?,
            None => at,
        };
        self.check_partition(table, &now, rules).await?;
        let policies = Policies::of(table, rules, PolicyStage::Updated).in_leaf(&leaves.all[to]);
        if to == at {
            self.generate(&leaf.table, &mut new, &leaf.rules).await?;
            policies.check(&new, self).await?;
            self.replace(&leaf.table, &old, &new, &leaf.rules).await?;
            now = shown(leaf, &new, self)?;
        } else {
            let there = &leaves.all[to];
            let placed = self.eval_all(&there.row, &now).await?;
            if !self.before(own, Event::Delete, Some(&old), None).await? {
                return Ok(None);
            }
            self.remove_entries(&leaf.table, &old).await?;
            changed::record_move(&leaf.table, (&row_key(&leaf.table, &old)?, None), self)?;
            self.note_after(own, Event::Delete, (Some(&old), None), |_| Ok(())).await?;
            let shows = leaf.rules.shows.as_ref();
            self.ctx.changes.show(shows, Event::Update, Some(&old), None)?;
            let rules = WriteRules { shows: None, ..there.rules.clone() };
            // A BEFORE INSERT trigger may suppress the row.
            let Some(written) = self.insert(&there.table, placed, (&rules, policies), None).await?
            else {
                return Ok(None);
            };
            let shows = there.rules.shows.as_ref();
            self.ctx.changes.show(shows, Event::Update, None, Some(&written))?;
            self.ctx.changes.moved((&leaf.table, &old), (&there.table, &written))?;
            now = shown(there, &written, self)?;
        }
        self.check_demands(table, &now, &rules.demands).await?;
        input.splice(..now.len(), now);
        Ok(Some(input))
    }

    /// Deletes the row that an input row begins with, as [`Run::delete`] does.
    pub(super) async fn delete_among(
        &mut self,
        table: &TableDescriptor,
        leaves: &Leaves,
        input: Row,
    ) -> SqlResult<Option<Row>> {
        let (_, leaf, old) = lies_in(table, leaves, &input)?;
        let own = (&*leaf.table, &leaf.rules);
        if self.is_left(own.0, &old).await?
            || !self.before(own, Event::Delete, Some(&old), None).await?
        {
            return Ok(None);
        }
        self.remove_entries(&leaf.table, &old).await?;
        self.after(own, Some(&old), None).await?;
        Ok(Some(input))
    }
}
