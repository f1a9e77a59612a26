//! Tests a row of a join again after one of the stored rows behind it has changed
//! (RECHECK-1).
//!
//! The new version is paired with the same rows of the other tables. Usually no column has changed
//! that the join uses, and the new values replace the old ones. Otherwise the join runs again, with
//! the locked rows and their old partners in place of their tables. An anti join then sees no row, as
//! in PostgreSQL. A MERGE evaluates its join condition on the row instead, and treats the source row
//! as unmatched if that fails or the target row is gone.
//!
//! A partner with volatile values is not computed again, but taken from the row. If the row does not
//! show all of it, or a lateral query now yields other rows, the statement restarts.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexDescriptor};
use sql_plan::{Effects, Expr, JoinKind, Node, node};
use sql_rows::{OrSql, Row, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Record, SqlType};

use super::moves;
use super::scan::scanned;
use crate::context::Run;
use crate::keys::compare;
use crate::lineage::{self, Origin};

/// After this many runs of its join, a write restarts instead, which runs the join only once more.
/// Each restart allows eight times as many, so that the write ends under steady changes.
const MAX_RERUNS: usize = 8;

/// One table's part of a row, after it was locked.
#[derive(Clone, Default)]
pub(super) struct Locked {
    /// `None` if the row has no part of this table.
    pub(super) stored: Option<Bytes>,
    /// The columns that differ from what the join saw, with their old values.
    pub(super) changed: Vec<(ColumnId, Datum)>,
    /// Another transaction has deleted the target row of a MERGE.
    pub(super) is_deleted: bool,
}

impl Locked {
    pub(super) fn is_unchanged(&self) -> bool {
        self.changed.is_empty() && !self.is_deleted
    }
}

/// Unlike `==`, tells apart the two zeros, and equates NaN with itself.
pub(super) fn is_same(old: &Datum, new: &Datum) -> bool {
    match (old, new) {
        (Datum::Float4(old), Datum::Float4(new)) => old.to_bits() == new.to_bits(),
        (Datum::Float8(old), Datum::Float8(new)) => old.to_bits() == new.to_bits(),
        _ => old == new,
    }
}

