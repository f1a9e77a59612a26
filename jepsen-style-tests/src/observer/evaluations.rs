//! Transaction events. Derives reads and locks from each request and response, and compares every
//! returned value with the model.

use bytes::Bytes;
use kv::ids::NodeId;
use kv::keys::successor;
use txn::api::{
    LockMode, PushTxn, RequestKind, Response, TXN_EXPIRY, TxnMeta, TxnStatus, WaitPolicy,
};
use txn::observer::{Evaluated, Outcome, TxnEvent};
use txn::rows::Rows;

use super::model::{Fate, Model, TxnId, time, txn_id};
use super::paths::Path;
use super::runs::writes_of;
use super::span_map::{Span, bounds};
use super::versions::{decide, fingerprint, surviving};
use super::{Check, fault_free, locks, proposals};

pub(super) fn observe(model: &mut Model, node: NodeId, event: &TxnEvent) -> Check {
    match event {
        TxnEvent::Began(id) => model.txn(txn_id(id)).began = model.step,
        TxnEvent::Evaluated(batch) => evaluated(model, node, batch)?,
        TxnEvent::ReadDirectly { txn, key, value } => {
            let row = value.as_ref().map(|value| (&key[..], &value[..]));
            let end = successor(key);
            check_rows(model, txn, txn.read_ts, (key, &end), row.as_slice())?;
            note_read(model, txn_id(&txn.id), txn.read_ts, (key, &end));
        }
        TxnEvent::ChunksRead { txn, span, rows, is_cached, is_closed } => {
            let (span, rows) = ((&span.start[..], &span.end[..]), Vec::from_iter(rows.iter()));
            let rule = if *is_cached { "COLUMN-CACHE-1: " } else { "" };
            check_rows(model, txn, txn.read_ts, span, &rows)
                .map_err(|why| format!("{rule}{why}"))?;
            if !is_closed {
                note_read(model, txn_id(&txn.id), txn.read_ts, span);
            }
            if *is_cached {
                model.reach(node, Path::CachedChunkRead);
            }
        }
        TxnEvent::ReadPast(request, responses) | TxnEvent::ReadLeased(request, responses) => {
            let txn = request.txn.as_ref().ok_or("a read has no transaction")?;
            let batch = Batch {
                node,
                txn,
                read_ts: txn.read_ts,
                now: 0,
                alone_since: 0,
                is_one_phase: false,
                is_current: false,
                is_closed: matches!(event, TxnEvent::ReadPast(..)),
            };
            let kinds = request.requests.iter().flat_map(|request| &request.kind);
            for (kind, response) in kinds.zip(responses) {
                answered(model, &batch, kind, response)?;
            }
        }
        TxnEvent::ChangesListed { span, listed, scanned } => {
            require!(
                scanned.as_ref() == Some(listed),
                "COMMAND-CHANGES-2",
                "a request from {} found {} changes, and a scan {:?}",
                span.start.escape_ascii(),
                listed.len(),
                scanned.as_ref().map(Vec::len)
            );
            if !listed.is_empty() {
                model.reach(node, Path::ChangesListed);
            }
        }
        TxnEvent::Carried => model.reach(node, Path::CleanupCarried),
        TxnEvent::HandedOff => model.reach(node, Path::IntentHandedOff),
        TxnEvent::DeferredAnswered(range, request, responses) => {
            let kinds = request.requests.iter().flat_map(|request| &request.kind);
            for (kind, response) in kinds.zip(responses) {
                let status = response.record.as_ref().map(|record| record.status());
                if let (RequestKind::Recover(it), Some(TxnStatus::Committed)) = (kind, status) {
                    proposals::record_committed(model, *range, txn_id(&it.txn_id))?;
                }
            }
        }
        TxnEvent::Abandoned(id) => ended(model, txn_id(id)),
        TxnEvent::Committed(id, ts) => {
            let id = txn_id(id);
            ended(model, id);
            model.txn(id).committer = Some(node);
            if model.txn(id).has_written {
                decide(model, id, Fate::Committed(ts.raw()), "PARALLEL-COMMIT-1")?;
            }
        }
        TxnEvent::Failed { id, code, message } => {
            // A host that its gateway has replaced fails under the successor's ID, and no client
            // hears of that (SUCCESSION-3).
            let is_replaced = model.txn(txn_id(id)).committer.is_some_and(|it| it != node);
            if *code != fault_free::UNKNOWN_OUTCOME && !is_replaced {
                decide(model, txn_id(id), Fate::Aborted, "COMMIT-3")
                    .map_err(|why| format!("{why}: {message}"))?;
            }
            fault_free::failed(model, node, txn_id(id), code, message)?;
        }
    }
    Ok(())
}

