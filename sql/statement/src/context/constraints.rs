//! Enforces foreign keys, deferrable unique constraints and exclusion constraints.
//!
//! Writes record the constrained keys that they add or remove (`sql_exec::changes`). At statement
//! end, internal queries check them in the same transaction. Writes by referential actions such as
//! CASCADE join the end of the queue, until it is empty. Deferred checks wait for the commit or SET
//! CONSTRAINTS.
//!
//! - CONSTRAINTS-1. A check tests the current rows, not the recorded change, so a stale record is
//!   harmless.
//! - CONSTRAINTS-2. Checks are reads of the transaction, so deleting a key and concurrently
//!   referencing it cannot both serialize. The FOR KEY SHARE lock only turns that conflict into a
//!   wait. Below SERIALIZABLE, the lock protects the key, and unlocked reads are validated at
//!   commit (`Condition::Unchanged`).
//! - CONSTRAINTS-3. Only checks are deferred. Referential actions and RESTRICT run at statement
//!   end.
//! - CONSTRAINTS-4. Locks can be lost and clocks can differ. At READ COMMITTED, a removed key is
//!   therefore fenced or written as an intent, and referencing rows are read at a later timestamp
//!   (ISOLATION-5). If that is impossible, the commit validates that none remain, even after an
//!   action.
//! - CONSTRAINTS-5. A key of a GLOBAL table is not locked, because that would leave the region.
//!   Both sides' commits validate their checks instead, at every isolation level. A change of
//!   locality waits for the table's readers, so both sides agree on the method. The keys of a
//!   distributed database's reference tables are locked through their `proxies`.
//! - CONSTRAINTS-6. Constraints and AFTER triggers take turns in the order in which the rows queued
//!   them. The changes between two triggers form one batch. A check that only reads first tries all
//!   its turns at once: if it passes, a trigger could break it only by a write that is checked too.

mod actions;
mod constraint_keys;
mod derived_constraints;
pub(super) mod moved;
pub(super) mod parents;
mod proxies;
mod queries;
pub(super) mod queue;
mod removals;
mod stale;
mod strays;
mod unique;
mod without_actions;

use std::sync::Arc;

use smallvec::SmallVec;
use sql_catalog::descriptor::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use sql_catalog::descriptor::locality::TableLocality;
use sql_catalog::descriptor::{
    ColumnId, Deferral, Descriptor, IndexDescriptor, TableDescriptor, TableId,
};
use sql_catalog_store::level::Level;
use sql_catalog_store::store::TableUse;
use sql_exec::changes::{AffectedConstraint, ConstraintChanges, Side};
use sql_exec::exclusion::ExclusionCheck;
use sql_parse::Name;
use sql_rows::OrSql;
use sql_values::error::{ErrorObject, RetryReason, SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat};
use txn::Mutant;
use txn::db::{Flush, Isolation};

use self::actions::{by_partition, conditions, listed, most_listed, pick};
use super::{StatementContext, by_id, quote};
use constraint_keys::{CheckedKeys, Key, arrays, encoded};
use derived_constraints::add_partition_constraints;
use removals::{is_easy_to_validate, row_spans};

/// Maximum keys per check query.
const BATCH_ROWS: usize = 1_000;
/// A check of more deferrable keys than this locks none, so bulk loads do not exhaust locks.
const MAX_LOCKED_KEYS: usize = 100;
/// Attempts of a statement after which a reference that outlasts its action counts as a violation.
const MAX_ACTION_ATTEMPTS: u32 = 5;

/// Columns of a table.
struct Columns {
    table: Arc<TableDescriptor>,
    ids: Vec<ColumnId>,
}

impl Columns {
    fn of_index(table: &Arc<TableDescriptor>, index: &IndexDescriptor) -> Columns {
        Columns { table: table.clone(), ids: index.key.iter().map(|(id, _)| *id).collect() }
    }

    fn all(&self) -> impl Iterator<Item = (&str, SqlType)> {
        let found = self.ids.iter().filter_map(|id| self.table.position(*id));
        found.map(|at| (self.table.columns[at].name.as_str(), self.table.columns[at].ty.base()))
    }

