//! Claims the unique keys of new and changed rows (WRITE-2).
//!
//! - UNIQUE-1. A statement locks the unique entries that it removes, so that their next writer
//!   waits. The row's lock cannot serve, because it may be only that of a query. A statement that
//!   is about to commit, or stores its writes as intents, needs no such lock.
//! - UNIQUE-2. An upsert does not wait for a row while it holds that row's entry, which would
//!   deadlock with a removal. It locks both tentatively and without waiting. If that fails, it
//!   claims the keys one by one, each row before its entry.
//! - UNIQUE-3. DO NOTHING keeps no lock for a row that it skips. The exception is a primary key
//!   above READ COMMITTED, if the role may lock that row anyway and the server cannot retry. The
//!   row is then in the read set, and any update of it would reach the client as 40001. If the wait
//!   for that lock deadlocks, a plain read of the row decides instead.
//! - UNIQUE-4. At READ COMMITTED, a batch decides its skipped rows once more if it has waited since.
//!   The awaited transaction may have deleted their duplicates too.
//! - UNIQUE-5. At READ COMMITTED, a taken key is refused or skipped without its lock, and without a
//!   wait for a query that has locked its row. Any other holder may have buffered the row's deletion.

use bytes::Bytes;
use smallvec::SmallVec;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::OnConflict;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::Mutant;
use txn::db::{
    Access, At, Isolation, LockCondition, LockStrength, OnDeadlock, RowLock, TentativeLocks,
    TxnError, WaitPolicy, WithPolicy,
};

use super::lock::{PREFETCHED_KEYS, WRITE};
use crate::context::Run;

/// The weakest lock that waits for every writer.
const SHARE: RowLock = RowLock { strength: LockStrength::Share, ..WRITE };

/// A key of a unique index.
#[derive(Clone)]
pub(super) struct UniqueKey<'t> {
    pub(super) table: &'t TableDescriptor,
    pub(super) index: &'t IndexDescriptor,
    pub(super) key: Bytes,
}

impl<'t> UniqueKey<'t> {
    pub(super) fn of_row(self, row: usize) -> RowKey<'t> {
        RowKey { row, unique: self }
    }

    fn is_primary(&self) -> bool {
        self.table.holds_rows(self.index)
    }

    /// Returns the key of the row that a secondary entry with this value points to.
    fn row_of(&self, value: Option<&Bytes>) -> SqlResult<Option<Bytes>> {
        let value = value.filter(|_| !self.is_primary());
        value.map(|it| row::primary_key_of_entry(self.table, self.index, &self.key, it)).transpose()
    }
}

/// What a statement does if a key is taken.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum IfTaken {
    Fail,
    Skip,
    Update,
}

impl IfTaken {
    pub(super) fn of(clause: Option<&OnConflict>) -> Self {
        match clause {
            None => IfTaken::Fail,
            Some(OnConflict { update: None, .. }) => IfTaken::Skip,
            Some(_) => IfTaken::Update,
        }
    }
}

/// A key in a list that has the keys of each row next to each other.
#[derive(Clone)]
pub(super) struct RowKey<'t> {
    /// The same for the keys of one row, and for no others.
    pub(super) row: usize,
    pub(super) unique: UniqueKey<'t>,
}

/// Divides a list into the keys of each row.
fn by_row<'k, 't>(keys: &'k [RowKey<'t>]) -> impl Iterator<Item = &'k [RowKey<'t>]> {
    keys.chunk_by(|a, b| a.row == b.row)
}

