//! Checks deferrable unique keys.
//!
//! A check locks its keys and waits for the writers of stored duplicates. PostgreSQL has no such
//! lock, and waits only for earlier writers. At READ COMMITTED, neither difference causes a deadlock:
//!
//! - DUPLICATES-1. A wait for a stored duplicate ends first in any deadlock. The check then waits
//!   without its locks, which the other writer may need for its own check.
//! - DUPLICATES-2. If that wait deadlocks too, the check passes the stored writes, as it does buffered
//!   ones. Their transaction commits later, so its own check or its validation finds the duplicate.
//! - DUPLICATES-3. The check of a commit at once passes the writes that were stored after the
//!   transaction last deferred a check. They are the later ones, and have their own check to come.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::OrSql;
use sql_rows::row::index_prefix;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;
use txn::db::{
    Access, AwaitWritesUntil, OnDeadlock, OuterReads, TentativeLocks, ValidatedReads, WithPolicy,
};

use super::{BATCH_ROWS, Columns, Key, arrays, encoded, object, own};
use crate::context::{StatementContext, quote};

/// A check that takes this long may have waited for another writer of a key.
const SLOW_CHECK: Duration = Duration::from_millis(50);
/// After this many searches, with and without its locks in turn, a check passes the other writers.
const MAX_SEARCHES: usize = 16;

/// The result of a search for duplicates.
enum Search<'k> {
    Unique,
    Duplicate(&'k Key),
    /// The search has ended a deadlock, and has given up its locks.
    Yielded,
}

impl StatementContext<'_> {
    /// Fails with 23505 for a duplicate key.
    pub(super) async fn forbid_twice(
        &mut self,
        table: &Arc<TableDescriptor>,
        index: &IndexDescriptor,
        keys: &[&Key],
        locks: bool,
    ) -> SqlResult<()> {
        let columns = Columns::of_index(table, index);
        let types = columns.types();
        // The index has no single entry to lock for a key, so the check locks their common prefix.
        // A second writer then waits, instead of failing the first at its commit.
        let prefix = index_prefix(table.place(), index.id);
        let name = |key: &&Key| Ok([prefix.clone(), encoded(key, &types)?].concat().into());
        let names = keys.iter().filter(|_| locks).map(name).collect::<SqlResult<Vec<Bytes>>>()?;
        let validated = self.open.is_read_committed().then(|| ValidatedReads::of(&self.open.txn));
        let began = self.session.engine.env.clock.monotonic();
        if let Some(key) = self.find_duplicate(&columns, keys, &names).await? {
            self.await_removal(&columns, &types, key, "limit 2 for share").await?;
            // The transaction may continue from a savepoint, without the duplicate.
            if let Some(validated) = validated {
                validated.restore(&mut self.open.txn, &[]);
            }
            let name = &index.name;
            let text = format!("duplicate key value violates unique constraint \"{name}\"");
            let detail = format!("{} already exists.", self.shown(&columns, key));
            return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, text)
                .detail(detail)
                .about(object(&columns.table, name)));
        }
        // An awaited writer may have committed above the check's reads, even if only the removal of
        // its duplicate. That would fail the commit, whereas a statement can still restart.
        if self.session.engine.env.clock.monotonic().saturating_sub(began) >= SLOW_CHECK
            && self.open.can_repeat_statement()
            && !self.open.txn.try_catch_up().await.or_sql()?
        {
            return Err(sql_exec::store::restart_error());
        }
        Ok(())
    }

    /// Returns a key that two rows have. Otherwise the transaction has locked `names`, and its commit
    /// validates the search.
    async fn find_duplicate<'k>(
        &mut self,
        columns: &Columns,
        keys: &[&'k Key],
        names: &[Bytes],
    ) -> SqlResult<Option<&'k Key>> {
        let may_yield = !keys.is_empty() && self.open.is_read_committed();
        let mut is_locking = true;
        for _ in (0..MAX_SEARCHES).filter(|_| may_yield) {
            let validated = ValidatedReads::of(&self.open.txn);
            let reads = OuterReads::of(&self.open.txn);
            let locked = if is_locking { names } else { &[] };
            let found = Box::pin(self.search_or_yield(columns, keys, locked)).await?;
            let must_pass = match found {
                Search::Duplicate(key) => return Ok(Some(key)),
                Search::Unique if is_locking => return Ok(None),
                Search::Unique => false,
                Search::Yielded => locked.is_empty(),
            };
            // The other writer may commit above these reads, which would keep the next search from
            // advancing to see its rows.
            validated.restore(&mut self.open.txn, &[]);
            reads.restore(&mut self.open.txn);
            if must_pass {
                break;
            }
            // DUPLICATES-1.
            is_locking = !is_locking;
        }
        self.lock_names(names).await?;
        // DUPLICATES-2.
        Box::pin(self.search(columns, keys, may_yield)).await
    }

    async fn lock_names(&mut self, names: &[Bytes]) -> SqlResult<()> {
        if !names.is_empty() {
            self.open.txn.read_many(names, Access::FOR_UPDATE).await.or_sql()?;
        }
        Ok(())
    }

    /// Locks `names` and searches, unless the wait for a stored duplicate deadlocks.
    async fn search_or_yield<'k>(
        &mut self,
        columns: &Columns,
        keys: &[&'k Key],
        names: &[Bytes],
    ) -> SqlResult<Search<'k>> {
        let locks = TentativeLocks::begin(&mut self.open.txn).or_sql()?;
        let found = match self.lock_names(names).await {
            Ok(()) => {
                // DUPLICATES-3.
                let until = self.open.constraints.deferred_at.filter(|_| self.open.is_ending());
                let policy = (OnDeadlock::Yield, until.map(AwaitWritesUntil));
                let found = self.with_policy(policy).search(columns, keys, until.is_some()).await;
                let txn = &mut self.open.txn;
                if found.is_err() && txn.take_survived_deadlock() {
                    locks.give_up(txn, &[]).await.or_sql()?;
                    return Ok(Search::Yielded);
                }
                found
            }
            Err(error) => Err(error),
        };
        let kept = locks.keep(&mut self.open.txn).await.or_sql();
        let found = found?;
        kept.map(|()| found.map_or(Search::Unique, Search::Duplicate))
    }

    /// Returns the first key that two rows have. Waits for stored writes unless it `passes` them.
    async fn search<'k>(
        &mut self,
        columns: &Columns,
        keys: &[&'k Key],
        passes: bool,
    ) -> SqlResult<Option<&'k Key>> {
        let table = own(&columns.table);
        let types = columns.types();
        for keys in keys.chunks(self.open.txn.gateway().config().page_rows(BATCH_ROWS)) {
            if keys.len() > 1
                && !keys.iter().any(|key| key.iter().any(Datum::is_null))
                && let Some((types, values)) = arrays(&types, keys)
            {
                let names: Vec<_> = columns.all().map(|(name, _)| quote(name)).collect();
                let text = format!(
                    "select 1 from {table} where {} group by {} having pg_catalog.count(*) > 1 limit 1",
                    columns.among(),
                    names.join(", ")
                );
                if self.ask(&text, (&types, &values), false, passes).await?.is_empty() {
                    continue;
                }
            }
            for key in keys {
                let text =
                    format!("select 1 from {table} where {} limit 2", columns.not_distinct(key));
                if self.ask(&text, (&types, key), false, passes).await?.len() > 1 {
                    return Ok(Some(key));
                }
            }
        }
        Ok(None)
    }
}
