//! Runs a [`ScanProgram`] over a span of one range.
//!
//! The request reads chunks in key order ([`super::chunk_reader`]) and passes groups of them to
//! parallel tasks. Those decode the missing columns, merge the patches and run the program.
//!
//! - PROCESSED-SCAN-1. Tasks hold no latch, snapshot or evaluation slot, and they yield after each
//!   chunk from the engine, after a few cached ones, and after each step of a search.
//! - PROCESSED-SCAN-2. A request is bounded in chunks, time and response size. The server keeps
//!   nothing between requests, so the gateway can resend one to any later leaseholder.
//! - PROCESSED-SCAN-3. Dropping the request cancels its tasks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use kv::api::Protocol;
use kv::clock::Timestamp;
use kv::ids::RangeId;
use kv::rpc::RangeError;

use super::ServerState;
use super::chunk_reader::ChunkReader;
use super::column_cache::{Assembler, CHUNK_BYTES, Chunk, Lookup};
use crate::api::{
    BatchProtocol, BatchRequest, ProcessScan, Request, RequestKind, Response, TxnMeta,
};
use crate::processor::{Output, Processed, ScanPiece, ScanProgram};
use crate::task::spawn_owned;

/// The most chunks per task, and the input size at which it gets no more.
const GROUP_CHUNKS: usize = 32;
const GROUP_BYTES: usize = 2 * CHUNK_BYTES;
/// A task yields after this many cached chunks, because a yield costs more than filtering one.
const SLICE_CHUNKS: usize = 4;
/// A request for this many chunks continues a long scan, and is background work.
const LONG_CHUNKS: u32 = 16;
/// A request starts no more tasks once its results have this size, or after `MAX_TIME`.
const TARGET_BYTES: usize = 1 << 20;
const MAX_TIME: Duration = Duration::from_millis(100);
/// Results beyond this size are discarded.
const MAX_BYTES: usize = 8 << 20;

/// Returns the batch's only request, if that is a processed scan.
pub(super) fn sole_request(request: &BatchRequest) -> Option<&ProcessScan> {
    match &request.requests[..] {
        [Request { kind: Some(RequestKind::ProcessScan(scan)) }] => Some(scan),
        _ => None,
    }
}

/// Serves a validated request.
pub(super) async fn serve(
    server: &Arc<ServerState>,
    range: RangeId,
    (request, txn): (&BatchRequest, &TxnMeta),
    scan: &ProcessScan,
) -> Result<Vec<Response>, RangeError> {
    let processed = match server.processor.get().and_then(|it| it.prepare(&scan.program)) {
        Some(program) => {
            let lookup = Lookup {
                read_ts: Timestamp::from_raw(txn.read_ts),
                max_rows: scan.chunk_rows as usize,
                columns: program.column_keys(),
            };
            let reader = ChunkReader { server, range, request, txn, lookup };
            process(server, &reader, &program, scan).await?
        }
        // The gateway falls back to an ordinary scan, which needs no program.
        None => Processed { pieces: Vec::new(), is_declined: true },
    };
    Ok(vec![Response { processed: Some(Box::new(processed)), ..Response::default() }])
}

/// A piece and its number of matching rows, or `None` if the program declined.
type Computed = Option<(ScanPiece, usize)>;