impl Run<'_> {
    /// Claims a key, and returns its value if it is taken.
    pub(super) async fn claim(
        &mut self,
        key: &UniqueKey<'_>,
        if_taken: IfTaken,
    ) -> SqlResult<Option<Bytes>> {
        let is_unknown = match self.shared.pending.known(&key.key) {
            Some(None) => return Ok(None),
            known => known.is_none(),
        };
        if is_unknown && (if_taken == IfTaken::Skip || !self.needs_only_lock(key, if_taken)) {
            Box::pin(self.claim_all(vec![key.clone().of_row(0)], if_taken)).await?;
        }
        self.locked_as(&key.key, self.for_claim(WRITE, if_taken)).await
    }

    /// Adds UNIQUE-5 to the lock of a new key.
    fn for_claim(&self, lock: RowLock, if_taken: IfTaken) -> RowLock {
        match if_taken != IfTaken::Update && self.txn.isolation() == Isolation::ReadCommitted {
            true => RowLock { condition: LockCondition::IfAbsent, ..lock },
            false => lock,
        }
    }

    /// Claims the keys of rows in batches, so that [`Run::claim`] needs no request per key.
    pub(super) async fn prefetch(
        &mut self,
        keys: Vec<RowKey<'_>>,
        if_taken: IfTaken,
    ) -> SqlResult<()> {
        // A single key is read on demand.
        if keys.len() < 2 {
            return Ok(());
        }
        Box::pin(self.claim_all(keys, if_taken)).await
    }

    /// True if the batch has found the key taken, or the statement has written it.
    pub(super) fn is_taken(&self, key: &UniqueKey<'_>) -> bool {
        self.shared.pending.known(&key.key).is_some_and(Option::is_some)
    }

    /// True if the key stays locked when it is taken (UNIQUE-3).
    fn stays_locked(&self, key: &UniqueKey<'_>, if_taken: IfTaken) -> bool {
        if_taken != IfTaken::Skip
            || key.is_primary()
                && self.txn.isolation() != Isolation::ReadCommitted
                && !self.ctx.may_repeat
                && self.ctx.may_lock_conflicts
                && !self.shared.hides_rows
    }

    /// True if an ordinary locking read satisfies UNIQUE-1 to UNIQUE-3.
    fn needs_only_lock(&self, key: &UniqueKey<'_>, if_taken: IfTaken) -> bool {
        (key.is_primary() || if_taken == IfTaken::Fail)
            && self.stays_locked(key, if_taken)
            && self.shared.rekeyed.is_empty()
            || self.txn.gateway().mutation(Mutant::UniqueKeyUnlocked)
    }

    /// True if other writers will meet intents for the removed entries, or the commit (UNIQUE-1).
    pub(super) fn stores_writes_soon(&self) -> bool {
        self.ctx.may_repeat || self.shared.pending.has_written_through()
    }

    async fn claim_all(&mut self, keys: Vec<RowKey<'_>>, if_taken: IfTaken) -> SqlResult<()> {
        // A plain read would miss the statement's flushed writes.
        let may_read = if_taken == IfTaken::Skip
            && !self.shared.pending.has_written_through()
            && self.shared.rekeyed.is_empty();
        let optional = keys.iter().filter(|it| may_read && self.stays_locked(&it.unique, if_taken));
        let optional: Vec<Bytes> = optional.map(|it| it.unique.key.clone()).collect();
        if !optional.is_empty() {
            let claimed =
                self.with_policy(OnDeadlock::EndWait).lock_all(keys.clone(), if_taken).await;
            if claimed.is_ok() || !self.txn.take_survived_deadlock() {
                return claimed;
            }
            // UNIQUE-3. A deadlock over a free key recurs below.
            let values = self.txn.read_many(&optional, Access::Plain).await.or_sql()?;
            for (key, value) in optional.iter().zip(values).filter(|it| it.1.is_some()) {
                self.shared.pending.know(key, value)?;
            }
        }
        self.lock_all(keys, if_taken).await
    }

    async fn lock_all(&mut self, mut keys: Vec<RowKey<'_>>, if_taken: IfTaken) -> SqlResult<()> {
        if if_taken != IfTaken::Fail {
            self.lock_rekeyed().await?;
        }
        // Statements that wait in the same order do not deadlock. Only DO NOTHING needs to know which
        // keys belong together.
        if if_taken == IfTaken::Skip {
            let mut rows: Vec<_> = by_row(&keys).collect();
            rows.sort_by_key(|&row| row.last().map(|it| &it.unique.key));
            keys = rows.concat();
        } else {
            keys.iter_mut().enumerate().for_each(|(number, key)| key.row = number);
            keys.sort_by(|a, b| a.unique.key.cmp(&b.unique.key));
        }
        let outdated = self.lock_sorted(&keys, if_taken).await?;
        if !outdated.is_empty() {
            outdated.iter().for_each(|key| self.shared.pending.forget_key(key));
            Box::pin(self.lock_sorted(&keys, if_taken)).await?;
        }
        Ok(())
    }

    /// Returns the unknown keys of the rows that have no taken one.
    fn undecided<'t>(&self, keys: &[RowKey<'t>]) -> Vec<RowKey<'t>> {
        let mut open = Vec::with_capacity(keys.len());
        for row in by_row(keys) {
            let start = open.len();
            for key in row {
                match self.shared.pending.known(&key.unique.key) {
                    None => open.push(key.clone()),
                    Some(None) => {}
                    Some(Some(_)) => {
                        open.truncate(start);
                        break;
                    }
                }
            }
        }
        open
    }

    /// Decides rows in order. Returns the taken keys that may be free after a later wait (UNIQUE-4).
    async fn lock_sorted(
        &mut self,
        keys: &[RowKey<'_>],
        if_taken: IfTaken,
    ) -> SqlResult<Vec<Bytes>> {
        let most = self.txn.gateway().config().page_rows(PREFETCHED_KEYS);
        let mut outdated = Vec::new();
        let mut rest = keys;
        // The halves of a page that have been set aside, the next one last.
        let mut later = Vec::new();
        while !rest.is_empty() {
            let (page, after) = rest.split_at(by_row(rest).take(most).map(<[_]>::len).sum());
            rest = after;
            let mut next = Some(self.undecided(page));
            while let Some(mut part) = next {
                self.step().await?;
                if !part.is_empty() && !self.try_claim(&part, if_taken).await? {
                    let rows = by_row(&part).count();
                    if !self.shared.rekeyed.is_empty() {
                        self.lock_rekeyed().await?;
                    } else if rows == 1 {
                        if if_taken == IfTaken::Skip
                            && self.txn.isolation() == Isolation::ReadCommitted
                        {
                            let taken = keys.iter().filter(|it| self.is_taken(&it.unique));
                            outdated = taken.map(|it| it.unique.key.clone()).collect();
                        }
                        self.wait_and_claim(&part, if_taken).await?;
                    } else {
                        let half = by_row(&part).take(rows / 2).map(<[_]>::len).sum();
                        later.push(part.split_off(half));
                    }
                }
                // The next round lacks the keys that are decided by now.
                let remaining = if part.is_empty() { later.pop() } else { Some(part) };
                next = remaining.map(|part| self.undecided(&part));
            }
        }
        Ok(outdated)
    }

    /// Decides at least one row. Returns false, without effect, if that needs a wait (UNIQUE-2).
    async fn try_claim(&mut self, part: &[RowKey<'_>], if_taken: IfTaken) -> SqlResult<bool> {
        let mut keys: SmallVec<[Bytes; 2]> = part.iter().map(|it| it.unique.key.clone()).collect();
        if self.are_absent(&keys, if_taken == IfTaken::Fail).await? {
            self.ctx.changes.note_unlocked();
            return self.know_all(&keys, vec![None; keys.len()]).map(|()| true);
        }
        if part.iter().all(|it| self.needs_only_lock(&it.unique, if_taken)) {
            let values =
                self.lock_newest(&keys, self.for_claim(WRITE, if_taken), None).await.or_sql()?;
            return self.know_all(&keys, values).map(|()| true);
        }
        // The stronger locks of rows whose keys change share the request for the new keys.
        let count = keys.len();
        keys.extend(self.shared.rekeyed.iter().cloned());
        let lock =
            if keys.len() > count { RowLock::UPDATE } else { self.for_claim(WRITE, if_taken) };
        let mut locks = TentativeLocks::begin(self.txn).or_sql()?;
        let mut values = self.try_lock(&keys, lock, &mut locks).await?;
        let mut owners = Vec::new();
        for (key, value) in part.iter().zip(values.iter().flatten()) {
            owners.extend(key.unique.row_of(value.as_ref())?);
        }
        if if_taken == IfTaken::Update && !owners.is_empty() {
            match self.try_lock(&owners, WRITE, &mut locks).await? {
                Some(rows) => self.know_all(&owners, rows)?,
                None => values = None,
            }
        }
        let Some(values) = values else {
            return locks.give_up(self.txn, &[]).await.or_sql().map(|()| false);
        };
        let mut skipped = Vec::new();
        let mut rest = values.iter();
        for row in by_row(part) {
            let first_taken = row
                .iter()
                .map(|it| &it.unique)
                .zip(&mut rest)
                .filter(|it| it.1.is_some())
                .reduce(|a, _| a);
            let unlocked = first_taken.filter(|(key, _)| !self.stays_locked(key, if_taken));
            skipped.extend(unlocked.map(|(it, value)| (it.key.clone(), value.clone())));
        }
        if !skipped.is_empty() {
            return self.skip(skipped, locks).await.map(|()| true);
        }
        locks.keep(self.txn).await.or_sql()?;
        self.shared.rekeyed.clear();
        self.know_all(&keys[..count], values).map(|()| true)
    }

    /// Locks and reads keys, unless that needs a wait.
    async fn try_lock(
        &mut self,
        keys: &[Bytes],
        lock: RowLock,
        locks: &mut TentativeLocks,
    ) -> SqlResult<Option<Vec<Option<Bytes>>>> {
        let lock = RowLock { policy: WaitPolicy::Error, ..lock };
        match self.lock_newest(keys, lock, Some(locks)).await {
            Err(TxnError::Locked) => Ok(None),
            values => values.or_sql().map(Some),
        }
    }

    /// Records the taken keys for which DO NOTHING skips rows, and releases the locks (UNIQUE-3).
    async fn skip(
        &mut self,
        taken: Vec<(Bytes, Option<Bytes>)>,
        locks: TentativeLocks,
    ) -> SqlResult<()> {
        let (keys, values): (Vec<_>, Vec<_>) = taken.into_iter().unzip();
        let read = if self.txn.isolation() == Isolation::ReadCommitted { &[] } else { &keys[..] };
        locks.give_up(self.txn, read).await.or_sql()?;
        self.know_all(&keys, values)
    }

    /// Decides one row, waiting for the writers of its keys.
    async fn wait_and_claim(&mut self, keys: &[RowKey<'_>], if_taken: IfTaken) -> SqlResult<()> {
        // DO NOTHING first waits without any claim, and passes the holders of shared locks.
        let passes: &[RowLock] = if if_taken == IfTaken::Skip { &[SHARE, WRITE] } else { &[WRITE] };
        for lock in passes {
            for RowKey { unique: key, .. } in keys {
                let stays = self.stays_locked(key, if_taken);
                let own = self.for_claim(if stays { WRITE } else { *lock }, if_taken);
                let (locks, value) = self.lock_in_order(key, own, if_taken).await?;
                if value.is_some() && !stays {
                    return self.skip(vec![(key.key.clone(), value)], locks).await;
                }
                if value.is_none() && *lock == SHARE {
                    locks.give_up(self.txn, &[]).await.or_sql()?;
                    continue;
                }
                locks.keep(self.txn).await.or_sql()?;
                self.shared.pending.know(&key.key, value)?;
                if self.is_taken(key) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Locks a key, for an upsert after the row that has it (UNIQUE-2). Returns the key's value.
    async fn lock_in_order(
        &mut self,
        key: &UniqueKey<'_>,
        lock: RowLock,
        if_taken: IfTaken,
    ) -> SqlResult<(TentativeLocks, Option<Bytes>)> {
        let entry = std::slice::from_ref(&key.key);
        let needs_row = if_taken == IfTaken::Update && !key.is_primary();
        let mut owner = None;
        if needs_row {
            let value = self.txn.with(At::Transaction).read(key.key.clone(), Access::Peek).await;
            owner = key.row_of(value.or_sql()?.as_ref())?;
        }
        loop {
            self.step().await?;
            let mut locks = TentativeLocks::begin(self.txn).or_sql()?;
            let row = self.lock_newest(owner.as_slice(), WRITE, Some(&mut locks)).await.or_sql()?;
            let value = self.lock_newest(entry, lock, Some(&mut locks)).await;
            let value = value.or_sql()?.pop().flatten();
            let found = key.row_of(value.as_ref())?.filter(|_| needs_row);
            if found == owner {
                self.know_all(owner.as_slice(), row)?;
                return Ok((locks, value));
            }
            // The key has changed hands during the wait.
            locks.give_up(self.txn, &[]).await.or_sql()?;
            owner = found;
        }
    }

    fn know_all(&mut self, keys: &[Bytes], values: Vec<Option<Bytes>>) -> SqlResult<()> {
        keys.iter().zip(values).try_for_each(|(key, value)| self.shared.pending.know(key, value))
    }
}
