//! The entry point: a stream of messages, produced by a task of its own.
//!
//! A caller that waits for a slow client therefore leaves no request half done, and may cancel a
//! call at any time.

use std::pin::pin;
use std::sync::Arc;

use futures::future::select;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::TextFormat;
use tokio::sync::mpsc;
use txn::Timestamp;

use crate::catalog::Catalog;
use crate::commit::Decoding;
use crate::message::Event;
use crate::options::{Format, Options, PgOutput};
use crate::output::Output;
use crate::position::{Lsn, Position};
use crate::reader::Reader;

/// The batches that a decoder produces ahead of its caller.
const QUEUED_EVENTS: usize = 2;

/// Where a stream ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// Nowhere.
    Forever,
    /// Before the first transaction whose commit LSN is at least this, or at the present.
    Lsn(Lsn),
    /// After every commit that was acknowledged before the decoder opened.
    Present,
}

/// What to decode.
#[derive(Clone, Debug)]
pub struct Request {
    /// The plugin and its options.
    pub options: Options,
    /// Where to begin.
    pub position: Position,
    /// Where to end.
    pub until: Until,
    /// The session's settings for values as text.
    pub format: TextFormat,
    /// The bytes above which a transaction moves to temporary files.
    pub work_mem: usize,
}

/// A stream of a database's changes. Dropping it stops its work.
pub struct Decoder {
    events: mpsc::Receiver<SqlResult<Event>>,
    /// The end or the error, once it has been returned.
    last: Option<SqlResult<Event>>,
}

impl Decoder {
    /// Starts to decode the engine's database.
    pub fn open(engine: &Arc<SqlEngine>, request: Request) -> Decoder {
        let ((sender, events), own) = (mpsc::channel(QUEUED_EVENTS), engine.clone());
        let task = async move {
            let work = async {
                if let Err(error) = Box::pin(decode(own, request, sender.clone())).await {
                    let _ = sender.send(Err(error)).await;
                }
            };
            select(pin!(sender.closed()), pin!(work)).await;
        };
        engine.env.tasks.spawn("logical decoding", Box::pin(task));
        Decoder { events, last: None }
    }

    /// Waits for the next event. Cancel-safe. After an error, every call returns that error. Only
    /// collected history fails with 72000.
    pub async fn next(&mut self) -> SqlResult<Event> {
        if let Some(last) = &self.last {
            return last.clone();
        }
        let stopped = || Err(SqlError::new(SqlState::SYSTEM_ERROR, "logical decoding has stopped"));
        let event = self.events.recv().await.unwrap_or_else(stopped);
        if matches!(event, Ok(Event::End(_)) | Err(_)) {
            self.last = Some(event.clone());
        }
        event
    }

    /// Returns a position from which a stream of any publications has exactly the transactions that
    /// `publications` have not reached at the request's position (POSITION-5).
    #[txn::boxed]
    pub async fn new_start(
        engine: &Arc<SqlEngine>,
        publications: &[String],
        request: &Request,
    ) -> SqlResult<Position> {
        let position = request.position;
        let start = request.position.confirmed;
        if start <= position.start {
            return Ok(Position { confirmed: position.start, ..position });
        }
        let from = position.oldest_read();
        let to = start.last_with_waypoint();
        // A member lies below its timestamp's waypoint, but within its millisecond (POSITION-2).
        let last = Timestamp::from_raw(start.0).next_millisecond().prev().unwrap_or(to);
        engine.env.clock.reach(last.max(from)).await;
        // A stream that ends where it begins only counts, and its one event is the end.
        let (events, _end) = mpsc::channel(QUEUED_EVENTS);
        let publications = publications.to_vec();
        let format = Format::PgOutput(PgOutput { publications, binary: true, messages: false });
        let decoding = Decoding {
            catalog: Catalog::load(engine, &format, from).await?,
            engine: engine.clone(),
            format,
            text: request.format.clone(),
            pool: engine.memory.statement(request.work_mem),
        };
        let mut reader = Reader {
            decoding,
            output: Output::new(events, position, start),
            // The consumer may be leaving a publication that has been dropped.
            needs_publications: false,
        };
        let after = Box::pin(reader.run(from, Some(last))).await?.min(to).max(from);
        let (after, first_tag) = match reader.output.stopped_at {
            Some((ts, tag @ 1..)) => (ts.prev().unwrap_or_default(), tag),
            _ => (after, if after == position.after { position.first_tag } else { 0 }),
        };
        Ok(Position { start, after, first_tag, confirmed: start })
    }
}

async fn decode(
    engine: Arc<SqlEngine>,
    Request { options: Options(format), position, until, format: text, work_mem }: Request,
    events: mpsc::Sender<SqlResult<Event>>,
) -> SqlResult<()> {
    // The slot may have been created on a node whose clock is ahead.
    let now = Lsn::boundary_of(engine.env.clock.reach(position.after).await);
    // A client may name a position that the cluster has not reached.
    let from = Position { confirmed: position.confirmed.min(now), ..position }.oldest_read();
    let (limit, to) = match until {
        Until::Forever => (Lsn(u64::MAX), None),
        Until::Present => (Lsn(u64::MAX), Some(Lsn::current(&engine).await?.snapshot())),
        Until::Lsn(limit) => {
            let present = Lsn::current(&engine).await?;
            // A commit's LSN is not below its millisecond, so later ones need no reading.
            let last = Timestamp::from_raw(limit.min(present).0.saturating_sub(1));
            (limit, last.next_millisecond().prev())
        }
    };
    let catalog = Catalog::load(&engine, &format, from).await?;
    let output = Output::new(events, position, limit);
    let pool = engine.memory.statement(work_mem);
    let decoding = Decoding { engine, format, text, pool, catalog };
    let mut reader = Reader { decoding, output, needs_publications: true };
    let result = reader.run(from, to).await;
    // The transactions before an error are complete.
    reader.output.flush().await?;
    result.map(drop)
}
