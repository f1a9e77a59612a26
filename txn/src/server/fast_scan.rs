//! The fast path for short local scans without locks, called directly by the gateway.
//!
//! It takes the steps of a batch with one `Scan`, under the same latch, but builds no request or
//! response. Where the batch would wait, fail or demand a refresh, it gives up without effect, and
//! the gateway sends the batch. Unlike a point read it needs the latch, because only its result
//! tells which span enters the timestamp cache.

use std::collections::BTreeMap;

use kv::api::Access;
use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::read::answer;
use super::wait::alone;
use super::{ServerState, scan_load};
use crate::api::{FastScan, RequestKind, Scan, TxnMeta};
use crate::concurrency::{LatchGuard, LatchSpan};
use crate::mvcc::{Order, Owners, Reader, Uncertainty};

/// See [`crate::api::LocalServer::fast_scan`].
pub(super) fn try_scan(
    server: &ServerState,
    txn: &TxnMeta,
    observed: Option<Timestamp>,
    mut scan: Scan,
) -> Option<FastScan> {
    // This mutant needs the batch path, where other tasks can interleave.
    if server.env.mutation(Mutant::LatchesOffBeforeReads) || !server.env.tasks.is_running() {
        return None;
    }
    let _latch = try_latch(server, &scan).or_else(|| {
        // A page seldom reaches the nearest writer (`bounded_scan`). If it does, the gateway asks
        // for the rest.
        let (first, last) = server.latches.written_within(&scan.span.start, &scan.span.end)?;
        match scan.reverse {
            false => scan.span.end = first,
            true => scan.span.start = last,
        }
        (scan.span.start < scan.span.end).then(|| try_latch(server, &scan))?
    })?;
    let (start, end) = (&scan.span.start, &scan.span.end);
    let read_ts = Timestamp::from_raw(txn.read_ts);
    let eval = server.ranges.begin_here(&Access::read((start, end), read_ts))?;
    if server.unread.has(&eval.descriptor) {
        return None;
    }
    let reader = Reader {
        snapshot: &eval.snapshot,
        has_intents: server.may_have_intents(&eval.descriptor),
        overlay: &BTreeMap::new(),
        txn_id: &txn.id,
        sequence: txn.sequence,
        ignored: &txn.ignored,
        owners: &Owners::default(),
        read_ts,
        uncertainty: match server.env.mutation(Mutant::ScanWithoutUncertainty) {
            true => Uncertainty::NONE,
            false => server.uncertainty(txn, observed, &eval.lease),
        },
        dead: &server.dead.within((start, end), read_ts),
        dead_min: server.dead_min,
        lock: None,
    };
    let order = if scan.reverse { Order::Descending } else { Order::Ascending };
    // The fallback batch meets the same error and stops the store.
    let mut outcome = reader.scan(start, end, order, scan.limit as usize).ok()?;
    for span in std::mem::take(&mut outcome.dead) {
        server.dead.add(span, server.env.clock.now());
    }
    if !outcome.conflicts.is_empty() || outcome.uncertain.is_some() {
        return None;
    }
    let mut covered = scan.span.clone();
    match (outcome.resume.clone(), order) {
        (Some(resume), Order::Ascending) => covered.end = resume,
        (Some(resume), Order::Descending) => covered.start = resume,
        (None, _) => {}
    }
    if !server.env.mutation(Mutant::ScansForgotten) {
        server.reads.add(&covered.start, &covered.end, read_ts, Some(&txn.id));
    }
    let rows = std::mem::take(&mut outcome.rows).finish();
    scan_load::note_bytes(&*server.ranges, eval.descriptor.id(), rows.bytes() as u64);
    if server.env.tasks.observer().is_some()
        && let Some(server) = server.own.upgrade()
    {
        // The simulator checks the equivalent batch.
        let request = alone(Some(txn.clone()), RequestKind::Scan(scan.clone()));
        outcome.rows.append(rows.clone());
        let (responses, now) = ([answer(&request, outcome)], server.env.clock.now());
        server.report_evaluation(&eval, &request, (now, read_ts), Ok(&responses));
    }
    Some(FastScan { rows, covered })
}

fn try_latch(server: &ServerState, scan: &Scan) -> Option<LatchGuard> {
    let span =
        LatchSpan { start: scan.span.start.clone(), end: scan.span.end.clone(), write: false };
    let (latch, wait) = server.latches.enter(std::slice::from_ref(&span));
    wait.is_none().then_some(latch)
}
