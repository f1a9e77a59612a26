//! The statements of referential actions, each for as many keys as possible.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::descriptor::family::{KeyPart, KeySource};
use sql_catalog::descriptor::foreign_key::ReferentialAction;
use sql_catalog::descriptor::trigger::{Event, Timing, TriggerDescriptor};
use sql_exec::changes::ConstraintChanges;
use sql_rows::{OrSql, Row};
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};

use super::{BATCH_ROWS, Columns, Key, Link, arrays, encoded, object, own};
use crate::context::{StatementContext, quote};

/// The keys of a statement that lists them, and may compare each row with all.
const LISTED_KEYS: usize = 32;
/// From this many partitions on, a plan drops those that its keys rule out.
const MANY_PARTITIONS: usize = 8;
/// Bounds the size of a plan, which has a span for each listed key in each partition.
const MAX_SPANS: usize = 4_096;

/// Returns how many keys a statement may list.
pub(super) fn most_listed(columns: &Columns) -> usize {
    let partitions = columns.table.family.children.len().next_power_of_two();
    if columns.ids.len() > 1 { (MAX_SPANS / partitions).clamp(1, LISTED_KEYS) } else { LISTED_KEYS }
}

/// Groups the positions of keys by their partitions, because a statement seeks each listed key in
/// each of its partitions. There is one group if that saves little, or the keys do not decide.
pub(super) fn by_partition(columns: &Columns, types: &[SqlType], keys: &[&Key]) -> Vec<Vec<usize>> {
    let family = &columns.table.family;
    let position = |part: &KeyPart| {
        let KeySource::Column(id) = &part.of else { return None };
        let at = columns.ids.iter().position(|own| own == id)?;
        (types[at].oid() == part.ty.base().oid()).then_some(at)
    };
    let pays = keys.len() > 1 && types.len() > 1 && family.children.len() >= MANY_PARTITIONS;
    let partitioning = family.partitioning.as_ref().filter(|_| pays);
    let parts = partitioning.and_then(|it| it.key.iter().map(position).collect::<Option<Vec<_>>>());
    let Some(parts) = parts else { return vec![(0..keys.len()).collect()] };
    let mut groups = BTreeMap::<Option<usize>, Vec<usize>>::new();
    for (at, key) in keys.iter().enumerate() {
        let values: Vec<Datum> = parts.iter().map(|part| key[*part].clone()).collect();
        groups.entry(family.place(&values)).or_default().push(at);
    }
    // Keys that are grouped already keep their order.
    let mut groups: Vec<Vec<usize>> = groups.into_values().collect();
    groups.sort_unstable();
    groups
}

/// Returns the keys at these positions.
pub(super) fn pick<'k>(keys: &[&'k Key], positions: &[usize]) -> Vec<&'k Key> {
    positions.iter().map(|at| keys[*at]).collect()
}

/// Returns the last column of the keys as an array.
fn last_values(keys: &[&Key]) -> Datum {
    Datum::Array(keys.iter().map(|key| key.last().cloned().unwrap_or(Datum::Null)).collect())
}

/// Returns the values of keys. The last repeats up to a power of two, so that few plans are needed.
pub(super) fn listed(keys: &[&Key]) -> Vec<Datum> {
    let padded = keys.iter().chain(keys.last().into_iter().cycle());
    padded.take(keys.len().next_power_of_two()).flat_map(|key| key.iter().cloned()).collect()
}

/// Returns a condition for each of the [`listed`] keys.
pub(super) fn conditions(columns: &Columns, keys: &[&Key]) -> Vec<String> {
    let width = columns.ids.len();
    (0..keys.len().next_power_of_two()).map(|at| columns.equal(at * width + 1)).collect()
}

/// Splits spooled rows into their old keys and, for updates, their new ones.
fn old_and_new(rows: &[Row], width: usize) -> (Vec<&Key>, Vec<&Key>) {
    let new = rows.iter().map(|row| &row[width..]).filter(|key| !key.is_empty());
    (rows.iter().map(|row| &row[..width]).collect(), new.collect())
}

