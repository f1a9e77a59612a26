//! Trigger execution.
//!
//! - WRITE-TRIGGER-1. The plan lists the triggers to fire ([`sql_plan::WriteRules::fires`]), from
//!   the descriptor of the table that stores the row. Every row write calls [`Run::before`] and
//!   [`Run::after`].
//! - WRITE-TRIGGER-2. BEFORE and INSTEAD OF triggers run as each row is processed. AFTER triggers
//!   are queued ([`crate::changes`]) until the statement ends.
//! - WRITE-TRIGGER-3. As in PostgreSQL, a trigger sees the statement's earlier writes, and the
//!   statement does not see the trigger's. Exposing the writes discards prefetched keys, so it is
//!   done only for functions that use the statement's tables ([`crate::BufferedWrites`]).
//! - WRITE-TRIGGER-4. Modifying a row that a trigger or function has already changed fails
//!   with 27000.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::descriptor::{ColumnId, Deferral, Persistence, TableDescriptor};
use sql_plan::node::MergeAction;
use sql_plan::{BoundTrigger, Node, WriteRules, node};
use sql_rows::{Row, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{Condition, written};

use crate::changes::{ChangeLog, QueuedTrigger, TriggerCall};
use crate::context::Run;
use crate::store;

/// PostgreSQL enforces foreign keys by triggers whose names begin with this text.
const CONSTRAINT_TRIGGERS: &str = "RI_ConstraintTrigger_";

/// Returns the span of a write's table, if that is temporary or unlogged.
fn unlogged_span(node: &Node) -> Option<Range<Bytes>> {
    match node {
        Node::Insert(node::Insert { table, .. })
        | Node::Update(node::Update { table, .. })
        | Node::Delete(node::Delete { table, .. })
        | Node::Merge(node::Merge { table, .. })
            if table.persistence != Persistence::Permanent =>
        {
            Some(row::table_span(table.place()))
        }
        _ => None,
    }
}

/// Returns a write's table, rules and events, in the firing order of BEFORE statement triggers.
/// Returns `None` if the table has no triggers.
fn deeds(node: &Node) -> Option<(&TableDescriptor, &WriteRules, Vec<Event>)> {
    Some(match node {
        Node::Insert(node::Insert { table, .. })
        | Node::Update(node::Update { table, .. })
        | Node::Delete(node::Delete { table, .. })
        | Node::Merge(node::Merge { table, .. })
            if table.triggers.is_empty() =>
        {
            return None;
        }
        Node::Insert(node::Insert { table, rules, on_conflict, .. }) => {
            let may_update = on_conflict.as_ref().is_some_and(|clause| clause.update.is_some());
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

/// True if the table or any leaf has a BEFORE or INSTEAD OF trigger.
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

/// Copies a trigger's result into the visible columns of `row`.
fn adopt(table: &TableDescriptor, row: &mut [Datum], values: Vec<Datum>) {
    let visible = table.columns.iter().zip(row).filter(|(column, _)| !column.hidden);
    for ((_, place), value) in visible.zip(values) {
        *place = value;
    }
}

impl Run<'_> {
    /// Calls a trigger function and returns its result row, if any.
    async fn call(&mut self, firing: TriggerCall<'_>) -> SqlResult<Option<Vec<Datum>>> {
        // The function may flush the writes of earlier rows.
        self.lock_rekeyed().await?;
        self.shared.pending.send_deferred(self.txn, self.ctx.eval.interrupt).await?;
        let mut unwritten = self.shared.pending.lend(Some(firing.table.id));
        let given = self.ctx.routines.fire(self.txn, firing, &mut unwritten).await;
        let back = self.shared.pending.reclaim(unwritten, self.txn).await;
        let given = given?;
        back.map(|()| given)
    }

    /// True if the trigger is enabled and its WHEN condition holds.
    async fn applies(
        &mut self,
        fires: &BoundTrigger,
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

    /// Fires BEFORE and INSTEAD OF row triggers, which may change `new`. Returns false to skip the
    /// row.
    pub(super) async fn before(
        &mut self,
        (table, rules): (&TableDescriptor, &WriteRules),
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
        (table, rules): (&TableDescriptor, &WriteRules),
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
            let firing = TriggerCall { table, trigger, event, old, new: row, shown: None };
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

    /// True if a write takes a deferrable unique key from a row that the transaction may have written.
    fn withdraws_key(&self, table: &TableDescriptor, old: &[Datum], new: Option<&[Datum]>) -> bool {
        let differs = |(id, _): &(ColumnId, bool)| {
            table.position(*id).is_some_and(|at| new.is_none_or(|new| new.get(at) != old.get(at)))
        };
        let mut deferrable = table.maintained().filter(|index| index.deferral != Deferral::Never);
        deferrable.any(|index| index.key.iter().any(differs))
            && (table.primary())
                .and_then(|primary| row::primary_key(table, primary, old).ok())
                .is_some_and(|key| written::known_own_write(self.txn, &key) != Some(None))
    }

    /// Records a written row for constraint checks and AFTER triggers.
    pub(super) async fn after(
        &mut self,
        (table, rules): (&TableDescriptor, &WriteRules),
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) -> SqlResult<()> {
        if old.is_some_and(|old| self.withdraws_key(table, old, new)) {
            self.ctx.changes.note_withdrawn();
        }
        if rules.fires.is_empty() && rules.shows.is_none() {
            return self.ctx.changes.written(table, old, new);
        }
        let event = match (old, new) {
            (None, _) => Event::Insert,
            (Some(_), Some(_)) => Event::Update,
            (Some(_), None) => Event::Delete,
        };
        let constraints = |log: &ChangeLog| log.written(table, old, new);
        Box::pin(self.note_after((table, rules), event, (old, new), constraints)).await?;
        self.ctx.changes.show(rules.shows.as_ref(), event, old, new)
    }

    /// Queues a row's AFTER triggers by name, and calls `constraints` at their place among them.
    pub(super) async fn note_after(
        &mut self,
        (table, rules): (&TableDescriptor, &WriteRules),
        event: Event,
        (old, new): (Option<&[Datum]>, Option<&[Datum]>),
        constraints: impl FnOnce(&ChangeLog) -> SqlResult<()> + Send,
    ) -> SqlResult<()> {
        let mut constraints = Some(constraints);
        for fires in rules.fires.iter().filter(|fires| fires.event == event) {
            let trigger = &table.triggers[fires.at];
            if let Some(note) = constraints.take_if(|_| trigger.name.as_str() > CONSTRAINT_TRIGGERS)
            {
                note(self.ctx.changes)?;
            }
            if trigger.is_row
                && trigger.timing == Timing::After
                && self.applies(fires, table, old, new).await?
            {
                let old = old.map(Box::from);
                let new = new.map(Box::from);
                let trigger = trigger.oid;
                self.ctx.changes.fire(QueuedTrigger {
                    table: table.id,
                    trigger,
                    event,
                    old,
                    new,
                })?;
            }
        }
        constraints.map_or(Ok(()), |note| note(self.ctx.changes))
    }

    /// Fires BEFORE statement triggers, before the statement reads anything.
    pub(crate) async fn begin_write(&mut self, node: &Node) -> SqlResult<()> {
        self.txn.require(Condition::DurableOutside(unlogged_span(node)));
        if self.must_choose_lock(node) {
            Box::pin(self.choose_lock(node)).await?;
        }
        if calls_for_rows(node) {
            self.shared.pending.keep_own();
        }
        let Some((table, rules, events)) = deeds(node) else { return Ok(()) };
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
        rules: &WriteRules,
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
            let firing = TriggerCall { table, trigger, event, old: None, new: None, shown: None };
            self.call(firing).await?;
        }
        Ok(())
    }

    /// Queues AFTER statement triggers, once all rows are written.
    pub(crate) async fn end_write(&mut self, node: &Node) -> SqlResult<()> {
        if !self.shared.superseded.0.is_empty() {
            Box::pin(super::old_versions::check(node, self)).await?;
        }
        let Some((table, rules, events)) = deeds(node) else { return Ok(()) };
        for event in events.into_iter().rev() {
            for fires in rules.fires.iter().filter(|fires| fires.event == event) {
                let trigger = &table.triggers[fires.at];
                if !trigger.is_row
                    && trigger.timing == Timing::After
                    && self.applies(fires, table, None, None).await?
                {
                    let trigger = trigger.oid;
                    let fired =
                        QueuedTrigger { table: table.id, trigger, event, old: None, new: None };
                    self.ctx.changes.fire(fired)?;
                }
            }
        }
        Ok(())
    }

    /// Fails with 27000 if a trigger or function has already changed the row (WRITE-TRIGGER-4).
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
