//! Writes to a table whose rows others have: each row is taken to the table that it belongs to, as a row of that one.
//!
//! - L1. What a statement says is about the table that it names: assignments, conditions, RETURNING. What a row must satisfy
//!   is about the table that it lies in.
//! - L2. An UPDATE that gives a row another partition deletes it there and inserts it here. For constraints of others it is
//!   the same row (`ChangeLog::moved`).

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing, TriggerDescriptor};
use sql_catalog::partition::key_names;
use sql_plan::{Division, Expr, Leaf, Leaves, OnConflict, Part, Rules};
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::insert::Conflict;
use super::shown;
use crate::context::Run;
use crate::eval::output;
use crate::row::Row;

/// The leaf that an input row lies in, and what it is there.
fn lies_in<'l>(
    table: &TableDescriptor,
    leaves: &'l Leaves,
    input: &[Datum],
) -> SqlResult<(usize, &'l Leaf, Vec<Datum>)> {
    let width = table.columns.len();
    let (Some(Datum::Oid(oid)), Some(Datum::Record(row))) =
        (input.get(width), input.get(width + 1))
    else {
        return Err(SqlError::internal(format!("a row of {} that lies nowhere", table.name)));
    };
    let at = leaves.find(*oid);
    let found = at.and_then(|at| leaves.all.get(at).map(|leaf| (at, leaf)));
    let (at, leaf) = found.ok_or_else(|| SqlError::internal("a row of another table"))?;
    // On its way here it was a row without a type: the labels of enums are the table's to say.
    let columns = &leaf.table.columns;
    let typed = |(at, value): (usize, &Datum)| match columns.get(at) {
        Some(column) => column.ty.adopt(value.clone()),
        None => value.clone(),
    };
    Ok((at, leaf, row.iter().enumerate().map(typed).collect()))
}

impl Run<'_> {
    /// The place among the leaves of a new row, as the table has it that the statement names.
    async fn place_of(
        &mut self,
        table: &TableDescriptor,
        leaves: &Leaves,
        row: &[Datum],
    ) -> SqlResult<usize> {
        let Some(division) = &leaves.division else {
            // It stays where it is written.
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

    /// 23514.
    fn no_partition(&self, division: &Division, key: &[Datum]) -> SqlError {
        let types = division.key.iter().map(Expr::ty);
        let shown = key.iter().zip(types).map(|(value, ty)| match value {
            Datum::Null => "null".to_owned(),
            value => output(self.ctx, value, ty).unwrap_or_default(),
        });
        let shown = shown.collect::<Vec<_>>().join(", ");
        let (table, names) = (&division.table, key_names(&division.table));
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

    /// A row that has changed still belongs to its leaf.
    pub(super) async fn stays(
        &mut self,
        leaf: &Leaf,
        leaves: &Leaves,
        row: &[Datum],
    ) -> SqlResult<bool> {
        let Some(division) = &leaves.division else { return Ok(true) };
        let to = self.place_of(&division.table, leaves, &shown(leaf, row)).await?;
        Ok(leaves.all[to].table.id == leaf.table.id)
    }

    /// 23514 for a new row that a trigger of its partition has given another one; 0A000 if it is one of the whole.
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

    /// What a new row is in its leaf.
    pub(super) async fn placed<'l>(
        &mut self,
        table: &TableDescriptor,
        leaves: &'l Leaves,
        row: &[Datum],
    ) -> SqlResult<(&'l Leaf, Row)> {
        let leaf = &leaves.all[self.place_of(table, leaves, row).await?];
        Ok((leaf, self.eval_all(&leaf.row, row).await?))
    }

    /// Inserts a row of the table that the statement names. Gives it as written, with the slots behind it.
    pub(super) async fn insert_among(
        &mut self,
        table: &TableDescriptor,
        leaves: &Leaves,
        row: &[Datum],
        rules: &Rules,
        on_conflict: Option<&OnConflict>,
    ) -> SqlResult<Option<Row>> {
        self.check_partition(table, row, rules).await?;
        let (leaf, placed) = self.placed(table, leaves, row).await?;
        let conflict = on_conflict.map(|said| Conflict { said, leaf: Some((leaf, leaves)) });
        let written = self.insert(&leaf.table, placed, &leaf.rules, conflict.as_ref()).await?;
        let Some(written) = written else { return Ok(None) };
        self.check_not_moved(leaf, leaves, &written).await?;
        let shown = shown(leaf, &written);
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
        rules: &Rules,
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
        let mut now = shown(leaf, &new);
        let to = match &leaves.division {
            Some(_) => self.place_of(table, leaves, &now).await?,
            None => at,
        };
        self.check_partition(table, &now, rules).await?;
        if to == at {
            self.generate(&leaf.table, &mut new, &leaf.rules).await?;
            self.replace(&leaf.table, &old, &new, &leaf.rules).await?;
            now = shown(leaf, &new);
        } else {
            let there = &leaves.all[to];
            let placed = self.eval_all(&there.row, &now).await?;
            if !self.before(own, Event::Delete, Some(&old), None).await? {
                return Ok(None);
            }
            self.remove_entries(&leaf.table, &old).await?;
            self.note_after(own, Event::Delete, Some(&old), None).await?;
            let shows = leaf.rules.shows.as_ref();
            self.ctx.changes.show(shows, Event::Update, Some(&old), None)?;
            let rules = Rules { shows: None, ..there.rules.clone() };
            // A trigger may have taken it away.
            let Some(written) = self.insert(&there.table, placed, &rules, None).await? else {
                return Ok(None);
            };
            let shows = there.rules.shows.as_ref();
            self.ctx.changes.show(shows, Event::Update, None, Some(&written))?;
            self.ctx.changes.moved((&leaf.table, &old), (&there.table, &written))?;
            now = shown(there, &written);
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
