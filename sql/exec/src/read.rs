//! Point reads, and row lookups for secondary index entries.

pub(crate) mod ahead;
mod blind;
mod entries;
mod found;
pub(crate) mod locate;
mod lookups;
mod matching;
mod merge;
mod nearest;
mod partial;
mod posting_list;
mod postings;
mod resolved;
mod searches;

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};
use sql_plan::{Expr, Node, RowLock, WaitPolicy, node};
use sql_rows::row::{self, Projection, Row};
use sql_rows::{OrSql, of_table};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use txn::db::{Access, Isolation, Unlocked};
use txn::rows::Rows;

pub(crate) use self::entries::EntryDecoder;
pub(crate) use self::found::FoundRows;
pub(crate) use self::lookups::{FIRST_LOOKUPS, LookupQueue, next_count};
pub(crate) use self::matching::{Candidates, Matcher};
pub(crate) use self::merge::{Merge, page_of};
pub(crate) use self::resolved::ResolvedScan;
pub(crate) use self::searches::run_search;
use crate::batch::{Batch, BatchBuilder, MAX_ROWS};
use crate::changed::{self, Lookup};
use crate::context::Run;
pub(crate) use crate::spans::{Keys, index_of, inputs, keys};
use crate::{route, store};

/// After this many failed attempts, a statement locks all that it scans, so that it makes progress.
/// One with a snapshot of its own tests its join again instead ([`changed::JoinLocks`]).
const MAX_OPTIMISTIC_ATTEMPTS: u32 = 3;

/// A plain read of this many keys leaves one span in the timestamp cache, which delays older writers
/// between the keys too. An entry for each key would cost more than the lookups.
const MIN_SPANNED_KEYS: usize = 128;

/// Whether a change of a row that the statement has only read would reach the client as 40001.
fn cannot_retry(run: &Run<'_>) -> bool {
    run.txn.isolation() == Isolation::Serializable && !run.ctx.may_repeat
}

/// Whether a scan takes a lock itself that the plan leaves to [`node::LockSources`].
pub(crate) fn locks_in_scan(lock: RowLock, run: &Run<'_>) -> bool {
    // A policy may be a filter or a join above the scan, and the rows that it hides must stay free.
    !run.shared.hides_rows
        && run.shared.scans_lock.unwrap_or_else(|| {
            let is_contended = run.txn.attempt().failures >= MAX_OPTIMISTIC_ATTEMPTS
                && !run.txn.reads().has_snapshot;
            lock.policy == WaitPolicy::Block && (cannot_retry(run) || is_contended)
        })
}

/// True if the column types keep a long page of a table's rows small.
pub(crate) fn has_small_rows(table: &TableDescriptor) -> bool {
    const MAX_LENGTH: i32 = 1_024;
    table.columns.iter().all(|column| {
        column.ty.typlen() > 0
            || column.ty.is_text() && (0..=MAX_LENGTH).contains(&column.ty.typmod())
    })
}

/// How rows are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadMode {
    /// An ordinary read, added to the read set.
    Plain,
    /// A read of candidates that the consumer locks and reads again ([`node::Scan::looks`]).
    Looking(RowLock),
    /// A locking read.
    Locked(RowLock),
}

impl ReadMode {
    /// Returns the read mode of a scan.
    pub(crate) fn of(scan: &node::Scan, run: &Run<'_>) -> Self {
        let chosen = |lock| run.shared.lock_of(scan.table.id, lock);
        match (scan.lock.map(chosen), scan.looks.map(chosen)) {
            (Some(lock), _) => ReadMode::Locked(lock),
            (None, Some(lock)) if lock.policy == WaitPolicy::Skip => ReadMode::Looking(lock),
            (None, Some(lock)) if locks_in_scan(lock, run) => ReadMode::Locked(lock),
            (None, _) => ReadMode::Plain,
        }
    }

    /// Returns the read mode for index entries. Rows are locked, but secondary entries are not.
    pub(crate) fn of_entries(self, table: &TableDescriptor, index: &IndexDescriptor) -> Self {
        match self {
            ReadMode::Locked(_) if !table.holds_rows(index) => ReadMode::Plain,
            // An update that deletes an entry may admit FOR KEY SHARE, so only the row can tell.
            ReadMode::Looking(lock)
                if !table.holds_rows(index)
                    && lock.strength == sql_plan::LockStrength::KeyShare =>
            {
                ReadMode::Looking(RowLock { policy: WaitPolicy::Block, ..lock })
            }
            how => how,
        }
    }
}