    fn names(&self) -> String {
        let found = self.ids.iter().filter_map(|id| self.table.position(*id));
        found
            .map(|at| self.table.display_name(&self.table.columns[at]))
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn types(&self) -> Vec<SqlType> {
        self.all().map(|(_, ty)| ty).collect()
    }

    /// Like [`Self::equal`] from 1, for a key that may have NULLs. Those parameters are still named,
    /// so that the condition takes the whole key.
    fn not_distinct(&self, key: &Key) -> String {
        let same = |(number, ((name, _), value)): (usize, ((&str, _), &Datum))| match value {
            Datum::Null => {
                format!("{} is not distinct from null and ${number} is null", quote(name))
            }
            _ => format!("{} = ${number}", quote(name)),
        };
        (1..).zip(self.all().zip(key)).map(same).collect::<Vec<_>>().join(" and ")
    }

    /// Formats `"a" = $1 and "b" = $2`, numbering from `first`.
    fn equal(&self, first: usize) -> String {
        let equal =
            |(number, (name, _)): (usize, (&str, _))| format!("{} = ${number}", quote(name));
        (first..).zip(self.all()).map(equal).collect::<Vec<_>>().join(" and ")
    }

    /// Formats `"a" = any($1)`. With several columns, this matches a superset of the keys.
    fn among(&self) -> String {
        let among =
            |(number, (name, _)): (usize, (&str, _))| format!("{} = any(${number})", quote(name));
        (1..).zip(self.all()).map(among).collect::<Vec<_>>().join(" and ")
    }

    /// `"a" = …, "b" = …`, with a value for each.
    fn set(&self, value: impl Fn(usize) -> String) -> String {
        let set = |(at, (name, _)): (usize, (&str, _))| format!("{} = {}", quote(name), value(at));
        self.all().enumerate().map(set).collect::<Vec<_>>().join(", ")
    }
}

/// Formats a table reference that includes partitions but not inheritance children.
fn own(table: &TableDescriptor) -> String {
    if table.is_partitioned() { by_id(table) } else { format!("only {}", by_id(table)) }
}

/// True if triggers lie between the changes, and these can be enforced apart. A cascade for one of
/// several rows that exchange their keys would move rows that a later one moves again.
fn is_divisible(changes: &ConstraintChanges) -> bool {
    let is_exchange = changes.concern.side == Side::Referenced && changes.has_contested_keys;
    changes.has_several_turns() && !is_exchange
}

/// A foreign key with the tables on both sides.
#[derive(Clone, Copy)]
struct Sides<'t> {
    referring: &'t Arc<TableDescriptor>,
    key: &'t ForeignKeyDescriptor,
    referred: &'t Arc<TableDescriptor>,
}

impl Sides<'_> {
    fn link(self) -> Link {
        Link {
            key: self.key.clone(),
            referring: Columns { table: self.referring.clone(), ids: self.key.columns.clone() },
            referred: Columns {
                table: self.referred.clone(),
                ids: self.key.target_columns.clone(),
            },
            is_validated: false,
        }
    }
}

/// What keeps the keys that a check of references has found.
#[derive(Clone, Copy, PartialEq)]
enum Guard {
    /// The query's own locks, if it has any.
    Query,
    /// The commit checks them (CONSTRAINTS-5).
    Validation,
    /// The transaction has locked their proxies (PROXIES-1).
    Proxies,
}

/// A foreign key with the columns on both sides.
struct Link {
    key: ForeignKeyDescriptor,
    referring: Columns,
    referred: Columns,
    /// The commit validates the checks of removed keys, in place of intents (`removals`).
    is_validated: bool,
}

impl Link {
    /// Returns false if references take no lock on their keys (CONSTRAINTS-5).
    fn uses_locks(&self) -> bool {
        self.referred.table.locality() != TableLocality::Global
    }
}

