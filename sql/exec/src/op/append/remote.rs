//! Puts the partitions of other regions last, and searches their indexes concurrently.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::locality::TableLocality;
use sql_plan::{Node, node};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Reservation;
use txn::db::Prefetch;
use txn::rows::Rows;

use crate::batch::Batch;
use crate::context::{Prefetched, Run};
use crate::lineage::address;
use crate::op::Op;
use crate::read::{self, EntryDecoder, ReadMode};

/// The inputs of an Append that read in other regions.
#[derive(Default)]
pub(super) struct Remote {
    count: usize,
    /// By input.
    entries: BTreeMap<usize, Entries>,
}

/// All index entries of an input's scan.
pub(super) struct Entries {
    span: Range<Bytes>,
    rows: Rows,
    held: Reservation,
}

impl Remote {
    /// Moves the remote inputs to the bottom of the stack `inputs`. `missing` counts the values of a
    /// lookup by a global key.
    pub(super) fn put_last(
        node: &node::Append,
        inputs: &mut Vec<usize>,
        missing: Option<usize>,
        run: &Run<'_>,
    ) -> Remote {
        let session = run.ctx.eval.session;
        if node.choice.is_none() || inputs.len() < 2 || session.is_remote(None).is_none() {
            return Remote::default();
        }
        // Statements that lock rows in all partitions would deadlock if their orders differed.
        let locks = |node: &Node| matches!(node, Node::Scan(scan) if scan.is_locking());
        let may_stop = missing.is_some() || run.shared.demand != u64::MAX;
        if !may_stop && node.inputs.iter().any(|input| input.contains(&locks)) {
            return Remote::default();
        }
        let is_local = |node: &Node| {
            let Node::Scan(scan) = node else { return false };
            let locality = scan.table.locality();
            locality == TableLocality::Global || session.is_remote(locality.region()) == Some(false)
        };
        let (local, remote): (Vec<usize>, Vec<usize>) =
            inputs.iter().partition(|at| node.inputs[**at].contains(&is_local));
        let count = remote.len();
        *inputs = [remote, local].concat();
        Remote { count, entries: BTreeMap::new() }
    }

    /// Returns whether exactly the remote inputs are left, and there are several.
    pub(super) fn is_next(&self, left: &[usize]) -> bool {
        self.count > 1 && left.len() == self.count
    }

    /// Reads the entries of the inputs that look up one value. If there is at most one row, moves the first
    /// input that answers with an entry to the top of `left`.
    pub(super) async fn search(
        &mut self,
        node: &node::Append,
        left: &mut [usize],
        missing: Option<usize>,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        // A recheck reads no stored row.
        if !run.shared.replaced.is_empty() {
            return Ok(());
        }
        let mut inputs = Vec::new();
        let mut spans = Vec::new();
        let mut locks = false;
        for &at in &*left {
            let Some(scan) = node.scan(at).filter(|scan| is_lookup(scan)) else { continue };
            // A condition above the scan may keep it from running, so it reports its own errors.
            if let Ok([keys]) = read::keys(scan, read::index_of(scan)?, run).await.as_deref()
                && let Some(span) = keys.span()
            {
                inputs.push(at);
                spans.push(span);
                locks |= scan.is_locking();
            }
        }
        if spans.len() < 2 {
            return Ok(());
        }
        let mut hit = None;
        if !locks {
            let goal = if missing == Some(1) { Prefetch::FirstRow } else { Prefetch::AllSpans };
            let found = run.txn.prefetch(&spans, goal).await.or_sql()?;
            for ((at, span), rows) in inputs.into_iter().zip(spans).zip(found) {
                let mut held = run.shared.pool.reserve();
                let Some(rows) = rows.filter(|rows| held.grow(rows.bytes()).is_ok()) else {
                    continue;
                };
                // Without a global key, the rows must not depend on which region answers first.
                hit = hit.or((missing == Some(1) && !rows.is_empty()).then_some(at));
                self.entries.insert(at, Entries { span, rows, held });
            }
        } else if missing == Some(1) {
            // Only the locking read may decide, because it sees newer versions.
            let found = run.txn.prefetch(&spans, Prefetch::Hint).await.or_sql()?;
            hit = found
                .iter()
                .position(|rows| rows.as_ref().is_some_and(|it| !it.is_empty()))
                .map(|at| inputs[at]);
        }
        left.sort_by_key(|at| Some(*at) == hit);
        Ok(())
    }

    /// Removes the entries that [`Self::search`] has read for an input.
    pub(super) fn take(&mut self, input: usize) -> Option<Entries> {
        self.entries.remove(&input)
    }
}

/// Returns whether a scan is likely to be short, and evaluating its keys again has no effect.
fn is_lookup(scan: &node::Scan) -> bool {
    let [span] = scan.spans.as_slice() else { return false };
    span.equalities() > 0
        && !scan.reverse
        && scan.search.is_none()
        && span.exprs().into_iter().all(|expr| !expr.waits() && !expr.is_volatile())
}

impl Entries {
    /// Returns the first batch of an input, whose scan takes these entries instead of reading them.
    pub(super) async fn start(
        self,
        op: &mut Op,
        node: &node::Append,
        input: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let Entries { span, rows, held } = self;
        let scan = node.scan(input).ok_or_else(|| SqlError::internal("entries without a scan"))?;
        let rows = EntryDecoder::new(scan).fetch(scan, rows, ReadMode::Plain, run).await?;
        let rows = BTreeMap::from([((span.start, span.end), rows)]);
        run.shared.prefetched.insert(address(scan), Prefetched { rows, _held: held });
        let batch = op.next(&node.inputs[input], run).await;
        run.shared.prefetched.remove(&address(scan));
        batch
    }
}