async fn point(
    key: &Bytes,
    how: ReadMode,
    update: Option<&Node>,
    run: &mut Run<'_>,
) -> SqlResult<Option<Bytes>> {
    // A retryable statement need not lock an uncontended key, unless it must exclude FOR KEY SHARE.
    let is_weak = |lock: RowLock| lock.strength != sql_plan::LockStrength::Update;
    let is_free = matches!(how, ReadMode::Locked(lock) if is_weak(lock)) && run.ctx.may_repeat;
    if is_free {
        // A row that is not written may justify another write, as the parent of a new child does.
        let is_shared = matches!(how, ReadMode::Locked(lock) if lock.strength > sql_plan::LockStrength::NoKeyUpdate);
        let check = if is_shared || run.shared.has_ctes { Unlocked::Kept } else { Unlocked::Read };
        if let Some(value) = run.txn.get_unlocked(key, check).or_sql()? {
            return Ok(value);
        }
    }
    let value = match how {
        ReadMode::Locked(lock) if run.txn.reads().has_snapshot && !run.shared.is_single_read => {
            return Box::pin(Lookup::lock_at_snapshot(key, lock, run)).await;
        }
        ReadMode::Locked(lock) => match update {
            Some(update) => blind::lock_row(update, key.clone(), lock, run).await,
            None => run.txn.read(key.clone(), Access::Lock(changed::of_row(lock, run))).await,
        },
        ReadMode::Plain | ReadMode::Looking(_) => run.txn.get(key.clone()).await,
    };
    value.or_sql()
}

/// Reads the keys and returns the entries that exist, in the order of `keys`.
pub(crate) async fn points(keys: Vec<Bytes>, how: ReadMode, run: &mut Run<'_>) -> SqlResult<Rows> {
    let values = match how {
        ReadMode::Locked(lock) => changed::lock_keys(&keys, lock, run).await?,
        // A single key can take the local fast path.
        ReadMode::Plain if matches!(&keys[..], [key] if key.len() <= row::MAX_KEY_LEN) => {
            vec![run.txn.get(keys[0].clone()).await.or_sql()?]
        }
        ReadMode::Plain if keys.len() >= MIN_SPANNED_KEYS => {
            let keys = keys.iter().map(|key| (key, b"")).collect();
            return run.txn.fetch_rows(keys).await.or_sql();
        }
        ReadMode::Plain => run.txn.read_many(&keys, Access::Plain).await.or_sql()?,
        ReadMode::Looking(lock) => {
            run.txn.read_many(&keys, Access::Look(store::txn_lock(lock))).await.or_sql()?
        }
    };
    Ok(changed::found(keys, values))
}

/// Removes up to one batch from the front of `rows` and decodes the given columns. Returns `None`
/// if `rows` is empty. `missing` supplies columns that a stored row lacks. The caller must apply
/// `filter`: a row that fails it may lack its large values.
pub(crate) async fn batch(
    rows: &mut Rows,
    (table, columns): (&TableDescriptor, &[ColumnId]),
    types: &[SqlType],
    missing: &[Datum],
    filter: Option<&Expr>,
    run: &mut Run<'_>,
) -> SqlResult<Option<Batch>> {
    let capacity = rows.len().min(MAX_ROWS);
    let mut builder = BatchBuilder::with_capacity(types, capacity, &run.shared.pool);
    let stored = table.layout.all_stored(columns);
    let wanted = Projection::new(&stored);
    let mut taken = 0;
    let mut is_partial = false;
    for (_, stored) in rows.iter() {
        is_partial = row::is_partial(stored);
        if is_partial || builder.is_full() {
            break;
        }
        builder.push_stored(stored, &wanted, missing)?;
        taken += 1;
    }
    run.ctx.eval.interrupt.spend(taken)?;
    rows.take(taken as usize);
    if is_partial && !builder.is_full() {
        let most = MAX_ROWS - taken as usize;
        for stored in Box::pin(partial::take(rows, most, (table, columns), filter, run)).await? {
            builder.push_stored(&stored, &wanted, missing)?;
        }
    }
    Ok(builder.finish())
}

/// The primary keys that entries of a secondary index point to.
pub(crate) fn row_keys(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    entries: &Rows,
) -> SqlResult<Vec<Bytes>> {
    let decoder = row::PointerDecoder::new(table, index)?;
    let mut keys = Vec::with_capacity(entries.len());
    for (key, value) in entries.iter() {
        keys.push(decoder.primary_key(key, value)?);
    }
    Ok(keys)
}

/// Fetches the rows for entries of any index.
pub(crate) async fn rows_of(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    entries: Rows,
    how: ReadMode,
    run: &mut Run<'_>,
) -> SqlResult<Rows> {
    entries.iter().take(1).for_each(|entry| run.ctx.tenant.note(table, index, entry));
    if table.holds_rows(index) {
        return Ok(entries);
    }
    let keys = match how {
        // A lock would keep the buffer that these keys share.
        ReadMode::Plain => {
            row::PointerDecoder::new(table, index)?.primary_keys(entries.iter(), entries.len())?
        }
        ReadMode::Looking(_) | ReadMode::Locked(_) => row_keys(table, index, &entries)?,
    };
    let may_lack = match how {
        ReadMode::Plain => false,
        // The row may be locked by another transaction, or deleted since its entry was read.
        ReadMode::Looking(_) => true,
        // SKIP LOCKED omits rows that other transactions have locked. An entry in a statement's
        // snapshot may belong to a row that has been deleted since.
        ReadMode::Locked(lock) => lock.policy == WaitPolicy::Skip || run.txn.reads().has_snapshot,
    };
    let rows = points(keys, how, run).await?;
    if rows.len() < entries.len() && !may_lack {
        // The statement may have guessed the entry, which then is in no read set (LOCATE-1).
        let is_guess =
            how != ReadMode::Plain && table.locator().is_some_and(|it| it.id == index.id);
        return Err(if is_guess {
            store::restart_error()
        } else {
            store::missing_row(table, index)
        });
    }
    Ok(rows)
}