async fn process(
    server: &Arc<ServerState>,
    reader: &ChunkReader<'_>,
    program: &Arc<dyn ScanProgram>,
    scan: &ProcessScan,
) -> Result<Processed, RangeError> {
    let is_long = scan.max_chunks >= LONG_CHUNKS;
    // A search is background work only where it reads the engine or needs several steps.
    let is_search = program.is_search();
    let (group_chunks, most_bytes) =
        if is_search { (usize::MAX, CHUNK_BYTES) } else { (GROUP_CHUNKS, GROUP_BYTES) };
    let deadline = server.env.clock.monotonic() + MAX_TIME;
    let mut next = scan.span.start.clone();
    let end = &scan.span.end;
    let mut chunks_left = scan.max_chunks as usize;
    let mut unassigned: VecDeque<Chunk> = VecDeque::new();
    let mut tasks: VecDeque<BoxFuture<'static, Computed>> = VecDeque::new();
    let mut result = Processed::default();
    let mut bytes = 0;
    let mut matched = 0;
    let mut is_blocked = false;
    let mut is_late = false;
    loop {
        while tasks.len() < server.scan_tasks && bytes < TARGET_BYTES && !is_late {
            let mut group = Vec::new();
            let mut group_bytes = 0;
            while group.len() < group_chunks && group_bytes < most_bytes && !is_late {
                if unassigned.is_empty() && chunks_left > 0 {
                    if is_long && !is_search {
                        server.env.throttle().await;
                    }
                    unassigned.extend(reader.step((&next, end), chunks_left).await?);
                    // A follower needs no evaluation.
                    if next != scan.span.start && !BatchProtocol::is_for_any(reader.request) {
                        server.ranges.note_continued(reader.range);
                    }
                    // The reader has declined. Return the pieces so far, and leave the rest to an
                    // ordinary scan.
                    is_blocked = unassigned.is_empty();
                    next = unassigned.back().map_or(end, |last| &last.end).clone();
                    chunks_left =
                        if next < *end { chunks_left.saturating_sub(unassigned.len()) } else { 0 };
                }
                let Some(chunk) = unassigned.pop_front() else { break };
                if !chunk.is_hit {
                    end_slice(server, is_long).await;
                }
                group_bytes += chunk.bytes();
                group.push(chunk);
                is_late = server.env.clock.monotonic() >= deadline;
            }
            if group.is_empty() {
                break;
            }
            let read = (reader.lookup.read_ts, reader.lookup.max_rows);
            let work = compute(server.clone(), program.clone(), read, group, is_long);
            // A sole group has nothing to run beside, so it saves the spawn.
            let is_alone = tasks.is_empty() && unassigned.is_empty() && chunks_left == 0;
            tasks.push_back(match is_alone {
                true => work.boxed(),
                false => spawn_owned(&server.env, "scan-task", work).map(|it| it.ok()?).boxed(),
            });
        }
        // Await the tasks in order, because the pieces must be in key order without gaps.
        let Some(task) = tasks.pop_front() else {
            return Ok(Processed { is_declined: is_blocked, ..result });
        };
        let Some((piece, piece_matched)) = task.await else {
            return Ok(Processed { is_declined: true, ..result });
        };
        bytes += piece.end.len() + piece.output.bytes();
        // The gateway requests this piece again. If it is too large by itself, that would never
        // end.
        if bytes > MAX_BYTES {
            return Ok(Processed { is_declined: result.pieces.is_empty(), ..result });
        }
        result.pieces.push(piece);
        matched += piece_matched as u64;
        if scan.limit.is_some_and(|limit| matched >= limit) {
            return Ok(result);
        }
    }
}

async fn end_slice(server: &ServerState, is_long: bool) {
    if is_long { server.env.pace().await } else { server.env.tasks.give_way().await }
}

async fn compute(
    server: Arc<ServerState>,
    program: Arc<dyn ScanProgram>,
    (read_ts, max_rows): (Timestamp, usize),
    chunks: Vec<Chunk>,
    is_long: bool,
) -> Computed {
    let mut task = program.start()?;
    let mut piece = ScanPiece { end: chunks.last()?.end.clone(), ..ScanPiece::default() };
    let assembler = Assembler {
        env: &server.env,
        cache: &server.columns,
        processor: &**server.processor.get()?,
        program: &*program,
        lookup: Lookup { read_ts, max_rows, columns: program.column_keys() },
    };
    let mut was_hit = true;
    for (at, chunk) in chunks.into_iter().enumerate() {
        let continues_slice = was_hit && !at.is_multiple_of(SLICE_CHUNKS);
        let is_light = chunk.is_hit && (program.is_search() || continues_slice);
        if piece.rows > 0 && !is_light {
            end_slice(&server, is_long).await;
        } else if is_long && !is_light {
            server.env.throttle().await;
        }
        was_hit = chunk.is_hit;
        let (len, columns) = assembler.assemble(chunk)?;
        piece.rows += len as u32;
        piece.cached_rows += if was_hit { len as u32 } else { 0 };
        if len > 0 {
            task.push(len, &columns)?;
        }
    }
    while task.advance()? {
        end_slice(&server, is_long).await;
    }
    let output = task.finish()?;
    piece.rows -= output.skipped_rows() as u32;
    piece.cached_rows = piece.cached_rows.saturating_sub(output.skipped_rows() as u32);
    let matched = output.matched_rows();
    Some((ScanPiece { output: Output::new(output), ..piece }, matched))
}