/// Returns the row as it is with the locked versions, one for each source, or `None` if they no
/// longer qualify. `reruns` counts the runs of the join.
pub(super) async fn row(
    node: &node::LockSources,
    mut row: Row,
    locked: &[Locked],
    reruns: &mut u32,
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let (input, origins) = join_of(node);
    let scans: Option<Vec<_>> = node.sources.iter().map(|it| scan_of(it, &origins)).collect();
    let Some(scans) = scans else { return restart(run).await };
    if let Some(on) = &node.merge_on {
        let target = scans.iter().copied().zip(locked).find(|(_, part)| !part.is_unchanged());
        let Some((scan, part)) = target else { return Ok(Some(row)) };
        return merged(node, on, row, (scan, part), &origins, run).await;
    }
    let is_source = |scan: &node::Scan| scans.iter().any(|known| std::ptr::eq(*known, scan));
    // A value that is computed from a column needs the join to run again, as a condition does.
    let computed = (0..row.len()).filter(|slot| origins[*slot].iter().any(|it| !it.is_copy));
    let selections = lineage::selections(input, computed.collect(), &is_source);
    let changed_tables = locked.iter().filter(|it| !it.changed.is_empty()).count();
    let mut needs_rerun = false;
    let mut replacements = Vec::new();
    for (scan, Locked { stored, changed, .. }) in scans.iter().copied().zip(locked) {
        let Some(stored) = stored.as_ref().filter(|_| !changed.is_empty()) else { continue };
        let selection = selections.iter().find(|it| it.scan == lineage::address(scan));
        let selection = selection.ok_or_else(|| SqlError::internal("a lock without a scan"))?;
        let new = run.decode(&scan.table, None, stored).await?;
        let mut qualifies = selection.is_correlated || scanned(scan, stored, run).await?.is_some();
        for (id, old) in changed {
            let Some(at) = scan.table.position(*id) else { continue };
            needs_rerun |=
                selection.columns.contains(id) || selection.is_correlated && is_tested(scan, *id);
            // The other side still has the old value, unless it has changed too.
            if selection.equated.contains(id) && changed_tables == 1 {
                let ty = scan.table.columns[at].ty;
                qualifies &= !new[at].is_null() && compare(ty, old, &new[at]).is_eq();
            }
            let is_column = |it: &Origin<'_>| std::ptr::eq(it.scan, scan) && it.column == *id;
            let slots = (0..row.len()).filter(|slot| origins[*slot].iter().any(is_column));
            replacements.extend(slots.map(|slot| (slot, new[at].clone())));
        }
        if !qualifies {
            // To MERGE, a row that no longer matches is one more source row without a match.
            return if node.is_merge { restart(run).await } else { Ok(None) };
        }
    }
    if !needs_rerun {
        replacements.into_iter().for_each(|(slot, value)| row[slot] = value);
        return Ok(Some(row));
    }
    *reruns += 1;
    let is_write = node.sources.iter().any(|source| source.scan_may_lock);
    let most =
        run.txn.gateway().config().page_rows(MAX_RERUNS) << (3 * run.txn.attempt().failures.min(8));
    if node.is_merge
        || input.contains(&lineage::locks_rows)
        || is_write && *reruns as usize > most && run.can_restart()
    {
        return restart(run).await;
    }
    let own = scans.iter().zip(locked);
    let mut replaced: Vec<_> =
        own.map(|(scan, it)| (lineage::address(scan), it.stored.clone())).collect();
    let is_one_row = add_partners(node, input, &row, &origins, &mut replaced, run).await?;
    // As in PostgreSQL, functions are called again for this row. A join that reads further rows
    // would repeat their side effects too, of which a restart undoes the writes. A paused cursor
    // cannot restart, so it fails only if the functions turn out to write.
    let may_repeat = !is_one_row && input.effects() > Effects::None;
    if may_repeat && !run.shared.is_paused {
        return restart(run).await;
    }
    let mut kept_rows = Vec::new();
    for (partner, slots) in lineage::volatile_partners(input) {
        let shown: Option<Row> = slots.into_iter().map(|slot| Some(row[slot?].clone())).collect();
        // A lateral partner may hold conditions on the locked row.
        match shown.filter(|_| !partner.is_correlated()) {
            Some(values) => kept_rows.push((std::ptr::from_ref(partner).addr(), values)),
            None if run.shared.is_streaming() => {}
            None => return restart(run).await,
        }
    }
    let last_write = run.txn.writes().last_write;
    let is_fixed = |slot: &usize| {
        !origins[*slot].iter().any(|it| is_source(it.scan)) && !lineage::is_recomputed(input, *slot)
    };
    let fixed: Vec<usize> = (0..row.len()).filter(is_fixed).collect();
    let outer = std::mem::replace(&mut run.shared.replaced, replaced);
    let outer_rows = std::mem::replace(&mut run.shared.kept_rows, kept_rows);
    let found = rerun(input, &row, &fixed, &origins, run).await;
    run.shared.replaced = outer;
    run.shared.kept_rows = outer_rows;
    if may_repeat && found.is_ok() && run.txn.writes().last_write != last_write {
        return restart(run).await;
    }
    found
}