fn ended(model: &mut Model, id: TxnId) {
    let now = model.now;
    let txn = model.txn(id);
    txn.ended.get_or_insert(now);
    txn.is_releasing = true;
}

/// A batch that was evaluated successfully.
struct Batch<'a> {
    node: NodeId,
    txn: &'a TxnMeta,
    read_ts: u64,
    now: u64,
    /// The start of a node without peers, which no earlier coordinator has survived, or zero.
    alone_since: u64,
    is_one_phase: bool,
    /// No other lease or descriptor has been applied anywhere since it began.
    is_current: bool,
    /// It read a closed timestamp, which no lease holder needs to remember.
    is_closed: bool,
}

fn evaluated(model: &mut Model, node: NodeId, evaluated: &Evaluated) -> Check {
    let (id, incarnation) = (evaluated.range.id(), model.process(node).incarnation);
    let range = model.range(id)?;
    require!(
        !range.drained.contains(&incarnation),
        "TRACKER-3",
        "an evaluation was running on {id} after its holder had stopped waiting"
    );
    let is_current =
        range.last().shape.version() == (evaluated.lease_sequence, evaluated.range.generation);
    if is_current {
        locks::check_memory(model, node, evaluated)?;
    }
    fault_free::evaluated(model, node, evaluated)?;
    let Outcome::Answered(responses) = &evaluated.outcome else { return Ok(()) };
    if evaluated.request.is_joint {
        model.reach(node, Path::JointEvaluated);
    }
    let kinds = evaluated.request.requests.iter().flat_map(|request| &request.kind);
    let anonymous = TxnMeta::default();
    let batch = Batch {
        node,
        txn: evaluated.request.txn.as_ref().unwrap_or(&anonymous),
        read_ts: evaluated.read_ts.raw(),
        now: evaluated.now.raw(),
        alone_since: evaluated.memory.alone_since().map_or(0, |ts| ts.raw()),
        is_one_phase: matches!(kinds.clone().next_back(), Some(RequestKind::EndTxn(end)) if end.one_phase),
        is_current,
        is_closed: false,
    };
    kinds.zip(responses).try_for_each(|(kind, response)| answered(model, &batch, kind, response))
}

