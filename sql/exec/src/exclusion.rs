//! Checks exclusion constraints.
//!
//! - EXCLUSION-1. A check reads the entries of all rows that could conflict, and the commit
//!   validates that read at every isolation level. Of two conflicting transactions, the later one
//!   therefore fails. Nothing else is needed for correctness.
//! - EXCLUSION-2. After its check, a transaction writes its entries as intents. A conflicting check
//!   then waits for it and reports 23P01, instead of failing at the commit with 40001.
//! - EXCLUSION-3. A lock on the rows' group covers the check and that write, so that two checks
//!   cannot miss each other. A first read waits for open transactions without the lock.
//! - EXCLUSION-4. READ COMMITTED refreshes validated reads at every statement, which would take
//!   quadratic time. Its checks are therefore provisional, and the caller repeats them before the
//!   commit.
//! - EXCLUSION-5. A transaction locks the entries whose removal it buffers, and a check waits for
//!   those locks. Above READ COMMITTED a removal fails the waiter with 40001, so it waits only
//!   after a conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::method::ExclusionOperator;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_rows::OrSql;
use sql_rows::large::{self, Chunks, Loader};
use sql_rows::row::{self, Row};
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Bound, Datum, Network, Range as RangeValue, TextFormat};
use txn::db::{
    Access, Flush, Isolation, LockStrength, OuterReads, OwnWrites, RowLock, TentativeLocks,
    TxnError, TxnHandle, Validate, WaitPolicy, Writers,
};

use crate::pending::Pending;
use crate::search::ExclusionPlace;
use crate::search::interval::{Interval, bounds};
use crate::search::key::{RowKey, TermSpace, suffix};

/// The SQLSTATE of a conflict.
pub const EXCLUSION_VIOLATION: SqlState = SqlState::new("23P01");
/// Entries of each span, or rows, that one request reads.
const PAGE: usize = 256;
/// Keys of one group are checked by one read of the interval that covers them if there are this
/// many. They are then compared with each row in it, which limits their number.
const MIN_MERGED: usize = 16;
const MAX_MERGED: usize = 128;
/// A statement that needs more reads than this relies on EXCLUSION-1 alone.
const MAX_LOCKED_PROBES: usize = 100;

/// The key values of a checked row and of a row that it conflicts with.
pub type Conflict = (Row, Row);

/// One read, and the keys that it checks with the intervals that a conflicting row overlaps.
struct Probe<'k> {
    space: TermSpace,
    keys: Vec<(Option<Interval>, &'k [Datum])>,
}

impl Probe<'_> {
    fn spans(&self) -> Vec<Range<Bytes>> {
        let intervals = self.keys.iter().filter_map(|(interval, _)| *interval);
        let cover = intervals
            .reduce(|a, b| Interval { first: a.first.min(b.first), last: a.last.max(b.last) });
        cover.map_or_else(|| vec![self.space.span(&[])], |cover| cover.overlapping(&self.space))
    }
}

/// Checks rows against one exclusion constraint.
pub struct ExclusionCheck<'a> {
    /// The table.
    pub table: &'a TableDescriptor,
    /// The constraint's index.
    pub index: &'a IndexDescriptor,
    /// The statement's memory.
    pub pool: &'a Pool,
    /// The statement's work counter.
    pub interrupt: &'a Interrupt,
}

