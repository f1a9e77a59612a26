//! Trigger invocation and the AFTER trigger queue.
//!
//! The executor calls BEFORE and INSTEAD OF triggers as it processes rows (`sql_exec::write`),
//! through `sql_statement::context::routines`. It queues AFTER triggers, which fire in order after
//! the statement's writes, and take turns with its constraints (CONSTRAINTS-6). Referential actions
//! are part of the statement, and their triggers join the end of the queue.
//!
//! - TRIGGERS-1. Each statement in a function drains its own queue. Only deferred triggers remain.
//! - TRIGGERS-2. A statement trigger fires once per table and event, however many internal
//!   statements ran. It fires after all rows and sees them all.
//! - TRIGGERS-3. A trigger dropped in the meantime does not fire.
//! - TRIGGERS-4. A STABLE or IMMUTABLE trigger function does not see the statement's writes, unless
//!   it is deferred.

mod event_triggers;
mod search_trigger;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::Volatility;
use sql_exec::changes::{QueuedTrigger, TransitionTables, TriggerCall, TriggerQueue};
use sql_plan::Plan;
use sql_planner::bind::{self, Environment};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::{Reservation, row_bytes};
use sql_values::stack::{GrowStack, pin_in_place};
use sql_values::types::{Datum, SqlType, Zone};
use txn::db::{Expect, OwnWrites, WithPolicy, WriteView};

use super::StatementContext;
use super::footprint::Footprint;
use super::footprint::plan_writes::may_cascade;
use super::roles::restricted::Restriction;
use super::roles::unattended;
use super::set_config::Clauses;

/// `suppress_redundant_updates_trigger`.
const SUPPRESS: u32 = 1_291;
/// `moddatetime`.
const MODDATETIME: u32 = 15_600;

/// Takes the next queued call if it differs from the running one only in its rows. Such calls share
/// their set-up.
pub(crate) type FollowingRows<'f> = &'f mut (dyn FnMut() -> Option<Arc<QueuedTrigger>> + Send);

/// A queued trigger.
#[derive(Clone)]
pub(crate) struct Pending {
    fired: Arc<QueuedTrigger>,
    /// The number of triggers that the transaction had queued before.
    number: usize,
    /// The role that queued it in the restricted mode (RESTRICTED-3).
    role: Option<u32>,
}

/// Queued triggers and their transition tables.
#[derive(Clone, Default)]
pub(crate) struct PendingTriggers {
    now: VecDeque<Pending>,
    later: Vec<Pending>,
    /// Counts the triggers that the transaction has queued.
    queued: usize,
    /// The role of the restricted statement whose triggers are queued next.
    pub(super) queue_as: Option<u32>,
    /// The roles for which the statement has run restricted referential actions.
    pub(super) restricted_owners: BTreeSet<u32>,
    /// The tables of `later`, and of the deferred triggers of the calling statements.
    deferred_tables: BTreeSet<TableId>,
    shown: BTreeMap<(TableId, Event), Arc<TransitionTables>>,
    begun: BTreeSet<(TableId, Event)>,
    held: Vec<Arc<Reservation>>,
    /// The writes before the statement, if one of its AFTER triggers may be STABLE (TRIGGERS-4).
    view: Option<WriteView>,
}

impl PendingTriggers {
    pub(crate) fn take(&mut self, calls: TriggerQueue) {
        for fired in calls.fired {
            if fired.old.is_none() && fired.new.is_none() {
                // Fire a statement trigger only once, after all rows (TRIGGERS-2).
                let is_same = |known: &QueuedTrigger| {
                    (known.trigger, known.event) == (fired.trigger, fired.event)
                };
                self.now.retain(|known| !is_same(&known.fired));
            }
            let fired = Arc::new(fired);
            let number = self.queued;
            self.now.push_back(Pending { fired, number, role: self.queue_as });
            self.queued += 1;
        }
        for (of, rows) in calls.shown {
            let shown = Arc::make_mut(self.shown.entry(of).or_default());
            shown.old.extend(rows.old);
            shown.new.extend(rows.new);
        }
        self.begun = calls.begun;
        self.held.extend(calls.held.map(Arc::new));
    }

    pub(crate) fn begun(&self) -> &BTreeSet<(TableId, Event)> {
        &self.begun
    }

    pub(super) fn count_queued(&self) -> usize {
        self.queued
    }

    /// Returns the number of the trigger that fires next.
    pub(super) fn next_number(&self) -> Option<usize> {
        self.now.front().map(|next| next.number)
    }

