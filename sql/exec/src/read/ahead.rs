//! Requests together what the scans of a join will read and lock for its next outer rows.
//!
//! This only predicts. The scans still run row by row, and find their responses in the transaction
//! (READ-AHEAD-1, LOCK-AHEAD-1). If any row is locked, they wait in their usual order.

use std::ops::Range;

use bytes::Bytes;
use sql_plan::{Node, WaitPolicy, node};
use sql_rows::{OrSql, Row, Spans};
use sql_values::error::SqlResult;
use txn::db::{Prefetch, lock_ahead};
use txn::rows::Rows;

use super::matching::Matcher;
use super::{ReadMode, row_keys};
use crate::context::Run;
use crate::spans::{self, Keys, index_of};
use crate::{changed, store};

/// The most keys and spans of one round, and the most locks.
const MAX_LOOKUPS: usize = 512;

/// One key or span that a scan reads.
struct Lookup<'n> {
    scan: &'n node::Scan,
    /// The position of the outer row.
    outer: usize,
    keys: Keys,
    /// The keys are those of rows, rather than of entries that point to them.
    is_of_rows: bool,
}

/// True if a plan is a set of scans whose keys can be computed in advance, and which it reads in full.
fn is_predictable(inner: &Node) -> bool {
    let is_other = |node: &Node| {
        let mut is_known = match node {
            Node::Project(_) => true,
            Node::Filter(filter) => !node::Filter::is_one_time(&filter.predicate),
            Node::Append(append) => append.global_key().is_none(),
            Node::Scan(scan) => {
                !scan.spans.is_empty()
                    && scan.limit.is_none()
                    && scan.search.is_none()
                    && !scan.reverse
            }
            _ => false,
        };
        node.exprs(&mut |expr| is_known = is_known && expr.is_pure());
        !is_known
    };
    !inner.contains(&is_other)
}

/// True if [`request`] may save round trips for this inner plan.
pub(crate) fn pays(inner: &Node, run: &Run<'_>) -> bool {
    let is_remote = |node: &Node| matches!(node, Node::Scan(scan) if run.txn.gateway().may_be_remote(&Spans::of_table(&scan.table).cover()));
    !run.txn.gateway().is_only_node()
        && !run.shared.is_paused
        && run.shared.replaced.is_empty()
        && is_predictable(inner)
        && inner.contains(&is_remote)
}

/// Prepares for complete runs of `inner` with each of the `outer` rows.
pub(crate) async fn request(inner: &Node, outer: Vec<Row>, run: &mut Run<'_>) -> SqlResult<()> {
    let mut lookups = Vec::new();
    let mut locks = Vec::new();
    let scratch = run.shared.pool.scratch();
    for (at, row) in outer.iter().enumerate() {
        run.outer.push(row.clone());
        let added = add_lookups(inner, at, &mut lookups, run).await;
        run.outer.pop();
        run.shared.pool.set_scratch(scratch);
        // The scan reports the error, if the statement gets that far.
        if added.is_err() || lookups.len() >= MAX_LOOKUPS {
            break;
        }
    }
    // The first round reads index entries, and the second their rows.
    while !lookups.is_empty() {
        run.step().await?;
        lookups.truncate(MAX_LOOKUPS);
        let mut read = Vec::new();
        let mut spans = Vec::<Range<Bytes>>::new();
        for lookup in std::mem::take(&mut lookups) {
            match (ReadMode::of(lookup.scan, run), &lookup.keys) {
                (ReadMode::Locked(lock), Keys::Point(key))
                    if lookup.is_of_rows && Matcher::of(lookup.scan, run).is_none() =>
                {
                    locks.push((key.clone(), changed::of_row(lock, run)));
                }
                // Such a scan waits for the writers of its span, whom a read would push instead.
                (ReadMode::Locked(_), _)
                    if lookup.is_of_rows && Matcher::resumed(lookup.scan, run).is_none() => {}
                _ => {
                    let Some(span) = lookup.keys.span() else { continue };
                    spans.push(span);
                    read.push(lookup);
                }
            }
        }
        let look = read.iter().find_map(|lookup| match ReadMode::of(lookup.scan, run) {
            ReadMode::Looking(lock) => Some(store::txn_lock(lock)),
            _ => None,
        });
        let found = run.txn.prefetch(&spans, Prefetch::Ahead(look)).await.or_sql()?;
        for (Lookup { scan, outer: at, is_of_rows, .. }, rows) in read.into_iter().zip(found) {
            let Some(rows) = rows else { continue };
            if !is_of_rows && !scan.is_index_only() {
                for key in row_keys(&scan.table, index_of(scan)?, &rows)? {
                    lookups.push(Lookup {
                        scan,
                        outer: at,
                        keys: Keys::Point(key),
                        is_of_rows: true,
                    });
                }
            } else if is_of_rows && let ReadMode::Locked(lock) = ReadMode::of(scan, run) {
                run.outer.push(outer[at].clone());
                let keys = matching(scan, &rows, run).await.unwrap_or_default();
                run.outer.pop();
                run.shared.pool.set_scratch(scratch);
                locks.extend(keys.into_iter().map(|key| (key, changed::of_row(lock, run))));
            }
        }
    }
    locks.truncate(MAX_LOOKUPS);
    lock_ahead::request_locks(run.txn, locks).await.or_sql()
}

async fn add_lookups<'n>(
    inner: &'n Node,
    outer: usize,
    lookups: &mut Vec<Lookup<'n>>,
    run: &mut Run<'_>,
) -> SqlResult<()> {
    let mut pending = vec![inner];
    while let Some(next) = pending.pop() {
        match next {
            Node::Project(node::Project { input, .. })
            | Node::Filter(node::Filter { input, .. }) => {
                pending.push(&**input);
            }
            Node::Append(append) => {
                let inputs = spans::inputs(append, run).await?;
                pending.extend(inputs.into_iter().map(|at| &append.inputs[at]));
            }
            Node::Scan(scan) if may_go_ahead(scan, run) => {
                let index = index_of(scan)?;
                let is_of_rows = scan.table.holds_rows(index);
                let found = spans::keys(scan, index, run).await?;
                lookups.extend(found.into_iter().map(|keys| Lookup {
                    scan,
                    outer,
                    keys,
                    is_of_rows,
                }));
            }
            _ => {}
        }
    }
    Ok(())
}

fn may_go_ahead(scan: &node::Scan, run: &Run<'_>) -> bool {
    match ReadMode::of(scan, run) {
        ReadMode::Plain | ReadMode::Looking(_) => true,
        // A LIMIT above the join may never need the later rows.
        ReadMode::Locked(lock) => {
            lock.policy != WaitPolicy::Skip
                && run.shared.likely_demand == u64::MAX
                && lock_ahead::pays(run.txn)
        }
    }
}

/// Returns the keys of the stored rows that pass a scan's filter.
async fn matching(scan: &node::Scan, rows: &Rows, run: &mut Run<'_>) -> SqlResult<Vec<Bytes>> {
    let (node::Scan { table, columns, filter, .. }, mut keys) = (scan, Vec::new());
    for stored in rows.to_vec() {
        if let Some(filter) = filter {
            let values = run.decode_for(filter, (table, columns), &stored.value).await?;
            if !run.holds(filter, &values).await? {
                continue;
            }
        }
        keys.push(Bytes::copy_from_slice(&stored.key));
    }
    Ok(keys)
}