/// Returns a NOT NULL column that an action sets to NULL.
fn nulled_column(link: &Link, action: ReferentialAction, is_deleted: bool) -> Option<&str> {
    let table = &link.referring.table;
    let some = &link.key.set_columns;
    let set = if is_deleted && !some.is_empty() { some } else { &link.referring.ids };
    let mut columns = table.columns.iter().filter(|it| it.not_null && set.contains(&it.id));
    let column = match action {
        ReferentialAction::SetNull => columns.next(),
        ReferentialAction::SetDefault => columns.find(|it| {
            it.default.is_none() && it.identity.is_none() && !matches!(it.ty, SqlType::Domain(_))
        }),
        _ => None,
    };
    column.map(|it| &*it.name)
}

impl StatementContext<'_> {
    /// Runs the action for either the deletions or the updates of referenced keys, block by block.
    pub(super) async fn enforce_removals(
        &mut self,
        link: &Link,
        action: ReferentialAction,
        part: &ConstraintChanges,
        is_deleted: bool,
    ) -> SqlResult<()> {
        if link.has_proxies() {
            Box::pin(self.remove_proxies(link, part)).await?;
        }
        let is_safe = self.shut_out_referring(link).await?;
        let width = link.referred.ids.len();
        let nulled = nulled_column(link, action, is_deleted);
        if let Some(column) = nulled.filter(|_| self.open.is_read_committed()) {
            let gone = Vec::from_iter(part.changes.iter().filter_map(|it| it.old.as_deref()));
            Box::pin(self.fail_before_waiting(link, column, &gone)).await?;
        }
        // If a wait lets the action succeed, the statement runs again, so that it has the result of a
        // serial order.
        let watches = nulled.is_some()
            && self.open.can_repeat_statement()
            && self.open.txn.attempt().failures < sql_exec::MAX_WATCHED_ATTEMPTS;
        // A later block would move the rows again that an earlier one has given a contested key.
        let needs_all =
            !is_deleted && action == ReferentialAction::Cascade && part.has_contested_keys;
        let mut kept = Vec::<Row>::new();
        let mut held = None;
        let mut block = 0;
        while let Some(rows) = part.earlier_keys(block)? {
            if needs_all {
                let held = held.get_or_insert_with(|| self.memory().reserve());
                rows.iter().try_for_each(|row| held.grow_row(row))?;
                kept.extend(rows);
            } else {
                let (gone, new) = old_and_new(&rows, width);
                if watches {
                    Box::pin(self.watch_referring(link, &gone)).await?;
                }
                self.enforce_removal(link, action, &gone, &new, is_safe).await?;
            }
            block += 1;
        }
        let (mut gone, mut new) = old_and_new(&kept, width);
        gone.extend(part.changes.iter().filter_map(|change| change.old.as_deref()));
        new.extend(part.changes.iter().filter_map(|change| change.new.as_deref()));
        if watches {
            Box::pin(self.watch_referring(link, &gone)).await?;
        }
        self.enforce_removal(link, action, &gone, &new, is_safe).await
    }

    /// Fails if an action would wait for a row, only to set its NOT NULL `column` to NULL. PostgreSQL
    /// checks the row first, unless a trigger may change it or it may leave its partition.
    async fn fail_before_waiting(
        &mut self,
        link: &Link,
        column: &str,
        gone: &[&Key],
    ) -> SqlResult<()> {
        let table = &link.referring.table;
        let types = link.referred.types();
        let may_change = |it: &TriggerDescriptor| {
            it.is_row && it.timing == Timing::Before && it.events.has(Event::Update)
        };
        let may_move = table.is_partitioned() || table.family.is_partition;
        if may_move || table.triggers.iter().any(may_change) {
            return Ok(());
        }
        let rows = format!("select 1 from {} where {}", own(table), link.referring.equal(1));
        for key in gone.iter().take(LISTED_KEYS) {
            let count = |rows: &str| format!("select pg_catalog.count(*) from ({rows}) as s");
            let all = self.ask_held(&count(&rows), &types, key).await?;
            let free = count(&format!("{rows} for update skip locked"));
            // For a free row, the action itself gives the error, with all details.
            if self.ask_held(&free, &types, key).await? != all {
                let text = format!(
                    "null value in column \"{column}\" of relation \"{}\" violates not-null constraint",
                    table.name
                );
                let column = Some(column.to_owned());
                let constraint = None;
                let about = ErrorObject { column, constraint, ..object(table, "") };
                return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, text).about(about));
            }
        }
        Ok(())
    }

    /// Adds the rows that refer to keys to the read set, so that a change restarts the statement.
    async fn watch_referring(&mut self, link: &Link, gone: &[&Key]) -> SqlResult<()> {
        let what = format!("select pg_catalog.count(*) from {}", own(&link.referring.table));
        self.change(link, &what, gone).await
    }

    /// Runs the statement `what` of SET DEFAULT, and fails if the default is a removed key.
    pub(super) async fn set_defaults(
        &mut self,
        link: &Link,
        what: &str,
        gone: &[&Key],
    ) -> SqlResult<()> {
        // Under a deferred key, a default that equals an earlier removed key waits for the commit.
        if gone.len() > 1 && !self.open.constraints.is_deferred(link.key.oid, link.key.deferral) {
            let start = self.open.txn.savepoint().or_sql()?;
            let queued = self.open.constraints.clone();
            let outcome = match self.change(link, what, gone).await {
                Ok(()) => self.forbid_referring(link, gone, false).await,
                failed => failed,
            };
            // Only a run for each key shows which violation comes first. A row that gets an earlier
            // removed key as its default is even checked last, when another action may have deleted it.
            if !outcome.as_ref().is_err_and(|error| error.state.as_str().starts_with("23")) {
                return outcome.and(self.open.txn.release(start).or_sql());
            }
            self.open.txn.rollback_to(start).or_sql()?;
            self.open.txn.release(start).or_sql()?;
            self.open.constraints = queued;
        }
        for key in gone.chunks(1) {
            self.change(link, what, key).await?;
            self.confirm_action(link, key).await?;
        }
        Ok(())
    }

    /// Runs ON UPDATE CASCADE. If a new key equals another old key, uses one statement so that no
    /// row is updated twice.
    pub(super) async fn follow(
        &mut self,
        link: &Link,
        old: &[&Key],
        new: &[&Key],
    ) -> SqlResult<()> {
        let table = own(&link.referring.table);
        let types = link.referred.types();
        let width = types.len();
        let left: BTreeSet<Vec<u8>> =
            old.iter().map(|key| encoded(key, &types)).collect::<SqlResult<_>>()?;
        let mut meets = false;
        for key in new {
            meets |= left.contains(&encoded(key, &types)?);
        }
        // Unnesting an array of composites would expand their fields.
        let is_plain = |ty: &SqlType| !matches!(ty.underlying(), SqlType::Composite(_));
        if meets
            && types.iter().all(is_plain)
            && let Some((new_types, new_values)) = arrays(&types, new)
            && let Some((old_types, old_values)) = arrays(&types, old)
        {
            let numbered = |letter: &str, count: usize| {
                (1..=count).map(|at| format!("{letter}{at}")).collect::<Vec<_>>().join(", ")
            };
            let set = link.referring.set(|at| format!("k.n{}", at + 1));
            let equal =
                |(at, (name, _)): (usize, (&str, _))| format!("c.{} = k.o{}", quote(name), at + 1);
            let equal: Vec<String> = link.referring.all().enumerate().map(equal).collect();
            let text = format!(
                "update {table} as c set {set} from unnest({}) as k({}, {}) where {}",
                numbered("$", 2 * width),
                numbered("n", width),
                numbered("o", width),
                equal.join(" and ")
            );
            let types = [new_types, old_types].concat();
            let values = [new_values, old_values].concat();
            return self.ask_held(&text, &types, &values).await.map(drop);
        }
        if !meets && old.len() > 1 && most_listed(&link.referring) > 1 {
            let mut lists: Vec<Vec<usize>> = Vec::new();
            for group in by_partition(&link.referring, &types, old) {
                lists.extend(group.chunks(most_listed(&link.referring)).map(<[usize]>::to_vec));
            }
            for list in lists {
                let old = &pick(old, &list);
                let new = &pick(new, &list);
                let tests = conditions(&link.referring, old);
                let values = [listed(old), listed(new)].concat();
                let set = link.referring.set(|column| {
                    let number = |at: usize| (tests.len() + at) * width + column + 1;
                    let case = |at: usize| format!("when {} then ${}", tests[at], number(at));
                    format!("case {} end", (0..tests.len()).map(case).collect::<Vec<_>>().join(" "))
                });
                let condition = match link.referring.all().next().filter(|_| width == 1) {
                    Some((name, _)) => {
                        let list: Vec<_> = (1..=tests.len()).map(|at| format!("${at}")).collect();
                        format!("{} in ({})", quote(name), list.join(", "))
                    }
                    None => tests.join(" or "),
                };
                let text = format!("update {table} set {set} where {condition}");
                self.ask_held(&text, &types.repeat(2 * tests.len()), &values).await?;
            }
            return Ok(());
        }
        let set = link.referring.set(|at| format!("${}", at + 1));
        let text = format!("update {table} set {set} where {}", link.referring.equal(width + 1));
        let types = [types.as_slice(), &types].concat();
        // Keep the order: for types without arrays, a new key may equal another old key.
        for (new, old) in new.iter().zip(old) {
            self.ask_held(&text, &types, &[*new, *old].concat()).await?;
        }
        Ok(())
    }

    /// Runs the statement `what` on the rows that refer to keys.
    pub(super) async fn change(&mut self, link: &Link, what: &str, gone: &[&Key]) -> SqlResult<()> {
        let groups = by_partition(&link.referring, &link.referred.types(), gone);
        for group in groups {
            self.change_group(link, what, &pick(gone, &group)).await?;
        }
        Ok(())
    }

    async fn change_group(&mut self, link: &Link, what: &str, gone: &[&Key]) -> SqlResult<()> {
        let types = link.referred.types();
        let last = types.len() - 1;
        // Keys that differ only in their last column, as those of a tenant do, share a statement.
        let mut rest = gone;
        while let Some(first) = rest.first() {
            let array = types[last].array_of();
            let most = if array.is_some() {
                self.open.txn.gateway().config().page_rows(BATCH_ROWS)
            } else {
                1
            };
            let others = rest[1..].iter().take(most - 1);
            let count = 1 + others.take_while(|key| key[..last] == first[..last]).count();
            let next = &rest[..rest
                .len()
                .min(self.open.txn.gateway().config().page_rows(most_listed(&link.referring)))];
            if count < next.len() {
                let tests = conditions(&link.referring, next);
                let text = format!("{what} where {}", tests.join(" or "));
                self.ask_held(&text, &types.repeat(tests.len()), &listed(next)).await?;
                rest = &rest[next.len()..];
                continue;
            }
            let mut types = types.clone();
            let mut values = first.to_vec();
            let mut text = format!("{what} where {}", link.referring.equal(1));
            if let Some((array, at)) = array.zip(text.rfind('$')).filter(|_| count > 1) {
                (types[last], values[last]) = (array, last_values(&rest[..count]));
                text = format!("{}any({})", &text[..at], &text[at..]);
            }
            self.ask_held(&text, &types, &values).await?;
            rest = &rest[count..];
        }
        Ok(())
    }
}