    /// Pops the next trigger, or resets the statement's state if none remains.
    pub(crate) fn next(&mut self) -> Option<Pending> {
        let next = self.now.pop_front();
        if next.is_none() {
            self.view = None;
            self.shown.clear();
            self.begun.clear();
            self.restricted_owners.clear();
            if self.later.is_empty() {
                self.held.clear();
            }
        }
        next
    }

    /// Discards a failed statement's triggers.
    pub(crate) fn forget(&mut self) {
        self.now.clear();
        self.next();
    }

    /// Discards all but the first `count` deferred triggers.
    pub(super) fn rewind(&mut self, count: usize) {
        if self.later.len() > count {
            self.later.truncate(count);
            self.deferred_tables = self.later.iter().map(|it| it.fired.table).collect();
        }
        self.forget();
    }

    /// Requeues deferred triggers.
    pub(crate) fn wake(&mut self) {
        self.now.extend(self.later.drain(..));
        self.now.make_contiguous().sort_by_key(|it| it.number);
        self.deferred_tables.clear();
    }

    pub(crate) fn count_later(&self) -> usize {
        self.later.len()
    }

    /// Returns whether `table` has deferred trigger events.
    pub(crate) fn are_of(&self, table: TableId) -> bool {
        self.deferred_tables.contains(&table)
    }

    /// Returns an empty queue for nested statements.
    pub(crate) fn fork(&self) -> PendingTriggers {
        PendingTriggers {
            deferred_tables: self.deferred_tables.clone(),
            queued: self.queued,
            ..PendingTriggers::default()
        }
    }

    pub(crate) fn join(&mut self, other: PendingTriggers) {
        self.later.extend(other.later);
        self.queued = self.queued.max(other.queued);
        self.deferred_tables.extend(other.deferred_tables);
        self.held.extend(other.held);
    }
}