/// Returns the row of a MERGE with the locked version of its target row, or without a target row
/// if that version fails the join condition `on`.
async fn merged(
    node: &node::LockSources,
    on: &Expr,
    mut row: Row,
    (scan, locked): (&node::Scan, &Locked),
    origins: &[Vec<Origin<'_>>],
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let is_target = |origin: &Origin<'_>| std::ptr::eq(origin.scan, scan);
    if let Some(stored) = &locked.stored {
        let new = run.decode(&scan.table, None, stored).await?;
        let has_changed = |id: ColumnId| locked.changed.iter().any(|(known, _)| *known == id);
        for (slot, all) in origins.iter().enumerate() {
            let Some(origin) = all.iter().find(|it| is_target(it) && has_changed(it.column)) else {
                continue;
            };
            row[slot] = match scan.table.position(origin.column) {
                Some(at) if origin.is_copy => new[at].clone(),
                // The slot after a leaf's OID holds its whole row.
                _ if follows_oid(node, slot) && matches!(row[slot], Datum::Record(_)) => {
                    let types = scan.table.columns.iter().map(|column| column.ty);
                    Datum::Record(Record::named(new.clone(), None).with_types(types).into())
                }
                _ => return restart(run).await,
            };
        }
        if run.holds(on, &row).await? {
            return Ok(Some(row));
        }
    }
    for (slot, all) in origins.iter().enumerate() {
        let is_marker = matches!(node.target_marker, Some(Expr::Slot(at, _)) if at == slot);
        if is_marker || all.iter().any(is_target) {
            row[slot] = Datum::Null;
        }
    }
    Ok(Some(row))
}

fn follows_oid(node: &node::LockSources, slot: usize) -> bool {
    matches!(node.target_marker, Some(Expr::Slot(at, SqlType::Oid)) if at + 1 == slot)
}

/// Adds the other scans of a join to `replaced`, each with the stored row that it has contributed to
/// `old`. Omits those whose key the row does not show. Returns whether all inputs are then replaced.
///
/// Each partition is asked for the key, and `rerun` selects among the rows that they have.
async fn add_partners(
    node: &node::LockSources,
    join: &Node,
    old: &Row,
    origins: &[Vec<Origin<'_>>],
    replaced: &mut Vec<(usize, Option<Bytes>)>,
    run: &mut Run<'_>,
) -> SqlResult<bool> {
    let mut scans = Vec::new();
    let mut is_complete = lineage::add_joined_scans(join, false, &mut scans);
    for (scan, is_absent) in scans {
        let address = lineage::address(scan);
        if replaced.iter().any(|(known, _)| *known == address) {
            continue;
        }
        if is_absent && !node.has_not_in {
            replaced.push((address, None));
            continue;
        }
        let (Some(index), Some(key)) = (scan.table.primary(), key_in(old, scan, origins)) else {
            is_complete = false;
            continue;
        };
        let stored = match key.first().is_none_or(Datum::is_null) {
            true => None,
            false => {
                let key = row::point_key(&scan.table, index, &key)?;
                run.txn.get(key).await.or_sql()?
            }
        };
        replaced.push((address, stored));
    }
    Ok(is_complete)
}

/// Returns a scan's primary key from a row of the join.
fn key_in(row: &Row, scan: &node::Scan, origins: &[Vec<Origin<'_>>]) -> Option<Vec<Datum>> {
    let mut key = Vec::new();
    for (id, _) in &scan.table.primary()?.key {
        let is_key =
            |it: &Origin<'_>| it.is_copy && it.column == *id && std::ptr::eq(it.scan, scan);
        let slot = origins.iter().position(|all| all.iter().any(is_key))?;
        key.push(row[slot].clone());
    }
    Some(key)
}

/// False if a source's row cannot keep its partner under another key (RECHECK-3).
pub(super) fn may_follow(node: &node::LockSources, source: &node::LockSource) -> bool {
    // A row can change its partition and keep its primary key.
    if !source.table.family.parents.is_empty() {
        return true;
    }
    let (input, origins) = join_of(node);
    let (Some(scan), Some(primary)) = (scan_of(source, &origins), source.table.primary()) else {
        return true;
    };
    let selections = lineage::selections(input, Vec::new(), &|it| std::ptr::eq(it, scan));
    let is_equated = |id: &ColumnId| selections.iter().any(|it| it.equated.contains(id));
    let is_fixed = node.is_key_fixed
        || !moves::may_match(scan)
        || primary.key.iter().all(|(id, _)| is_equated(id));
    // A partner that is locked too may have changed with it.
    !is_fixed || node.sources.len() > 1
}

/// Returns the input below its sorts, and the origins of each slot.
fn join_of(node: &node::LockSources) -> (&Node, Vec<Vec<Origin<'_>>>) {
    let mut input = &*node.input;
    while let Node::Sort(sort) = input {
        input = &sort.input;
    }
    (input, (0..input.types().len()).map(|slot| lineage::origins(input, slot)).collect())
}

/// True if a scan's spans or filter may read the column.
fn is_tested(scan: &node::Scan, id: ColumnId) -> bool {
    let mut filtered = scan.filter.iter().flat_map(Expr::slots);
    // The bucket of a partial index depends on any column of its predicate.
    let is_key = |index: &IndexDescriptor| {
        index.predicate_buckets || index.key.iter().any(|(key, _)| *key == id)
    };
    filtered.any(|slot| scan.columns.get(slot) == Some(&id))
        || scan.table.index(scan.index).is_none_or(is_key)
}

/// Returns the scan that yields a source's key.
fn scan_of<'n>(source: &node::LockSource, origins: &[Vec<Origin<'n>>]) -> Option<&'n node::Scan> {
    let Some(Expr::Slot(slot, _)) = source.key.first() else { return None };
    let mut scans = origins.get(*slot)?.iter().filter(|it| it.scan.table.id == source.table.id);
    let first = scans.next()?;
    scans.next().is_none().then_some(first.scan)
}