/// Runs a point scan. Returns the row's columns if it exists and passes the filter. `update` is
/// the statement, if it updates this row and returns nothing.
pub(crate) async fn point_row(
    (node, resolved): (&node::Scan, Option<&ResolvedScan>),
    update: Option<&Node>,
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let node::Scan { table, index, columns, .. } = node;
    if !run.shared.replaced.is_empty()
        && let Some(row) = Box::pin(changed::row_of_recheck(node, run)).await?
    {
        return Ok(row);
    }
    let how = ReadMode::of(node, run);
    let index = table.index(*index);
    let index = index.ok_or_else(|| SqlError::internal("no such index"))?;
    let encode = |scan: &ResolvedScan| {
        let mut outer_value = |expr: &Expr| match expr {
            Expr::Outer { level: 0, slot, .. } => run.outer.last()?.get(*slot).cloned(),
            _ => None,
        };
        let push = |key: &mut Vec<u8>| scan.push_key(key, node, run.ctx.params, &mut outer_value);
        run.ctx.encoder.with(|buffer| buffer.point_key(&scan.encoder, (table, index), push))
    };
    let key = match resolved.and_then(encode) {
        Some(key) => key,
        None => match keys(node, index, run).await?.pop() {
            Some(Keys::Point(key)) => key,
            _ => return Ok(None),
        },
    };
    let named = |error| of_table(error, &table.name);
    let lock = if let ReadMode::Locked(lock) = how { Some(lock) } else { None };
    let lookup = Lookup::begin(node, index, lock, run);
    if let Some(matcher) = Matcher::of(node, run) {
        let mut keys = vec![key];
        if route::is_located(node) {
            keys =
                row_keys(table, index, &Box::pin(locate::entries(table, keys, how, run)).await?)?;
        } else if !table.holds_rows(index) {
            keys = row_keys(table, index, &Box::pin(points(keys, ReadMode::Plain, run)).await?)?;
        }
        if let Some((primary, key)) = table.primary().zip(keys.first()) {
            run.ctx.tenant.note(table, primary, (key, &[]));
        }
        let selected = if table.holds_rows(index) { Vec::new() } else { keys.clone() };
        let matched = Box::pin(matcher.lock(Candidates::Points(keys), 1, 1, run)).await;
        let matched = matched.map_err(named)?;
        run.ctx.changes.count_reads(node, 1, matched.page.len());
        let rows = matched.rows;
        let Some((_, stored)) = rows.iter().next() else {
            return lookup.end_unmatched(selected, run).await.map(|()| None);
        };
        return run.decode(table, Some(columns), stored).await.map(Some);
    }
    let value = match route::is_located(node) {
        true => Box::pin(locate::entries(table, vec![key.clone()], how, run))
            .await
            .map(|entries| entries.into_value(&key)),
        false => point(&key, how.of_entries(table, index), update, run).await,
    };
    let value = value.map_err(named)?;
    run.ctx.changes.count_reads(node, 1, value.is_some().into());
    lookup.check(&key, &value, run).await?;
    let Some(value) = value else {
        return Ok(None);
    };
    run.ctx.tenant.note(table, index, (&key, &value));
    let entry = (key, value);
    let is_locked = lock.is_some();
    // A statement that reads nothing else may as well have begun after its wait.
    let is_current = run.shared.is_single_read || !run.txn.reads().is_snapshot_behind;
    let row = if table.holds_rows(index) && (!is_locked || is_current && !run.shared.is_paused) {
        let stored = run.loaded(table, Some(columns), entry.1).await?;
        Some(match resolved {
            Some(resolved) => resolved.row(&stored, columns.len()),
            None => row::decode_wanted(table, columns, &stored),
        })
    } else {
        let entries = [entry.clone()].into_iter().collect();
        let mut rows = Box::pin(rows_of(table, index, entries, how, run)).await.map_err(named)?;
        if is_locked {
            rows = Box::pin(changed::used_rows(node, rows, run)).await?;
        }
        // SKIP LOCKED may have skipped the row, or it has lost the entry.
        let Some((_, stored)) = rows.iter().next() else {
            if is_locked && lookup.minds_loss(run) {
                let keys = row_keys(table, index, &[entry].into_iter().collect())?;
                Box::pin(lookup.end_lost(keys, run)).await?;
            }
            return Ok(None);
        };
        Some(run.decode(table, Some(columns), stored).await)
    };
    let row = row.transpose()?;
    if let (Some(row), Some(filter)) = (&row, &node.filter)
        && !run.holds(filter, row).await?
    {
        return Ok(None);
    }
    Ok(row)
}
