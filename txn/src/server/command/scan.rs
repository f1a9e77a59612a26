//! Reads a span, with a lock on every row found if one is asked for.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::keys;
use kv::mutant::Mutant;

use super::get::MAX_ANSWER_BYTES;
use super::{BatchContext, Command};
use crate::api::{Response, Scan, TxnMeta, WaitPolicy};
use crate::mvcc::{Order, Outcome};
use crate::server::evaluation::{Evaluation, Mode, Stop};
use crate::server::plan::Plan;

/// Default and maximum number of rows per scan.
const MAX_ROWS: usize = 10_000;
/// How often a scan goes on after it has skipped a whole page.
const MAX_SKIPPED_PAGES: usize = 16;

/// How many rows a scan gives at most.
pub(in crate::server) fn rows_limit(scan: &Scan) -> usize {
    match scan.limit as usize {
        0 => MAX_ROWS,
        limit => limit.min(MAX_ROWS),
    }
}

impl Command for Scan {
    fn declare(&self, plan: &mut Plan, batch: BatchContext<'_>) -> Result<(), String> {
        match self.lock {
            true => batch.anchored()?,
            false => batch.txn()?,
        };
        plan.reads = true;
        if Mode::of_read(self.lock, self.mode).is_some_and(|mode| mode.replicated) {
            plan.replicates();
        }
        plan.span(&self.span, self.lock)
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Response, Stop> {
        let txn = evaluation.txn()?;
        // Earlier scans of the batch have filled the response. The gateway sends this one again.
        if evaluation.answer_bytes >= MAX_ANSWER_BYTES {
            let resume = if self.reverse { &self.span.end } else { &self.span.start };
            return Ok(Response { resume: resume.clone(), ..Response::default() });
        }
        let mut page = self.page(evaluation, txn, (&self.span.start, &self.span.end))?;
        // At the head of a queue, each row that another worker holds would otherwise cost a request.
        for _ in 0..MAX_SKIPPED_PAGES {
            let Some(resume) = page.resume.clone().filter(|_| page.rows.is_empty()) else { break };
            let rest =
                if self.reverse { (&self.span.start, &resume) } else { (&resume, &self.span.end) };
            page = self.page(evaluation, txn, rest)?;
        }
        Ok(evaluation.response(page))
    }
}

impl Scan {
    /// Reads the first rows of a span. The result is empty if the batch needs a refresh.
    fn page(
        &self,
        evaluation: &mut Evaluation<'_>,
        txn: &TxnMeta,
        span: (&Bytes, &Bytes),
    ) -> Result<Outcome, Stop> {
        let limit = rows_limit(self);
        let passed = evaluation.predecessors;
        let mode = Mode::of_read(self.lock, self.mode);
        let look = Mode::of_look(self.lock, self.mode);
        evaluation.may_have_record(txn, mode)?;
        let order = if self.reverse { Order::Descending } else { Order::Ascending };
        let reader = evaluation.reader(txn, mode.map(|mode| mode.strength));
        let (mut outcome, read) =
            evaluation.server.scan_latched(reader, span, order, (limit, None), passed)?;
        for key in evaluation.committing_keys(|key| read.start <= *key && *key < read.end)? {
            outcome.rows.retain(|other| *other != key[..]);
            outcome.newer.retain(|other| *other != key);
        }
        evaluation.no_conflicts(&mut outcome, mode.or(look))?;
        if let Some(wanted) = mode.or(look) {
            let found = outcome.rows.iter().map(|(key, _)| Bytes::copy_from_slice(key));
            // Also lock the rows that the scan will see after its refresh, so that they cannot
            // change again meanwhile.
            let keys: Vec<Bytes> = found.chain(outcome.newer.iter().cloned()).collect();
            let since = outcome.uncertain.unwrap_or_default().max(evaluation.read_ts);
            if evaluation.has_spilled {
                evaluation.look_for_spilled(&Vec::from_iter(&keys))?;
            }
            let mut skipped = BTreeSet::new();
            for key in keys {
                match (evaluation.may_lock(&key, txn, wanted)?, mode) {
                    (true, Some(mode)) => evaluation.lock(&key, txn, mode, since)?,
                    (true, None) => {}
                    (false, _) => drop(skipped.insert(key)),
                }
            }
            if !skipped.is_empty() {
                outcome.rows.retain(|key| !skipped.contains(key));
            }
        }
        // One refresh serves all scans of a batch.
        if let Some(ts) = outcome.uncertain.filter(|_| !self.lock) {
            evaluation.refresh_ts = evaluation.refresh_ts.max(ts);
            return Ok(Outcome::default());
        }
        outcome.uncertain = outcome.uncertain.map(|ts| super::get::refresh_target(mode, ts));
        evaluation.check_uncertainty(&outcome)?;
        evaluation.answer_bytes += outcome.bytes;
        if mode.or(look).is_some_and(|mode| mode.policy == WaitPolicy::Skip) {
            // Skipped rows do not count as read.
            let read = |(key, _): (&[u8], _)| (Bytes::copy_from_slice(key), keys::successor(key));
            evaluation.reads.extend(outcome.rows.iter().map(read));
        } else if !evaluation.server.env.mutation(Mutant::ScansForgotten) {
            evaluation.reads.push((read.start, read.end));
        }
        Ok(outcome)
    }
}