impl StatementContext<'_> {
    /// Preserves the writes that precede a statement, if its AFTER triggers may need them
    /// (TRIGGERS-4).
    pub(super) fn prepare_after_triggers(&mut self, plan: &Plan) {
        let catalog = &self.open.catalog;
        let tables = plan.tables.iter().filter_map(|(id, _)| catalog.known_by_id(*id)?.relation());
        let triggers = tables.flat_map(|table| &table.triggers);
        let mut after = triggers.filter(|trigger| trigger.timing == Timing::After).peekable();
        // The statements of triggers would otherwise have to refresh the rows that this one locks.
        if after.peek().is_some() && self.open.is_read_committed() {
            self.open.txn.expect(Expect::MoreStatements);
        }
        let may_be_stable = after.any(|trigger| {
            let group = catalog.known_by_id(TableId(trigger.function.group));
            let routine = group.and_then(|group| group.routine(trigger.function.oid));
            routine.is_none_or(|routine| routine.volatility != Volatility::Volatile)
        });
        // The triggers that a referential action will reach are not known yet.
        let is_needed = may_be_stable
            || Footprint::of(plan).map_or_else(|| may_cascade(&plan.root), |it| it.may_cascade);
        if is_needed && self.open.constraints.triggers.view.is_none() {
            self.open.constraints.triggers.view = Some(WriteView::of(&mut self.open.txn));
        }
    }

    /// Fires or defers a queued trigger.
    pub(crate) fn fire_queued(&mut self, pending: Pending) -> GrowStack<'_, SqlResult<()>> {
        GrowStack::with(move || async move {
            let fired = pending.fired.clone();
            let table = self.open.catalog.table_by_id(&mut self.open.txn, fired.table).await?;
            let triggers = table.iter().flat_map(|table| &table.triggers);
            let found = triggers.clone().find(|trigger| trigger.oid == fired.trigger);
            let (Some(table), Some(trigger)) = (&table, found) else { return Ok(()) };
            let constraints = &mut self.open.constraints;
            if let Some(deferral) = trigger.constraint
                && constraints.is_deferred(trigger.oid, deferral)
            {
                let uncharged =
                    constraints.triggers.held.last().map_or(0, |it| it.pool().uncharged());
                let rows = fired.old.iter().chain(&fired.new).map(|row| row_bytes(row));
                let bytes = uncharged.min(rows.sum());
                self.open.call_state.hold_deferred(&self.session.engine.memory, bytes)?;
                constraints.triggers.deferred_tables.insert(fired.table);
                constraints.triggers.later.push(pending);
                return Ok(());
            }
            let shown = match trigger.has_tables() {
                true => constraints.triggers.shown.get(&(table.id, fired.event)).cloned(),
                false => None,
            };
            let firing = TriggerCall {
                table,
                trigger,
                event: fired.event,
                old: fired.old.as_deref(),
                new: fired.new.as_deref(),
                shown: shown.as_deref(),
            };
            let Some(role) = pending.role else {
                return self.call_trigger(&firing, trigger.is_row).await;
            };
            let restriction = Restriction::begin(self, role).await?;
            Box::pin(self.as_role(Some(restriction.role())).call_trigger(&firing, false)).await?;
            restriction.end(self);
            Ok(())
        })
    }

    /// Fires statement triggers for an operation that has no plan.
    #[txn::boxed]
    pub async fn fire_statement(
        &mut self,
        table: &TableDescriptor,
        event: Event,
        timing: Timing,
    ) -> SqlResult<()> {
        for trigger in &table.triggers {
            let is_on = trigger.enabled.fires(self.session.settings.is_replica());
            if is_on && trigger.events.has(event) && trigger.timing == timing && !trigger.is_row {
                if let Some(text) = &trigger.condition {
                    let table = Arc::new(table.clone());
                    if self.session.identity.connected.is_unattended {
                        Box::pin(unattended::check_condition(self, &table, trigger)).await?;
                    }
                    let bind = |environment: &Environment<'_>| {
                        bind::bind_trigger_condition(&table, text, environment)
                    };
                    let condition = self.bind_with(&[], bind).await?;
                    if self.value_of(condition, SqlType::Bool).await? != Datum::Bool(true) {
                        continue;
                    }
                }
                let firing =
                    TriggerCall { table, trigger, event, old: None, new: None, shown: None };
                self.call_trigger(&firing, false).await?;
            }
        }
        Ok(())
    }

    /// Calls a trigger's function between statements. With `takes_more`, the call may go on to the
    /// rows that follow in the queue.
    async fn call_trigger(&mut self, firing: &TriggerCall<'_>, takes_more: bool) -> SqlResult<()> {
        let around = self.calls;
        let within = self.calls.deeper(true)?;
        let _stack = within.reserve(&self.session)?;
        // The function's statements get their own queue (TRIGGERS-1).
        let own = self.open.constraints.fork();
        let mut outside = std::mem::replace(&mut self.open.constraints, own);
        let arguments = self.arguments.take();
        self.calls = within;
        self.calls.pin = outside.triggers.view.as_ref().map(OwnWrites::from);
        self.open.active_tables.push(firing.table.id);
        let running = (firing.table.id, firing.trigger.oid, firing.event, None);
        let follows = move |queue: &PendingTriggers, constraint_has_turn: bool| {
            let is_same = |Pending { fired, role, .. }: &Pending| {
                (fired.table, fired.trigger, fired.event, *role) == running
            };
            takes_more && queue.now.front().is_some_and(is_same) && !constraint_has_turn
        };
        self.calls.is_repeated = follows(&outside.triggers, outside.has_turn());
        let mut following = || {
            if !follows(&outside.triggers, outside.has_turn()) {
                return None;
            }
            outside.triggers.now.pop_front().map(|next| next.fired)
        };
        let done = self.with_policy(OwnWrites::ALL).run_trigger(firing, &mut following).await;
        self.open.active_tables.pop();
        self.calls = around;
        self.arguments = arguments;
        let own = std::mem::replace(&mut self.open.constraints, outside);
        self.open.constraints.join(own);
        done.map(|_| ())
    }

    /// Returns the descriptor to which another transaction's rename has moved a trigger's function,
    /// since this one acquired the table.
    async fn group_after_move(
        &mut self,
        firing: &TriggerCall<'_>,
    ) -> SqlResult<Option<Descriptor>> {
        let catalog = &mut self.open.catalog;
        let txn = &mut self.open.txn;
        if catalog.is_changed(firing.table.id) {
            return Ok(None);
        }
        let table = catalog.committed_descriptor(txn, firing.table.id).await?;
        let Some(table) = table.and_then(Descriptor::into_relation) else { return Ok(None) };
        let trigger = table.triggers.iter().find(|trigger| trigger.oid == firing.trigger.oid);
        let moved = trigger.map(|it| it.function).filter(|it| *it != firing.trigger.function);
        let Some(moved) = moved else { return Ok(None) };
        match catalog.descriptor_by_id(txn, TableId(moved.group)).await? {
            Some(group) if group.routine(moved.oid).is_some() => Ok(Some(group)),
            // The statement has acquired that descriptor before the move.
            _ => Err(sql_catalog_store::store::concurrent_change()),
        }
    }

    /// Runs a trigger function, which returns a row or NULL.
    pub(crate) async fn run_trigger(
        &mut self,
        firing: &TriggerCall<'_>,
        following: FollowingRows<'_>,
    ) -> SqlResult<Datum> {
        let function = firing.trigger.function;
        if search_trigger::FUNCTIONS.contains(&function.oid) {
            // The configuration may be a user's, whose descriptors must be loaded.
            let interrupt = self.session.interrupt;
            return self
                .bind_with(&[], |env| search_trigger::run(firing, env.catalog, interrupt))
                .await;
        }
        if function.oid == MODDATETIME {
            let settings = self.open.assignments.current()?;
            let zone = &settings.as_deref().unwrap_or(self.session.settings).present().time_zone;
            return stamp(firing, self.open.started, Zone::of_setting(zone).unwrap_or(Zone::UTC));
        }
        if function.group == 0 {
            return suppress(firing);
        }
        let id = TableId(function.group);
        let mut group = self.open.catalog.descriptor_by_id(&mut self.open.txn, id).await?;
        if group.as_ref().is_none_or(|group| group.routine(function.oid).is_none()) {
            group = Box::pin(self.group_after_move(firing)).await?;
        }
        let found = group.as_ref().and_then(|group| Some((group, group.routine(function.oid)?)));
        let Some((group, routine)) = found else {
            let text = format!("trigger \"{}\" has no function any more", firing.trigger.name);
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, text));
        };
        let name = group.routine_name();
        let definer = self.enter_routine(group, routine).await?;
        let mut restriction = None;
        if self.session.identity.connected.is_unattended {
            let of = (firing.table, firing.trigger);
            let owner = group.rights.of_routine(routine.oid).owner;
            restriction =
                Box::pin(unattended::for_trigger(self, of, owner, definer.is_some())).await?;
        }
        let row = {
            let role = restriction.as_ref().map(|restriction| restriction.role());
            let mut cx = self.as_role(role.or(definer.as_ref()));
            let _clauses = Clauses::apply(&mut cx, &routine.settings).await?;
            pin_in_place(|| cx.run_for_trigger(routine, name, firing, following)).await?
        };
        restriction.into_iter().for_each(|restriction| restriction.end(self));
        Ok(row)
    }
}