/// Runs the join, and returns its row that agrees with `old` in the `fixed` slots.
async fn rerun(
    join: &Node,
    old: &Row,
    fixed: &[usize],
    origins: &[Vec<Origin<'_>>],
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let Some((row, differing)) = closest(join, old, fixed, run).await? else { return Ok(None) };
    if differing.is_empty() {
        return Ok(Some(row));
    }
    let is_outer = |node: &Node| {
        matches!(node, Node::Join(node::Join { kind, .. }) | Node::Apply(node::Apply { kind, .. })
            if *kind == JoinKind::Left)
    };
    let is_lateral_query = |node: &Node| {
        matches!(node, Node::Apply(node::Apply { kind: JoinKind::Inner, inner, .. })
            if !lineage::add_joined_scans(inner, false, &mut Vec::new()))
    };
    if !join.contains(&is_outer) {
        let is_computed = differing.iter().all(|slot| origins[*slot].is_empty());
        return match is_computed && join.contains(&is_lateral_query) {
            true if run.shared.is_streaming() => Ok(Some(row)),
            true => restart(run).await,
            false => Ok(None),
        };
    }
    // An outer join gives NULLs instead of another partner. The value of a subquery has no origin,
    // and may change.
    let mut partners = Vec::new();
    for slot in differing {
        partners.extend(origins[slot].iter().map(|it| lineage::address(it.scan)));
    }
    if partners.is_empty() {
        return Ok(Some(row));
    }
    run.shared.replaced.extend(partners.into_iter().map(|scan| (scan, None)));
    Ok(closest(join, old, fixed, run).await?.map(|(row, _)| row))
}

/// Returns the row of a join that differs from `old` in the fewest `fixed` slots, and those slots.
async fn closest(
    join: &Node,
    old: &Row,
    fixed: &[usize],
    run: &mut Run<'_>,
) -> SqlResult<Option<(Row, Vec<usize>)>> {
    let mut input = (run.shared.open)(join);
    let mut best: Option<(Row, Vec<usize>)> = None;
    while let Some(batch) = input.next(join, run).await? {
        for at in 0..batch.len() {
            run.ctx.eval.interrupt.spend(1)?;
            let row = batch.row(at)?;
            let differing: Vec<usize> =
                fixed.iter().copied().filter(|slot| !is_same(&row[*slot], &old[*slot])).collect();
            if differing.is_empty() {
                return Ok(Some((row, differing)));
            }
            if best.as_ref().is_none_or(|(_, known)| differing.len() < known.len()) {
                best = Some((row, differing));
            }
        }
    }
    Ok(best)
}

/// Makes the statement restart with a new snapshot, since it has read a row that has changed. The
/// read set lacks the candidates of SKIP LOCKED, whose row is left out instead.
async fn restart(run: &mut Run<'_>) -> SqlResult<Option<Row>> {
    run.txn.advance_snapshot().await.or_sql().map(|()| None)
}
