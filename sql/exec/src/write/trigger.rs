//! Triggers: functions that are called when rows are written.
//!
//! - G1. Which ones fire the plan says ([`sql_plan::Rules::fires`]), by the descriptor of the table that has the row. No row is written but
//!   by what calls [`Run::before`] and [`Run::after`].
//! - G2. Those BEFORE and INSTEAD OF are called in the row's turn. Those AFTER are noted ([`crate::changes`]), and called when the
//!   statement is done.
//! - G3. What is called sees the rows that the statement has written before, and the statement sees nothing of what is written there: as
//!   in PostgreSQL. The first discards prefetched keys, so it is done only for functions that use the statement's tables
//!   ([`crate::Unwritten`]).
//! - G4. A row that something called has written behind the statement's back is not written over: 27000.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_plan::node::MergeAction;
use sql_plan::{Fires, Node, Rules, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use crate::changes::{Fired, Firing};
use crate::context::Run;
use crate::row::Row;
use crate::store;

/// What a statement does, in the order in which its own triggers fire before it.
fn deeds(node: &Node) -> Option<(&TableDescriptor, &Rules, Vec<Event>)> {
    Some(match node {
        Node::Insert(node::Insert { table, rules, on_conflict, .. }) => {
            let may_update = on_conflict.as_ref().is_some_and(|said| said.update.is_some());
            let events = [Event::Insert, Event::Update];
            (table, rules, events[..1 + usize::from(may_update)].to_vec())
        }
        Node::Update(node::Update { table, rules, .. }) => (table, rules, vec![Event::Update]),
        Node::Delete(node::Delete { table, rules, .. }) => (table, rules, vec![Event::Delete]),
        Node::Merge(node::Merge { table, rules, clauses, .. }) => {
            let does = |event: &Event| {
                clauses.iter().any(|clause| match clause.action {
                    MergeAction::Insert(_) => *event == Event::Insert,
                    MergeAction::Update(_) => *event == Event::Update,
                    MergeAction::Delete => *event == Event::Delete,
                    MergeAction::Nothing => false,
                })
            };
            let all = [Event::Insert, Event::Update, Event::Delete];
            (table, rules, all.into_iter().filter(does).collect())
        }
        _ => return None,
    })
}

/// Something may be called in the turn of one of its rows.
fn calls_for_rows(node: &Node) -> bool {
    let (Node::Insert(node::Insert { table, leaves, .. })
    | Node::Update(node::Update { table, leaves, .. })
    | Node::Delete(node::Delete { table, leaves, .. })
    | Node::Merge(node::Merge { table, leaves, .. })) = node
    else {
        return false;
    };
    let leaves = leaves.iter().flat_map(|leaves| &leaves.all).map(|leaf| &leaf.table);
    let triggers = [table].into_iter().chain(leaves).flat_map(|table| &table.triggers);
    triggers.into_iter().any(|trigger| trigger.timing != Timing::After)
}

/// Puts what a function has made of a row in its place.
fn adopt(table: &TableDescriptor, row: &mut [Datum], values: Vec<Datum>) {
    let visible = table.columns.iter().zip(row).filter(|(column, _)| !column.hidden);
    for ((_, place), value) in visible.zip(values) {
        *place = value;
    }
}

impl Run<'_> {
    /// Calls a trigger's function: what it has made of the row, or none if it gives nothing.
    async fn call(&mut self, firing: Firing<'_>) -> SqlResult<Option<Vec<Datum>>> {
        let mut unwritten = self.shared.pending.lend(Some(firing.table.id));
        let given = self.ctx.routines.fire(self.txn, firing, &mut unwritten).await;
        let back = self.shared.pending.take_back(unwritten, self.txn).await;
        let given = given?;
        back.map(|()| given)
    }

    /// The condition of a trigger holds for a row.
    async fn applies(
        &mut self,
        fires: &Fires,
        table: &TableDescriptor,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<bool> {
        if !table.triggers[fires.at].enabled.fires(self.ctx.changes.is_replica) {
            return Ok(false);
        }
        let Some(when) = &fires.when else { return Ok(true) };
        let nothing = vec![Datum::Null; table.columns.len()];
        let both = [old, new].map(|side| side.unwrap_or(&nothing)).concat();
        self.holds(when, &both).await
    }

    /// Triggers before a row is written, which may change it; or instead of that. False: it is to be left.
    pub(super) async fn before(
        &mut self,
        (table, rules): (&TableDescriptor, &Rules),
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&mut Row>,
    ) -> SqlResult<bool> {
        // A function in the SET list may have changed the row, too.
        if rules.fires.is_empty() && !self.shared.pending.is_touched() {
            return Ok(true);
        }
        Box::pin(self.call_before((table, rules), event, old, new)).await
    }

    async fn call_before(
        &mut self,
        (table, rules): (&TableDescriptor, &Rules),
        event: Event,
        old: Option<&[Datum]>,
        mut new: Option<&mut Row>,
    ) -> SqlResult<bool> {
        for fires in rules.fires.iter().filter(|fires| fires.event == event) {
            let trigger = &table.triggers[fires.at];
            let row = new.as_deref().map(Vec::as_slice);
            if !trigger.is_row
                || trigger.timing == Timing::After
                || !self.applies(fires, table, old, row).await?
            {
                continue;
            }
            let firing = Firing { table, trigger, event, old, new: row, shown: None };
            let Some(values) = self.call(firing).await? else { return Ok(false) };
            if let Some(row) = &mut new {
                adopt(table, row, values);
            }
        }
        if let (Some(old), Some(_)) = (old, table.primary()) {
            self.check_untouched(table, old, event).await?;
        }
        Ok(true)
    }

    /// Takes note of a row that was written, for constraints and for triggers after that.
    pub(super) async fn after(
        &mut self,
        (table, rules): (&TableDescriptor, &Rules),
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<()> {
        self.ctx.changes.written(table, old, new)?;
        if rules.fires.is_empty() && rules.shows.is_none() {
            return Ok(());
        }
        let event = match (old, new) {
            (None, _) => Event::Insert,
            (Some(_), Some(_)) => Event::Update,
            (Some(_), None) => Event::Delete,
        };
        Box::pin(self.note_after((table, rules), event, old, new)).await?;
        self.ctx.changes.show(rules.shows.as_ref(), event, old, new)
    }

    pub(super) async fn note_after(
        &mut self,
        (table, rules): (&TableDescriptor, &Rules),
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<()> {
        for fires in rules.fires.iter().filter(|fires| fires.event == event) {
            let trigger = &table.triggers[fires.at];
            if trigger.is_row
                && trigger.timing == Timing::After
                && self.applies(fires, table, old, new).await?
            {
                let (old, new) = (old.map(Box::from), new.map(Box::from));
                let trigger = trigger.oid;
                self.ctx.changes.fire(Fired { table: table.id, trigger, event, old, new })?;
            }
        }
        Ok(())
    }

    /// Triggers of a statement before it reads anything.
    pub(crate) async fn begin_write(&mut self, node: &Node) -> SqlResult<()> {
        if calls_for_rows(node) {
            self.shared.pending.keep_own();
        }
        let Some((table, rules, events)) = deeds(node) else { return Ok(()) };
        if table.triggers.is_empty() {
            return Ok(());
        }
        for event in events {
            if self.ctx.changes.begin(table.id, event) {
                Box::pin(self.call_first(table, rules, event)).await?;
            }
        }
        Ok(())
    }

    async fn call_first(
        &mut self,
        table: &TableDescriptor,
        rules: &Rules,
        event: Event,
    ) -> SqlResult<()> {
        for fires in rules.fires.iter().filter(|fires| fires.event == event) {
            let trigger = &table.triggers[fires.at];
            if trigger.is_row
                || trigger.timing != Timing::Before
                || !self.applies(fires, table, None, None).await?
            {
                continue;
            }
            let firing = Firing { table, trigger, event, old: None, new: None, shown: None };
            self.call(firing).await?;
        }
        Ok(())
    }

    /// Notes the triggers of a statement that has written all its rows.
    pub(crate) async fn end_write(&mut self, node: &Node) -> SqlResult<()> {
        let Some((table, rules, events)) = deeds(node) else { return Ok(()) };
        if table.triggers.is_empty() {
            return Ok(());
        }
        for event in events.into_iter().rev() {
            for fires in rules.fires.iter().filter(|fires| fires.event == event) {
                let trigger = &table.triggers[fires.at];
                if !trigger.is_row
                    && trigger.timing == Timing::After
                    && self.applies(fires, table, None, None).await?
                {
                    let trigger = trigger.oid;
                    let fired = Fired { table: table.id, trigger, event, old: None, new: None };
                    self.ctx.changes.fire(fired)?;
                }
            }
        }
        Ok(())
    }

    /// 27000 for a row that something called has written (G4).
    pub(super) async fn check_untouched(
        &mut self,
        table: &TableDescriptor,
        old: &[Datum],
        event: Event,
    ) -> SqlResult<()> {
        if !self.shared.pending.is_touched() {
            return Ok(());
        }
        let Some(primary) = table.primary() else { return Ok(()) };
        let key = store::entry_key(table, primary, old)?;
        self.find_written(std::slice::from_ref(&key)).await?;
        if !self.shared.pending.is_foreign(&key) {
            return Ok(());
        }
        let done = if event == Event::Delete { "deleted" } else { "updated" };
        let text = format!(
            "tuple to be {done} was already modified by an operation triggered by the current command"
        );
        let hint = "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.";
        Err(SqlError::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, text).hint(hint))
    }
}