fn answered(
    model: &mut Model,
    batch: &Batch<'_>,
    kind: &RequestKind,
    response: &Response,
) -> Check {
    let (id, ts) = (txn_id(&batch.txn.id), batch.read_ts);
    let resume = Some(&response.resume[..]).filter(|key| !key.is_empty());
    match kind {
        RequestKind::Get(get) if resume.is_none() && !response.skipped => {
            match response.provisional {
                // The model has only applied versions. The drill of hot rows checks these reads.
                Some(_) => model.reach(batch.node, Path::ProvisionalRead),
                None => returned(model, batch, (&get.key, &successor(&get.key)), response, None)?,
            }
            // A conditional read promises a lock only if its result meets the condition.
            let mode = get.mode.unwrap_or_default();
            let has_row = !response.rows.is_empty() || !response.listed.is_empty();
            if get.lock && batch.is_current && mode.condition().holds(has_row) {
                locks::granted(model, &get.key, id, Some(mode.strength()))?;
            }
        }
        RequestKind::Scan(scan) => {
            let (start, end) = (&scan.span.start[..], &scan.span.end[..]);
            let span = match scan.reverse {
                true => (resume.unwrap_or(start), end),
                false => (start, resume.unwrap_or(end)),
            };
            // A scan with a mode and no lock promises nothing.
            if scan.lock || scan.mode.is_none() {
                let lock = scan.lock.then(|| scan.mode.unwrap_or_default());
                returned(model, batch, span, response, lock)?;
            }
        }
        RequestKind::Refresh(refresh) if let Some(lock) = refresh.lock => {
            let (key, end) = (&refresh.span.start, &refresh.span.end);
            // A skipped key has the transaction's own intent.
            if batch.is_current && !response.skipped {
                locks::taken_again(model, key, (id, lock.strength()), refresh.from_ts)?;
            }
            note_read(model, id, ts, (key, end));
        }
        // Neither an inspection of versions nor a reported change records a read.
        RequestKind::Refresh(refresh) if !refresh.inspects_versions && response.change == 0 => {
            let span = (&refresh.span.start[..], &refresh.span.end[..]);
            let mut follows_proposal = false;
            // A former leaseholder may answer a duplicate after its transaction has committed at
            // `ts`. It still has the transaction's own versions as intents.
            let is_late = !batch.is_current && model.txn(id).fate == Some(Fate::Committed(ts));
            let until = ts - u64::from(is_late);
            for (key, state) in model.keys.range::<[u8], _>(bounds(span)) {
                let newest = state.versions.range(..=ts).next_back();
                let proposed = state.one_phase.range(..=refresh.from_ts).next_back();
                follows_proposal |= proposed.map(|it| it.0) > newest.map(|it| it.0);
                require!(
                    state.changed_until(until).is_none_or(|written| written <= refresh.from_ts),
                    "STATE-2",
                    "a refresh missed a write to {}",
                    key.escape_ascii()
                );
            }
            // A commit below the interval may still be applied (SERVER-PROVISIONAL-2).
            if !follows_proposal {
                note_read(model, id, ts, span);
            }
        }
        RequestKind::Changes(changes) if !batch.is_closed => {
            note_read(model, id, ts, (&changes.span.start, resume.unwrap_or(&changes.span.end)))
        }
        RequestKind::QueryWrites(query) if response.is_missing => {
            for write in &query.writes {
                if model.key(&write.key).intent.is_none() && batch.is_current {
                    note_read(model, id, ts, (&write.key, &successor(&write.key)));
                }
            }
            model.reach(batch.node, Path::RecoveredAborted);
        }
        RequestKind::QueryWrites(_) => model.reach(batch.node, Path::RecoveredCommitted),
        RequestKind::Put(put) => {
            let txn = model.txn(id);
            txn.has_written = true;
            // A repeated one-phase commit is answered without being evaluated.
            if !txn.is_commit_evaluated && batch.is_current {
                locks::granted(model, &put.key, id, None)?;
            }
            if batch.is_one_phase {
                model.key(&put.key).one_phase.insert(ts, id);
            }
        }
        RequestKind::PutRun(run) => {
            let left = Rows::unpack(response.rows.clone()).ok_or("a run's answer is malformed")?;
            model.reach(
                batch.node,
                if left.is_empty() { Path::RunWritten } else { Path::RunLeftKeys },
            );
            for put in writes_of(run)? {
                if left.iter().all(|(key, _)| key != put.key) {
                    answered(model, batch, &RequestKind::Put(put), response)?;
                }
            }
        }
        RequestKind::Stage(_) => model.txn(id).ignored = batch.txn.ignored.clone(),
        RequestKind::EndTxn(end) => {
            if end.commit {
                model.txn(id).ignored = batch.txn.ignored.clone();
            }
            releases(model, id, &end.resolve, end.commit);
            if end.one_phase {
                model.reach(batch.node, Path::OnePhaseEvaluated);
            }
            if end.receipt.as_ref().is_some_and(|receipt| !receipt.output.is_empty()) {
                model.reach(batch.node, Path::CallCommitted);
                let mut prefixes = model.counted_prefixes.iter();
                if let Some(&(_, path)) = prefixes.find(|it| batch.txn.anchor.starts_with(&it.0)) {
                    model.reach(batch.node, path);
                }
            }
        }
        RequestKind::Recover(it) => releases(model, txn_id(&it.txn_id), &it.resolve, it.committed),
        RequestKind::Resolve(it) if it.rolled_back.is_some() => {
            model.txn(txn_id(&it.txn_id)).undone.extend(&it.ignored);
            releases(model, txn_id(&it.txn_id), &[], false);
        }
        RequestKind::Resolve(it) => releases(model, txn_id(&it.txn_id), &it.keys, false),
        RequestKind::PushTxn(push) => pushed(model, batch, push, response)?,
        RequestKind::QueryTxn(_) => model.reach(batch.node, Path::CommitQueried),
        _ => {}
    }
    Ok(())
}

fn releases(model: &mut Model, id: TxnId, resolved: &[Bytes], commits: bool) {
    let txn = model.txn(id);
    txn.is_releasing = true;
    txn.is_commit_evaluated |= commits;
    for key in resolved {
        txn.unresolved.remove(&key[..]);
    }
}