impl ExclusionCheck<'_> {
    /// True if [`Self::confirm`] must repeat the check of [`Self::written`] (EXCLUSION-4).
    pub fn is_provisional(commits_next: bool, txn: &TxnHandle) -> bool {
        !commits_next && txn.isolation() == Isolation::ReadCommitted
    }

    /// Checks the key values of rows that the transaction has written. Ignores keys that no row has
    /// any more. `commits_next` says that the transaction ends with this statement.
    #[txn::boxed]
    pub async fn written(
        &self,
        keys: &[&[Datum]],
        commits_next: bool,
        txn: &mut TxnHandle,
    ) -> SqlResult<Option<Conflict>> {
        let probes = self.probes(keys)?;
        let is_final = !Self::is_provisional(commits_next, txn);
        if probes.is_empty() || probes.len() > MAX_LOCKED_PROBES {
            return self.find(&probes, None, is_final, txn).await;
        }
        let txn = &mut *txn.with(OwnWrites::ALL);
        let unlocked = txn.savepoint().or_sql()?;
        let has_waited = self.lock(&probes, txn).await?;
        if is_final && txn.isolation() == Isolation::ReadCommitted {
            // A final check cannot advance past the rows of earlier holders. If it still meets any, a
            // statement that is its whole transaction runs again.
            if has_waited {
                self.wait_for_writers(&probes, txn).await?;
            }
            txn.try_catch_up().await.or_sql()?;
        }
        let found = self.find(&probes, None, is_final, txn).await?;
        if found.is_none() && !commits_next {
            Box::pin(txn.flush(Flush::Complete)).await.or_sql()?;
            txn.rollback_to(unlocked).or_sql()?;
        }
        if found.is_some() && txn.isolation() != Isolation::ReadCommitted {
            // The remover may go on to write to the same group.
            txn.rollback_to(unlocked).or_sql()?;
            self.wait_for_removals(&probes, txn).await?;
        }
        txn.release(unlocked).or_sql()?;
        Ok(found)
    }

    /// Checks the key values of stored rows by EXCLUSION-1 alone.
    #[txn::boxed]
    pub async fn confirm(
        &self,
        keys: &[&[Datum]],
        txn: &mut TxnHandle,
    ) -> SqlResult<Option<Conflict>> {
        self.find(&self.probes(keys)?, None, true, txn).await
    }

    /// True if a row that is not written yet would conflict. Its group stays locked.
    pub(crate) async fn rejects(
        &self,
        key: &[Datum],
        pending: &Pending,
        txn: &mut TxnHandle,
    ) -> SqlResult<bool> {
        let probes = self.probes(&[key])?;
        self.lock(&probes, txn).await?;
        Ok(self.find(&probes, Some(pending), false, txn).await?.is_some())
    }

    fn probes<'k>(&self, keys: &[&'k [Datum]]) -> SqlResult<Vec<Probe<'k>>> {
        let mut groups: BTreeMap<TermSpace, Vec<_>> = BTreeMap::new();
        for key in keys {
            self.interrupt.spend(1)?;
            let Some(place) = ExclusionPlace::of(self.table, self.index, key)? else { continue };
            let interval = place.interval.map(|(interval, operator)| match operator {
                ExclusionOperator::Adjacent => interval.widened(),
                _ => interval,
            });
            groups.entry(place.space).or_default().push((interval, *key));
        }
        let mut probes = Vec::new();
        for (space, mut keys) in groups {
            // A short statement reports the conflict of its later row, as row-by-row checks do.
            keys.reverse();
            let size = if keys.len() < MIN_MERGED { 1 } else { MAX_MERGED };
            if size > 1 {
                keys.sort_by_key(|(interval, _)| *interval);
            }
            let parts = keys.chunks(size);
            probes.extend(parts.map(|keys| Probe { space: space.clone(), keys: keys.to_vec() }));
        }
        Ok(probes)
    }

    /// Locks the groups (EXCLUSION-3). Returns true if one had a holder.
    async fn lock(&self, probes: &[Probe<'_>], txn: &mut TxnHandle) -> SqlResult<bool> {
        let mut names: Vec<Bytes> = probes.iter().map(|it| it.space.start.clone().into()).collect();
        names.dedup();
        match txn.isolation() {
            Isolation::ReadCommitted => self.wait_for_removals(probes, txn).await?,
            _ => drop(self.wait_for_writers(probes, txn).await?),
        }
        let at_once = RowLock { policy: WaitPolicy::Error, ..RowLock::UPDATE };
        match txn.read_many(&names, Access::Lock(at_once)).await {
            Err(TxnError::Locked) => txn.read_many(&names, Access::FOR_UPDATE).await.map(|_| true),
            locked => locked.map(|_| false),
        }
        .or_sql()
    }

    /// Waits for the intents in the probes' spans, and for the locks of EXCLUSION-5.
    async fn wait_for_removals(&self, probes: &[Probe<'_>], txn: &mut TxnHandle) -> SqlResult<()> {
        let share = |policy| RowLock { strength: LockStrength::Share, policy, ..RowLock::UPDATE };
        let entries = self.wait_for_writers(probes, txn).await?;
        let free = txn.read_many(&entries, Access::Look(share(WaitPolicy::Skip))).await.or_sql()?;
        // One at a time, because a remover may need the other entries too.
        for (entry, _) in entries.into_iter().zip(free).filter(|(_, value)| value.is_none()) {
            let mut locks = TentativeLocks::begin(txn).or_sql()?;
            txn.lock_newest(&[entry], share(WaitPolicy::Block), Some(&mut locks)).await.or_sql()?;
            locks.give_up(txn, &[]).await.or_sql()?;
        }
        Ok(())
    }

    /// Returns the keys of the first entries of each probe. At READ COMMITTED, this read does not tie
    /// the transaction to its timestamp.
    async fn wait_for_writers(
        &self,
        probes: &[Probe<'_>],
        txn: &mut TxnHandle,
    ) -> SqlResult<Vec<Bytes>> {
        let catches_up = txn.isolation() == Isolation::ReadCommitted;
        let outer = match catches_up {
            true => Some(OuterReads::begin_nested(txn).await.or_sql()?),
            false => None,
        };
        let txn = &mut *txn.with(Writers::Wait);
        let mut entries = Vec::new();
        for probe in probes {
            let pages = txn.scan_spans(&probe.spans(), PAGE).await.or_sql()?;
            let found = pages.iter().flat_map(|(page, _)| page.iter()).take(PAGE);
            entries.extend(found.map(|(key, _)| Bytes::copy_from_slice(key)));
        }
        if let Some(outer) = outer {
            outer.restore(txn);
        }
        Ok(entries)
    }

    /// Returns the first conflict. With `pending`, the checked rows are not in the table.
    async fn find(
        &self,
        probes: &[Probe<'_>],
        pending: Option<&Pending>,
        is_final: bool,
        txn: &mut TxnHandle,
    ) -> SqlResult<Option<Conflict>> {
        let outer = match txn.isolation() == Isolation::ReadCommitted && !is_final {
            true => Some(OuterReads::begin_nested(txn).await.or_sql()?),
            false => None,
        };
        let validate = if is_final { Validate::AtCommit } else { Validate::ByLevel };
        let txn = &mut *txn.with((OwnWrites::ALL, validate, Writers::Wait));
        let mut found = Ok(None);
        for probe in probes {
            found = Box::pin(self.find_in(probe, pending, txn)).await;
            if !matches!(found, Ok(None)) {
                break;
            }
        }
        if let Some(outer) = outer {
            outer.restore(txn);
        }
        found
    }

    async fn find_in(
        &self,
        probe: &Probe<'_>,
        pending: Option<&Pending>,
        txn: &mut TxnHandle,
    ) -> SqlResult<Option<Conflict>> {
        let mut spans = probe.spans();
        let start = probe.space.start.len();
        let mut listed = BTreeSet::new();
        let mut held = self.pool.reserve();
        for span in &spans {
            for key in pending.iter().flat_map(|pending| pending.keys_in(span.clone())) {
                listed.insert(RowKey::new(suffix(key, start)?));
            }
        }
        while !spans.is_empty() {
            let pages = txn.scan_spans(&std::mem::take(&mut spans), PAGE).await.or_sql()?;
            for (page, rest) in pages {
                for (key, _) in page.iter() {
                    if listed.insert(RowKey::new(suffix(key, start)?)) {
                        held.grow(size_of::<RowKey>() + key.len())?;
                    }
                }
                spans.extend(rest);
            }
            self.step().await?;
        }
        if listed.len() + usize::from(pending.is_some()) < 2 {
            return Ok(None);
        }
        let keys: SqlResult<Vec<_>> = listed.iter().map(|key| key.in_table(self.table)).collect();
        let keys = keys?;
        let columns = Vec::from_iter(self.index.key.iter().map(|(id, _)| *id));
        // For each key: whether its own row was seen, and another row that conflicts with it.
        let mut seen: Vec<(bool, Option<Row>)> = vec![(pending.is_some(), None); probe.keys.len()];
        for keys in keys.chunks(PAGE) {
            let stored = txn.read_many(keys, Access::Plain).await.or_sql()?;
            for (key, stored) in keys.iter().zip(&stored) {
                let newest = pending.and_then(|pending| pending.known(key)).unwrap_or(stored);
                let Some(stored) = newest else { continue };
                let mut stored = stored.clone();
                if row::is_partial(&stored) {
                    let loader = Loader::new(self.table, Some(&columns));
                    let mut keys = loader.keys(&stored)?;
                    let mut chunks: Chunks =
                        pending.map(|it| it.take_known(&mut keys)).unwrap_or_default();
                    large::fetch(txn, keys, &mut chunks).await?;
                    stored = loader.assemble(&stored, &chunks)?;
                }
                let row = row::decode_wanted(self.table, &columns, &stored)?;
                if let Some(conflict) = self.compare(probe, &row, &mut seen)? {
                    return Ok(Some(conflict));
                }
            }
            self.step().await?;
        }
        Ok(None)
    }

    async fn step(&self) -> SqlResult<()> {
        self.interrupt.spend(PAGE as u32)?;
        if self.interrupt.is_due() { self.interrupt.give_way().await } else { Ok(()) }
    }

    /// Compares a stored row's key values with the keys of a probe.
    fn compare(
        &self,
        probe: &Probe<'_>,
        row: &Row,
        seen: &mut [(bool, Option<Row>)],
    ) -> SqlResult<Option<Conflict>> {
        let Some(place) = ExclusionPlace::of(self.table, self.index, row)? else { return Ok(None) };
        for ((interval, key), (exists, other)) in probe.keys.iter().zip(seen) {
            let pair = interval.zip(place.interval);
            if pair.is_some_and(|(a, (b, _))| a.last < b.first || b.last < a.first) {
                continue;
            }
            let mut is_same = true;
            let mut conflicts = true;
            for (at, operator) in self.index.exclusion.iter().enumerate() {
                let (ty, _) = row::key_column(self.table, self.index, at)?;
                let is_equal = ty.compare(&key[at], &row[at]).is_eq();
                is_same &= is_equal;
                conflicts &= match operator {
                    ExclusionOperator::Equal => is_equal,
                    ExclusionOperator::NotEqual => !is_equal,
                    ExclusionOperator::Overlaps => overlaps(&key[at], &row[at]),
                    ExclusionOperator::Adjacent => {
                        precedes(&key[at], &row[at]) || precedes(&row[at], &key[at])
                    }
                };
            }
            if is_same && !*exists {
                *exists = true;
            } else if conflicts && other.is_none() {
                *other = Some(row.clone());
            }
            if let Some(other) = other.take_if(|_| *exists) {
                return Ok(Some((key.to_vec(), other)));
            }
        }
        Ok(None)
    }

    /// Builds error 23P01, for a new constraint if `is_new` and otherwise for a write.
    pub fn violation(
        &self,
        (key, other): &Conflict,
        is_new: bool,
        format: &TextFormat,
    ) -> SqlError {
        let table = self.table;
        let name = &self.index.name;
        let show = |values: &Row| {
            let places = self.index.declared().iter().filter_map(|(id, _)| table.position(*id));
            let (names, values): (Vec<_>, Vec<_>) = (places.map(|at| &table.columns[at]))
                .zip(values)
                .map(|(it, value)| (table.display_name(it), value.to_text(it.ty, format)))
                .unzip();
            format!("({})=({})", names.join(", "), values.join(", "))
        };
        let (text, detail) = match is_new {
            true => {
                ("could not create", format!("{} conflicts with key {}", show(other), show(key)))
            }
            false => (
                "conflicting key value violates",
                format!("{} conflicts with existing key {}", show(key), show(other)),
            ),
        };
        SqlError::new(EXCLUSION_VIOLATION, format!("{text} exclusion constraint \"{name}\""))
            .detail(format!("Key {detail}."))
            .about(ErrorObject {
                schema: Some(table.schema.clone()),
                table: Some(table.name.clone()),
                constraint: Some(name.clone()),
                ..ErrorObject::default()
            })
    }
}

fn overlaps(a: &Datum, b: &Datum) -> bool {
    if let Some((a, b)) = Network::of(a).zip(Network::of(b)) {
        return a.includes(b) || b.includes(a);
    }
    let is_below =
        |upper: &Bound, lower: &Bound| RangeValue::order((upper, false), (lower, true)).is_lt();
    let others = bounds(b);
    bounds(a).into_iter().any(|(lower, upper)| {
        let next = others.partition_point(|other| is_below(&other.1, lower));
        others.get(next).is_some_and(|other| !is_below(upper, &other.0))
    })
}

/// True if `b` begins where `a` ends.
fn precedes(a: &Datum, b: &Datum) -> bool {
    bounds(a).last().zip(bounds(b).first()).is_some_and(|(a, b)| RangeValue::touch(&a.1, &b.0))
}
