//! Sends many writes as sorted runs (`command::put_run`).
//!
//! - RUNS-1. A write counts as an intent only if a leaseholder has answered its run without
//!   returning its key. Every other write is reported as refused, and is then sent on its own.
//!
//! A batch has as many writes as fit in a command, so that its range can ingest them. It has several
//! runs, cut at the widest gaps between keys, so that it does not latch the indexes in between.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::common_prefix;
use kv::mutant::Mutant;

use super::sender::{FanOutDeadline, Piece, Sender, request};
use crate::api::{BatchRequest, MAX_ONE_PHASE_WRITES, Put, PutRun, RequestKind};
use crate::rows::Rows;

/// The most bytes of the intents of a batch. The rest of a command is for earlier writes of its keys.
const BATCH_BYTES: usize = 14 << 20;
/// An intent's size in a command, apart from its key, its value and the anchor.
const INTENT_BYTES: usize = 96;
/// The most runs in a batch.
const RUNS: usize = 8;

/// The result of an attempt whose batches were all answered.
#[derive(Default)]
pub(super) struct Report {
    /// Ascending by key and number.
    pub(super) refused: Vec<Put>,
    /// Upper bound for the timestamps of the successful writes.
    pub(super) write_ts: Timestamp,
}

/// Consecutive writes of distinct keys.
#[derive(Clone)]
struct Stretch {
    all: Arc<[Put]>,
    part: Range<usize>,
}

impl Stretch {
    fn puts(&self) -> &[Put] {
        &self.all[self.part.clone()]
    }
}

impl Piece for Stretch {
    fn start(&self) -> &Bytes {
        &self.puts()[0].key
    }
    fn cut(&mut self, end: &Bytes) -> Option<Self> {
        let at = self.part.start + self.puts().partition_point(|put| put.key < end);
        let beyond = at..std::mem::replace(&mut self.part.end, at);
        (!beyond.is_empty()).then(|| Stretch { all: self.all.clone(), part: beyond })
    }
    /// Each stretch fills a batch.
    fn size(&self) -> usize {
        usize::MAX / 4
    }
}

impl Sender {
    /// Returns whether this many writes are sent as runs.
    pub(super) fn sends_runs(&self, writes: usize) -> bool {
        writes >= self.config.memory.run_keys
    }
}

/// Divides writes of distinct keys into stretches that each fit in a command.
fn stretches(all: &Arc<[Put]>, anchor_bytes: usize) -> Vec<Stretch> {
    let size = |put: &Put| put.size() + anchor_bytes + INTENT_BYTES;
    // Equal stretches leave no rest that is too small to be ingested.
    let total: usize = all.iter().map(size).sum();
    let count = total.div_ceil(BATCH_BYTES).max(all.len().div_ceil(MAX_ONE_PHASE_WRITES));
    let keys = all.len().div_ceil(count.max(1));
    let mut found = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (at, put) in all.iter().enumerate() {
        let size = size(put);
        if at > start && (bytes + size > BATCH_BYTES || at - start == keys) {
            found.push(Stretch { all: all.clone(), part: start..at });
            start = at;
            bytes = 0;
        }
        bytes += size;
    }
    found.extend((start < all.len()).then(|| Stretch { all: all.clone(), part: start..all.len() }));
    found
}

/// Cuts writes where neighbouring keys share the shortest prefixes.
pub(super) fn clusters(puts: &[Put]) -> impl Iterator<Item = &[Put]> {
    let shared = |at: usize| (common_prefix(&puts[at - 1].key, &puts[at].key), at);
    let mut gaps: Vec<(usize, usize)> = (1..puts.len()).map(shared).collect();
    // A short run would save little over its individual writes, so few keys get few cuts.
    let count = (RUNS - 1).min(gaps.len() / 2);
    if count < gaps.len() {
        gaps.select_nth_unstable(count);
    }
    let mut ends: Vec<usize> = gaps[..count].iter().map(|(_, at)| *at).collect();
    ends.push(puts.len());
    ends.sort_unstable();
    let mut start = 0;
    ends.into_iter().map(move |end| &puts[std::mem::replace(&mut start, end)..end])
}

/// Sends each of the ascending writes once, in batches like `blank`.
pub(super) async fn attempt(
    sender: Sender,
    (mut puts, is_insert): (Arc<[Put]>, bool),
    blank: BatchRequest,
    bound: FanOutDeadline,
) -> Option<Report> {
    let mut report = Report::default();
    // A run has each key once. Savepoints can keep several writes of a key.
    if puts.windows(2).any(|pair| pair[0].key == pair[1].key) {
        let (single, repeated): (Vec<_>, Vec<_>) =
            puts.chunk_by(|a, b| a.key == b.key).partition(|writes| writes.len() == 1);
        report.refused = repeated.concat();
        puts = single.concat().into();
    }
    let batch = |stretches: &[Stretch]| {
        let runs = stretches.iter().flat_map(|stretch| clusters(stretch.puts()));
        let runs = runs.filter_map(|puts| PutRun::of(puts, is_insert));
        let requests = runs.map(|run| request(RequestKind::PutRun(Box::new(run)))).collect();
        BatchRequest { requests, ..blank.clone() }
    };
    let stretches = stretches(&puts, blank.txn.as_ref().map_or(0, |txn| txn.anchor.len()));
    for (stretches, answer) in sender.fan_out(stretches, bound, batch).await.ok()? {
        if answer.response.error.is_some() {
            report.refused.extend(stretches.iter().flat_map(Stretch::puts).cloned());
            continue;
        }
        report.write_ts = report.write_ts.max(Timestamp::from_raw(answer.response.write_ts));
        for response in answer.response.responses {
            for (key, _) in Rows::unpack(response.rows)?.iter() {
                let at = puts.binary_search_by(|put| put.key[..].cmp(key)).ok()?;
                if !sender.env.mutation(Mutant::RunLeftoversDropped) {
                    report.refused.push(puts[at].clone());
                }
            }
        }
    }
    report.refused.sort_unstable_by(|a, b| (&a.key, a.sequence).cmp(&(&b.key, b.sequence)));
    Some(report)
}