impl StatementContext<'_> {
    /// Runs pending immediate constraint checks and triggers.
    #[txn::boxed]
    pub async fn settle(&mut self) -> SqlResult<()> {
        match self.settle_queued().await {
            Ok(()) => Ok(()),
            Err(error) => Err(Box::pin(self.redact(error)).await),
        }
    }

    async fn settle_queued(&mut self) -> SqlResult<()> {
        loop {
            self.look_at_constraints().await?;
            let Some(fired) = self.open.constraints.triggers.next() else { return Ok(()) };
            self.fire_queued(fired).await.inspect_err(|_| self.open.constraints.forget())?;
        }
    }

    /// Runs the pending immediate constraint checks that precede all pending triggers.
    pub(crate) async fn look_at_constraints(&mut self) -> SqlResult<()> {
        while let Some(queued) = self.open.constraints.next() {
            if let Err(error) = self.look_at(&queued).await {
                // A trigger may mend the violation before the turn of its row (CONSTRAINTS-6).
                if is_divisible(&queued) && error.state.as_str().starts_with("23") {
                    self.open.constraints.divide(&queued);
                    continue;
                }
                self.open.constraints.forget();
                // Another transaction may have taken a key meanwhile, and a duplicate goes first.
                if queued.has_unlocked_keys
                    && error.state == SqlState::FOREIGN_KEY_VIOLATION
                    && self.open.can_repeat_statement()
                    && self.open.restarts == 0
                    && !self.open.txn.try_catch_up().await.or_sql()?
                {
                    return Err(sql_exec::store::restart_error());
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Runs all deferred checks and triggers.
    #[txn::boxed]
    pub async fn settle_all(&mut self) -> SqlResult<()> {
        if self.session.engine.env.mutation(Mutant::DeferredForgotten) {
            return Ok(());
        }
        // A deferred trigger may defer further checks.
        loop {
            let may_rewind = self.open.is_read_committed();
            self.open.constraints.set(None, false, may_rewind);
            self.settle().await?;
            if !self.open.constraints.has_deferred() {
                return Box::pin(self.confirm_exclusions()).await;
            }
        }
    }

    /// Runs SET CONSTRAINTS (`None` means ALL) and any checks that become immediate.
    pub async fn set_constraints(
        &mut self,
        names: Option<&[Name]>,
        deferred: bool,
    ) -> SqlResult<()> {
        let mut oids = Vec::new();
        for name in names.unwrap_or_default() {
            self.find_constraints(name, &mut oids).await?;
        }
        let may_rewind = self.open.is_read_committed();
        self.open.constraints.set(names.is_some().then_some(&oids), deferred, may_rewind);
        self.settle().await
    }

    /// The constraints of a name, in the first schema that has one.
    async fn find_constraints(&mut self, name: &Name, found: &mut Vec<u32>) -> SqlResult<()> {
        self.open.catalog.browse(&mut self.open.txn).await?;
        let schemas = self.session.settings.present().schemas_of(name);
        for schema in schemas {
            let tables = self.open.catalog.known().filter_map(Descriptor::relation);
            let all = tables.filter(|table| table.schema == schema).flat_map(|table| {
                let indexes = table.maintained().filter(|index| index.constraint);
                let indexes = indexes.map(|index| (&index.name, index.oid, index.deferral));
                let keys = table.foreign_keys.iter();
                let triggers = table.triggers.iter();
                let triggers = triggers
                    .filter_map(|trigger| Some((&trigger.name, trigger.oid, trigger.constraint?)));
                let keys = keys.map(|key| (&key.name, key.oid, key.deferral));
                indexes.chain(keys).chain(triggers)
            });
            let named: Vec<_> = all.filter(|(known, ..)| **known == name.name).collect();
            if named.is_empty() {
                continue;
            }
            if named.iter().any(|(_, _, deferral)| *deferral == Deferral::Never) {
                let text = format!("constraint \"{}\" is not deferrable", name.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            found.extend(named.iter().map(|(_, oid, _)| *oid));
            add_partition_constraints(
                self.open.catalog.known().filter_map(Descriptor::relation),
                found,
            );
            return Ok(());
        }
        let text = format!("constraint \"{}\" does not exist", name.name);
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text))
    }

    /// Accounts for changes that are kept until the commit.
    pub(super) fn hold_deferred(&mut self, changes: &ConstraintChanges) -> SqlResult<()> {
        self.open.constraints.deferred_at = Some(self.session.engine.env.clock.now());
        self.open.call_state.hold_deferred(&self.session.engine.memory, changes.uncharged())
    }

    /// Returns a table if the transaction or the node has a lease for it, so that nothing can wait.
    fn table_at_once(&mut self, id: TableId, level: Level) -> Option<Arc<TableDescriptor>> {
        let engine = self.session.engine;
        let open = &mut *self.open;
        let version = match open.catalog.known_by_id(id) {
            Some(known) => known.version,
            None => engine.leases.peek(engine.database.place(id))?.version,
        };
        if !open.catalog.acquire_shared(&mut open.txn, &[TableUse { id, version, level }]) {
            return None;
        }
        open.catalog.known_by_id(id)?.relation().cloned()
    }

    async fn referenced_table(
        &mut self,
        key: &ForeignKeyDescriptor,
    ) -> SqlResult<Arc<TableDescriptor>> {
        if let Some(target) = self.table_at_once(key.target, Level::Structure) {
            return Ok(target);
        }
        let target = self.open.catalog.table_by_id(&mut self.open.txn, key.target).await?;
        target.ok_or_else(|| SqlError::internal("referenced table not found"))
    }

    /// Enforces or defers one constraint. Only the checks that need queries are boxed.
    async fn look_at(&mut self, queued: &Arc<ConstraintChanges>) -> SqlResult<()> {
        let AffectedConstraint { side, oid, table } = queued.concern;
        if matches!(side, Side::Moved | Side::Unchecked) {
            return Box::pin(self.mark_parents(queued)).await;
        }
        let table = match self.table_at_once(table, Level::Writes) {
            None => self.open.catalog.table_of_constraint(&mut self.open.txn, table).await?,
            leased => leased,
        };
        // A dropped table needs no check.
        let Some(table) = table else { return Ok(()) };
        if side == Side::Unique {
            return Box::pin(self.check_unique(table, queued.clone())).await;
        }
        let Some(key) = table.foreign_keys.iter().find(|key| key.oid == oid) else {
            return Ok(());
        };
        let target = self.referenced_table(key).await?;
        let sides = Sides { referring: &table, key, referred: &target };
        if side == Side::Referenced {
            return Box::pin(self.check_removals(sides, queued)).await;
        }
        if side == Side::Placed && !sql_rows::strays::is_route(&table, key, &target) {
            return Ok(());
        }
        if self.open.constraints.is_deferred(oid, key.deferral) {
            self.hold_deferred(queued)?;
            self.open.constraints.later.push(queued.clone());
            return Ok(());
        }
        if side == Side::Placed {
            return Box::pin(self.mark_strays(sides, queued)).await;
        }
        let mut checked = CheckedKeys::default();
        let mut block = 0;
        while let Some(rows) = queued.earlier_keys(block)? {
            let keys: Vec<&Key> = rows.iter().map(Vec::as_slice).collect();
            self.require_referred(sides, &keys, &mut checked, true).await?;
            block += 1;
        }
        let keys: SmallVec<[&Key; 4]> =
            queued.changes.iter().filter_map(|change| change.new.as_deref()).collect();
        self.require_referred(sides, &keys, &mut checked, true).await
    }

    /// Checks or defers a deferrable unique constraint or an exclusion constraint.
    async fn check_unique(
        &mut self,
        table: Arc<TableDescriptor>,
        queued: Arc<ConstraintChanges>,
    ) -> SqlResult<()> {
        let oid = queued.concern.oid;
        let Some(index) = table.maintained().find(|index| index.oid == oid) else {
            return Ok(());
        };
        if self.open.constraints.is_deferred(oid, index.deferral) {
            self.hold_deferred(&queued)?;
            self.open.constraints.later.push(queued);
            return Ok(());
        }
        let keys: Vec<&Key> = queued.changes.iter().filter_map(|c| c.new.as_deref()).collect();
        if index.is_exclusion() {
            let commits_next = self.open.alone && !self.calls.is_nested();
            if ExclusionCheck::is_provisional(commits_next, &self.open.txn) {
                self.hold_deferred(&queued)?;
                self.open.constraints.unconfirmed.push((table.clone(), queued.clone()));
            }
            let pool = &self.memory();
            let interrupt = self.session.interrupt;
            let check = ExclusionCheck { table: &table, index, pool, interrupt };
            let found = Box::pin(check.written(&keys, commits_next, &mut self.open.txn)).await?;
            return found.map_or(Ok(()), |it| Err(check.violation(&it, false, &self.key_format())));
        }
        let mut block = 0;
        while let Some(rows) = queued.earlier_keys(block)? {
            let keys: Vec<&Key> = rows.iter().map(Vec::as_slice).collect();
            self.forbid_twice(&table, index, &keys, false).await?;
            block += 1;
        }
        let keys = match self.open.constraints.has_withdrawn_keys {
            true => Box::pin(self.without_withdrawn(&table, index, keys)).await?,
            false => keys,
        };
        let locks = !keys.is_empty() && queued.count() <= MAX_LOCKED_KEYS;
        self.forbid_twice(&table, index, &keys, locks).await
    }

    /// Runs or defers the actions of a foreign key for the referenced keys that a statement has removed.
    async fn check_removals(
        &mut self,
        sides: Sides<'_>,
        queued: &ConstraintChanges,
    ) -> SqlResult<()> {
        let key = sides.key;
        // A validation waits for the writers of children, whose deferred checks would wait for it.
        let is_validated = key.deferral == Deferral::Never
            && self.open.is_read_committed()
            && self.open.alone
            && !self.calls.is_nested()
            && self.open.txn.attempt().failures == 0
            && self.open.restarts == 0
            && is_easy_to_validate(sides.referring, &key.columns, queued.count());
        let link = Link { is_validated, ..sides.link() };
        let is_deferred = self.open.constraints.is_deferred(key.oid, key.deferral);
        let actions = [(link.key.on_delete, true), (link.key.on_update, false)];
        let writes = |(action, is_deleted): &(ReferentialAction, bool)| {
            !matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict)
                && queued.only(*is_deleted).is_some()
        };
        if is_divisible(queued) && actions.iter().any(writes) {
            self.open.constraints.divide(queued);
            return Ok(());
        }
        for (action, is_deleted) in actions {
            let Some(part) = queued.only(is_deleted) else {
                continue;
            };
            if action == ReferentialAction::NoAction && is_deferred {
                self.hold_deferred(queued)?;
                self.open.constraints.later.push(Arc::new(part));
                continue;
            }
            self.enforce_removals(&link, action, &part, is_deleted).await?;
        }
        Ok(())
    }

    /// Runs and, unless `is_safe`, confirms an action. There are no `new` keys after a deletion.
    async fn enforce_removal(
        &mut self,
        link: &Link,
        action: ReferentialAction,
        gone: &[&Key],
        new: &[&Key],
        is_safe: bool,
    ) -> SqlResult<()> {
        let restriction = match action {
            ReferentialAction::NoAction | ReferentialAction::Restrict => None,
            _ => {
                let referring = &link.referring.table;
                let referred = &link.referred.table;
                Box::pin(super::roles::restricted::for_action(self, referring, referred)).await?
            }
        };
        let role = restriction.as_ref().map(|restriction| restriction.role());
        self.as_role(role).act(link, action, gone, new).await?;
        restriction.into_iter().for_each(|restriction| restriction.end(self));
        if !is_safe && matches!(action, ReferentialAction::Cascade | ReferentialAction::SetNull) {
            self.confirm_action(link, gone).await?;
        }
        Ok(())
    }

    /// Returns true if no row unseen by later reads can commit a reference to a removed key
    /// (CONSTRAINTS-4).
    async fn shut_out_referring(&mut self, link: &Link) -> SqlResult<bool> {
        let txn = &mut self.open.txn;
        match txn.isolation() {
            Isolation::Serializable => Ok(true),
            Isolation::Snapshot => Ok(false),
            Isolation::ReadCommitted if link.is_validated => Ok(false),
            Isolation::ReadCommitted => {
                // A schema change may have moved the rows, and a deferred check may not know their
                // partitions.
                let may_fence = link.uses_locks()
                    && !link.has_proxies()
                    && self.open.catalog.is_committed_catalog()
                    && (link.key.deferral == Deferral::Never
                        || !link.referred.table.is_partitioned());
                let spans = row_spans(&self.open.catalog, &link.referred.table);
                if !(may_fence && txn.fence_removals(&spans).await) {
                    txn.flush(Flush::Complete).await.or_sql()?;
                }
                Ok(txn.try_catch_up().await.or_sql()?
                    && link.uses_locks()
                    && !self.may_miss_moved_rows())
            }
        }
    }

    /// True if an action may miss a row that changes its primary key meanwhile.
    fn may_miss_moved_rows(&self) -> bool {
        self.open.txn.attempt().failures >= sql_exec::MAX_WATCHED_ATTEMPTS
    }

    /// Runs the referential action for removed keys.
    async fn act(
        &mut self,
        link: &Link,
        action: ReferentialAction,
        gone: &[&Key],
        new: &[&Key],
    ) -> SqlResult<()> {
        let is_deleted = new.is_empty();
        let table = own(&link.referring.table);
        let nothing = |value: &str| {
            let some = &link.key.set_columns;
            let set = match is_deleted && !some.is_empty() {
                true => {
                    let table = link.referring.table.clone();
                    Columns { table, ids: some.clone() }.set(|_| value.to_owned())
                }
                false => link.referring.set(|_| value.to_owned()),
            };
            format!("update {table} set {set}")
        };
        match action {
            ReferentialAction::NoAction => self.forbid_referring(link, gone, false).await,
            ReferentialAction::Restrict => self.forbid_referring(link, gone, true).await,
            ReferentialAction::SetNull => self.change(link, &nothing("null"), gone).await,
            ReferentialAction::SetDefault => {
                Box::pin(self.set_defaults(link, &nothing("default"), gone)).await
            }
            ReferentialAction::Cascade if is_deleted => {
                self.change(link, &format!("delete from {table}"), gone).await
            }
            ReferentialAction::Cascade => self.follow(link, gone, new).await,
        }
    }

    /// Fails if rows still refer to removed keys after a referential action.
    async fn confirm_action(&mut self, link: &Link, gone: &[&Key]) -> SqlResult<()> {
        let Err(error) = self.forbid_referring(link, gone, false).await else { return Ok(()) };
        // Without locks (CONSTRAINTS-5), a reference may commit after the action's snapshot, and
        // the repeated statement covers it. A row that a trigger or a default keeps remains in
        // every attempt.
        let may_be_new = error.state == SqlState::FOREIGN_KEY_VIOLATION
            && (!link.uses_locks() || link.is_validated || self.may_miss_moved_rows())
            && self.open.can_repeat_statement()
            && self.open.txn.attempt().failures < MAX_ACTION_ATTEMPTS;
        if !may_be_new {
            return Err(error);
        }
        let text = "could not serialize access due to a concurrent reference to a removed key";
        let object =
            ErrorObject { retry_reason: Some(RetryReason::Conflict), ..Default::default() };
        let error = SqlError::new(SqlState::SERIALIZATION_FAILURE, text);
        Err(SqlError { object: Some(Box::new(object)), ..error })
    }

    /// Fails with 23503 if a removed key is referenced. A reinserted key fails only if
    /// `at_any_rate`.
    async fn forbid_referring(
        &mut self,
        link: &Link,
        gone: &[&Key],
        at_any_rate: bool,
    ) -> SqlResult<()> {
        let types = link.referred.types();
        let referring = own(&link.referring.table);
        let is_held = link.uses_locks() && !link.is_validated
            || self.open.txn.gateway().mutation(Mutant::ReferenceRemovalUnchecked);
        for keys in gone.chunks(self.open.txn.gateway().config().page_rows(BATCH_ROWS)) {
            if keys.len() > 1
                && let Some((types, values)) = arrays(&types, keys)
            {
                let among = link.referring.among();
                let text = format!("select 1 from {referring} where {among} limit 1");
                if self.ask_with(&text, &types, &values, is_held).await?.is_empty() {
                    continue;
                }
            }
            for key in keys {
                if !self.has(&link.referring, &types, key, is_held).await? {
                    continue;
                }
                if !at_any_rate && self.has(&link.referred, &types, key, is_held).await? {
                    Box::pin(self.mark_reinserted(link, key)).await?;
                    continue;
                }
                self.await_removal(&link.referring, &types, key, "limit 1 for key share").await?;
                let child = &link.referring.table.name;
                let parent = &link.referred.table.name;
                let text = format!(
                    "update or delete on table \"{parent}\" violates foreign key constraint \"{}\" on table \"{child}\"",
                    link.key.name
                );
                let shown = self.shown(&link.referred, key);
                let detail = format!("{shown} is still referenced from table \"{child}\".");
                return Err(violation(link, text, detail));
            }
        }
        Ok(())
    }

    /// Fails with 23503 if a row references a missing key. Locks the referenced keys if `holds`.
    #[txn::boxed]
    pub async fn check_referring(
        &mut self,
        table: &Arc<TableDescriptor>,
        key: &ForeignKeyDescriptor,
        rows: &[Vec<Datum>],
        holds: bool,
    ) -> SqlResult<()> {
        let target = self.referenced_table(key).await?;
        let places: Vec<usize> = key.columns.iter().filter_map(|id| table.position(*id)).collect();
        let keys: Vec<Vec<Datum>> =
            rows.iter().map(|row| places.iter().map(|at| row[*at].clone()).collect()).collect();
        let refers = |values: &&Key| match key.match_full {
            true => !values.iter().all(Datum::is_null),
            false => !values.iter().any(Datum::is_null),
        };
        let keys: Vec<&Key> = keys.iter().map(Vec::as_slice).filter(refers).collect();
        let sides = Sides { referring: table, key, referred: &target };
        self.require_referred(sides, &keys, &mut CheckedKeys::default(), holds).await
    }

    /// Fails with 23503 if a referenced key is missing. Protects the existing ones if `holds`.
    async fn require_referred(
        &mut self,
        sides: Sides<'_>,
        keys: &[&Key],
        checked: &mut CheckedKeys,
        holds: bool,
    ) -> SqlResult<()> {
        let Sides { referring, key, referred } = sides;
        let may_be_stale = holds && self.may_be_stale(referring.id, key, keys.len());
        let tables = (&**referring, key, &**referred);
        if holds && parents::lock(self, tables, keys, !may_be_stale).await? {
            return Ok(());
        }
        Box::pin(self.query_referred(&sides.link(), keys, checked, holds, may_be_stale)).await
    }

    /// Like [`Self::require_referred`], by queries.
    async fn query_referred(
        &mut self,
        link: &Link,
        keys: &[&Key],
        checked: &mut CheckedKeys,
        holds: bool,
        may_be_stale: bool,
    ) -> SqlResult<()> {
        let types = link.referring.types();
        let mut distinct = Vec::new();
        for key in keys {
            if key.iter().any(Datum::is_null) {
                let detail = "MATCH FULL does not allow mixing of null and nonnull key values.";
                if self.still_refers(link, &types, key, holds).await? {
                    return Err(violation(link, refused(link), detail.to_owned()));
                }
                continue;
            }
            if checked.insert(encoded(key, &types)?) {
                distinct.push(*key);
            }
        }
        let referred = own(&link.referred.table);
        let guard = match holds {
            true if !link.uses_locks() => Guard::Validation,
            true if link.has_proxies() => Guard::Proxies,
            _ => Guard::Query,
        };
        if guard == Guard::Proxies {
            Box::pin(self.share_proxies(link, &distinct)).await?;
        }
        let lock = match !holds
            || guard != Guard::Query
            || self.session.engine.env.mutation(Mutant::ReferredKeyUnlocked)
        {
            true => "",
            false => " for key share",
        };
        let unlocked = format!("select 1 from {referred} where {}", link.referred.equal(1));
        let one = format!("{unlocked}{lock}");
        if may_be_stale && !lock.is_empty() {
            distinct = Box::pin(self.without_stale(link, (&unlocked, &types), distinct)).await?;
        }
        if distinct.len() > 1 && types.len() > 1 {
            let most = self.open.txn.gateway().config().page_rows(most_listed(&link.referred));
            let mut doubted: Vec<usize> = Vec::new();
            for group in by_partition(&link.referred, &types, &distinct) {
                for (number, list) in group.chunks(most).enumerate() {
                    let keys = pick(&distinct, list);
                    let tests = conditions(&link.referred, &keys);
                    let text =
                        format!("select 1 from {referred} where {}{lock}", tests.join(" or "));
                    let types = types.repeat(tests.len());
                    let values = listed(&keys);
                    if self.count_referred(&text, &types, &values, guard).await? != keys.len() {
                        doubted.extend(&group[number * most..]);
                        break;
                    }
                }
            }
            // The error names the first missing key.
            doubted.sort_unstable();
            distinct = pick(&distinct, &doubted);
        }
        for keys in distinct.chunks(self.open.txn.gateway().config().page_rows(BATCH_ROWS)) {
            if keys.len() > 1
                && types.len() == 1
                && let Some((types, values)) = arrays(&types, keys)
            {
                let among = link.referred.among();
                let text = format!("select 1 from {referred} where {among}{lock}");
                if self.count_referred(&text, &types, &values, guard).await? == keys.len() {
                    continue;
                }
            }
            for key in keys {
                if self.count_referred(&one, &types, key, guard).await? > 0
                    || !self.still_refers(link, &types, key, holds).await?
                    // The statement's snapshot may be newer than the first look was.
                    || self.open.is_read_committed() && self.count_referred(&one, &types, key, guard).await? > 0
                {
                    continue;
                }
                let shown = self.shown(&link.referring, key);
                let parent = &link.referred.table.name;
                let detail = format!("{shown} is not present in table \"{parent}\".");
                return Err(violation(link, refused(link), detail));
            }
        }
        Ok(())
    }

    /// Returns whether a row still has a key that fails its check (CONSTRAINTS-1). `is_own` says
    /// that the transaction has written that row.
    async fn still_refers(
        &mut self,
        link: &Link,
        types: &[SqlType],
        key: &Key,
        is_own: bool,
    ) -> SqlResult<bool> {
        let columns = &link.referring;
        let is_loading = self.open.constraints.loading == Some(columns.table.id);
        if !is_own || is_loading || !self.open.is_read_committed() || key.iter().any(Datum::is_null)
        {
            return self.has(columns, types, key, is_own).await;
        }
        // No other writer can change the answer. A validated read would outlive the error, and fail
        // a transaction that continues from a savepoint.
        self.open.txn.try_catch_up().await.or_sql()?;
        let text =
            format!("select 1 from {} where {} limit 1", own(&columns.table), columns.equal(1));
        Ok(!Box::pin(self.look(&text, types, key)).await?.is_empty())
    }

    /// Counts the rows of a query for referenced keys.
    async fn count_referred(
        &mut self,
        text: &str,
        types: &[SqlType],
        values: &[Datum],
        guard: Guard,
    ) -> SqlResult<usize> {
        Ok(match guard {
            Guard::Validation => Box::pin(self.ask_with(text, types, values, false)).await?.len(),
            // The other levels have failed if the proxy is newer than their snapshot.
            Guard::Proxies if self.open.is_read_committed() => {
                Box::pin(self.ask_held(text, types, values)).await?.len()
            }
            Guard::Proxies | Guard::Query => self.look(text, types, values).await?.len(),
        })
    }

    /// Fails with 23P01 if a row with one of these keys conflicts with another row. `is_new` says
    /// that the constraint is being added.
    #[txn::boxed]
    pub async fn check_exclusion(
        &mut self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
        keys: &[&Key],
        is_new: bool,
    ) -> SqlResult<()> {
        let pool = &self.memory();
        let interrupt = self.session.interrupt;
        let check = ExclusionCheck { table, index, pool, interrupt };
        let found = check.confirm(keys, &mut self.open.txn).await?;
        found.map_or(Ok(()), |found| Err(check.violation(&found, is_new, &self.key_format())))
    }

    /// Repeats the provisional exclusion checks (EXCLUSION-4).
    async fn confirm_exclusions(&mut self) -> SqlResult<()> {
        for (then, queued) in std::mem::take(&mut self.open.constraints.unconfirmed) {
            let table = self.open.catalog.table_of_constraint(&mut self.open.txn, then.id).await?;
            let Some(table) = table else { continue };
            // A change of type has checked all rows, and the recorded keys no longer fit.
            let fits = |(id, _): &(ColumnId, bool)| {
                let ty = |of: &TableDescriptor| of.position(*id).map(|at| of.columns[at].ty.base());
                ty(&then).zip(ty(&table)).is_some_and(|(a, b)| a == b || a.is_text() && b.is_text())
            };
            let index = table.indexes.iter().find(|index| index.oid == queued.concern.oid);
            let Some(index) = index.filter(|index| index.key.iter().all(fits)) else { continue };
            let keys: Vec<&Key> = queued.changes.iter().filter_map(|c| c.new.as_deref()).collect();
            if let Err(error) = self.check_exclusion(&table, index, &keys, false).await {
                return Err(Box::pin(self.redact(error)).await);
            }
        }
        Ok(())
    }

    fn key_format(&self) -> TextFormat {
        let present = self.session.settings.present();
        TextFormat::new(&present.time_zone, self.session.statement_time).with_style(present.style)
    }
}

fn refused(link: &Link) -> String {
    let table = &link.referring.table.name;
    let name = &link.key.name;
    format!("insert or update on table \"{table}\" violates foreign key constraint \"{name}\"")
}

fn violation(link: &Link, text: String, detail: String) -> SqlError {
    let object = object(&link.referring.table, &link.key.name);
    SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, text).detail(detail).about(object)
}

fn object(table: &TableDescriptor, constraint: &str) -> ErrorObject {
    ErrorObject {
        schema: Some(table.schema.clone()),
        table: Some(table.name.clone()),
        constraint: Some(constraint.to_owned()),
        ..ErrorObject::default()
    }
}