fn pushed(model: &mut Model, batch: &Batch<'_>, push: &PushTxn, response: &Response) -> Check {
    const RULE: &str = "PUSH-TXN-1";
    if response.record.as_ref().is_none_or(|record| record.status() != TxnStatus::Aborted) {
        return Ok(());
    }
    let id = txn_id(&push.pushee.id);
    let txn = model.txn(id);
    txn.is_releasing = true;
    if !batch.is_current {
        return Ok(());
    }
    match txn.record.as_ref().map(|record| (record.status(), record.heartbeat_ts)) {
        Some((TxnStatus::Aborted, _)) => {}
        Some((status, heartbeat)) => {
            require!(status == TxnStatus::Pending, RULE, "{status:?} {id:x} was reported aborted");
            let is_expired = time(batch.now) > time(heartbeat).saturating_add(TXN_EXPIRY)
                || heartbeat < batch.alone_since;
            require!(is_expired, RULE, "{id:x} was aborted despite a recent heartbeat");
            model.reach(batch.node, Path::AbandonedAborted);
        }
        None => model.forbid_record(push.pushee.clone()),
    }
    Ok(())
}

/// Checks the rows of a response, each of which is locked if `lock` is set.
fn returned(
    model: &mut Model,
    batch: &Batch<'_>,
    span: Span<'_>,
    response: &Response,
    lock: Option<LockMode>,
) -> Check {
    let rows = response.clone().into_rows().ok_or("a response has undecodable rows")?;
    if let Some(lock) = lock.filter(|_| batch.is_current) {
        for (key, _) in rows.iter() {
            locks::granted(model, key, txn_id(&batch.txn.id), Some(lock.strength()))?;
        }
    }
    if lock.is_some_and(|lock| lock.policy() == WaitPolicy::Skip) {
        return Ok(());
    }
    let mut sorted: Vec<_> = rows.iter().collect();
    sorted.sort_unstable_by_key(|row| row.0);
    check_rows(model, batch.txn, batch.read_ts, span, &sorted)?;
    if !batch.is_closed {
        note_read(model, txn_id(&batch.txn.id), batch.read_ts, span);
    }
    Ok(())
}

/// A read of a span at `ts` returned exactly `rows`, which are in key order.
fn check_rows(
    model: &mut Model,
    reader: &TxnMeta,
    ts: u64,
    span: Span<'_>,
    rows: &[(&[u8], &[u8])],
) -> Check {
    let began = model.txn(txn_id(&reader.id)).began;
    let mut rows = rows.iter().peekable();
    let range_tombstones: Vec<_> = model
        .range_tombstones
        .iter()
        .filter(|(at, start, end)| *at <= ts && &start[..] < span.1 && span.0 < &end[..])
        .collect();
    for (key, state) in model.keys.range::<[u8], _>(bounds(span)) {
        let found = rows.next_if(|row| row.0 == key.as_slice()).map(|row| fingerprint(row.1));
        if let Some(intent) = &state.intent {
            let owner = model.txns.get_mut(&txn_id(&intent.txn.id)).expect("writers are known");
            let may_be_visible =
                owner.is_commit_evaluated && surviving(intent, &owner.ignored).is_some();
            if intent.txn.id == reader.id || may_be_visible {
                continue;
            }
            if intent.txn.write_ts <= ts && !owner.is_commit_evaluated {
                owner.passed_over = owner.passed_over.max(ts);
            }
        }
        let erased = range_tombstones.iter().rfind(|(_, start, end)| start <= key && key < end);
        let newest = state.versions.range(erased.map_or(0, |erased| erased.0)..=ts).next_back();
        require!(
            found == newest.and_then(|(_, version)| version.0),
            "mvcc::read",
            "a read of {} at {} did not return its version {:?}",
            key.escape_ascii(),
            time(ts),
            newest.map(|(written, _)| time(*written))
        );
        let mut later =
            state.versions.range(ts + 1..).take_while(|(at, _)| **at < reader.global_limit);
        require!(
            !later.any(|(_, (value, step))| *step < began && *value != found),
            "MVCC-READ-1",
            "a read of {} missed a version written before its transaction began",
            key.escape_ascii()
        );
    }
    require!(rows.next().is_none(), "mvcc::read", "a read returned keys that were never written");
    Ok(())
}

fn note_read(model: &mut Model, id: TxnId, ts: u64, span: Span<'_>) {
    model.reads.update(span, |(latest, reader)| match ts.cmp(&latest) {
        std::cmp::Ordering::Greater => (ts, Some(id)),
        std::cmp::Ordering::Equal => (ts, reader.filter(|reader| *reader == id)),
        std::cmp::Ordering::Less => (latest, reader),
    });
}