/// Skips an UPDATE that changes nothing.
fn suppress(firing: &TriggerCall<'_>) -> SqlResult<Datum> {
    let violated = |what: &str| {
        let text = format!("suppress_redundant_updates_trigger: must be called {what}");
        Err(SqlError::new(SqlState::new("39P01"), text))
    };
    let (Some(old), Some(new)) = (firing.old, firing.new) else { return violated("on update") };
    if firing.trigger.function.oid != SUPPRESS {
        return Err(SqlError::internal("unknown built-in trigger function"));
    }
    if firing.trigger.timing != Timing::Before {
        return violated("before update");
    }
    if old == new {
        return Ok(Datum::Null);
    }
    let visible = firing.table.columns.iter().zip(new).filter(|(column, _)| !column.hidden);
    Ok(Datum::record(visible.map(|(_, value)| value.clone()).collect()))
}

/// Sets the column that the trigger's argument names to the transaction's time.
fn stamp(firing: &TriggerCall<'_>, now: i64, zone: Zone) -> SqlResult<Datum> {
    let (Some(_), Some(new), Timing::Before, [name]) =
        (firing.old, firing.new, firing.trigger.timing, firing.trigger.arguments.as_slice())
    else {
        let text = "moddatetime: must be fired before UPDATE, for each row, with one column name";
        return Err(SqlError::new(SqlState::new("39P01"), text));
    };
    let table = &firing.table.name;
    let mut row = Vec::new();
    let visible = firing.table.columns.iter().zip(new).filter(|(column, _)| !column.hidden);
    if visible.clone().all(|(column, _)| column.name != *name) {
        let text = format!("\"{table}\" has no attribute \"{name}\"");
        return Err(SqlError::new(SqlState::new("09000"), text));
    }
    for (column, value) in visible {
        row.push(match column.ty {
            _ if column.name != *name => value.clone(),
            SqlType::TimestampTz(_) => Datum::TimestampTz(now).apply_modifier(column.ty, false)?,
            SqlType::Timestamp(_) => {
                Datum::Timestamp(zone.to_local(now)?).apply_modifier(column.ty, false)?
            }
            _ => {
                let text = format!(
                    "attribute \"{name}\" of \"{table}\" must be type TIMESTAMP or TIMESTAMPTZ"
                );
                return Err(SqlError::new(SqlState::new("09000"), text));
            }
        });
    }
    Ok(Datum::record(row))
}
