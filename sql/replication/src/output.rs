//! Numbers complete transactions, and passes their messages to the [`crate::Decoder`].

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use sql_exec::bulk::Merge;
use sql_statement::engine::EPOCH_MS;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::TextFormat;
use tokio::sync::mpsc;
use txn::Timestamp;

use crate::message::{Event, Message, MessageKind};
use crate::options::Format;
use crate::position::{Lsn, Numbering, Position};
use crate::source::Source;
use crate::transaction::{Transaction, write_truncation};
use crate::{pgoutput, test_decoding};

/// The approximate size of a batch of messages.
const BATCH_BYTES: usize = 256 << 10;

/// The sending end of a stream.
pub(crate) struct Output {
    events: mpsc::Sender<SqlResult<Event>>,
    numbering: Numbering,
    /// The client has every transaction with a lower commit LSN.
    position: Lsn,
    /// No transaction is sent whose commit LSN is at least this.
    limit: Lsn,
    /// The schema messages that the client last received for each relation.
    described: BTreeMap<u32, Vec<Bytes>>,
    batch: Vec<Message>,
    batch_bytes: usize,
    /// The data of the next message.
    data: BytesMut,
    /// Messages have been sent since the last call of [`Output::report`].
    is_busy: bool,
}

/// Derives a transaction ID from a timestamp. It has 31 bits, because some clients read it as a
/// signed number, and is none of PostgreSQL's three special IDs.
fn xid_of(ts: Timestamp) -> u32 {
    ((ts.raw().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33) as u32).max(3)
}

impl Output {
    pub(crate) fn new(
        events: mpsc::Sender<SqlResult<Event>>,
        position: Position,
        limit: Lsn,
    ) -> Self {
        Output {
            events,
            numbering: Numbering::new(position.start),
            position: position.confirmed.max(position.start),
            limit,
            described: BTreeMap::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            data: BytesMut::new(),
            is_busy: false,
        }
    }

    /// Sends a logical message outside a transaction. Has the result of [`Output::send`].
    pub(crate) async fn send_standalone(
        &mut self,
        ts: Timestamp,
        data: &[u8],
        format: &Format,
    ) -> SqlResult<bool> {
        // It is numbered like an empty transaction, and has the position of that one's end.
        let numbers = self.numbering.assign(ts, 0)?;
        if numbers.commit >= self.limit {
            return Ok(false);
        }
        if numbers.commit >= self.position && !data.is_empty() {
            self.push_change(MessageKind::Standalone, (data, format), numbers.end, 0);
            self.position = numbers.end;
        }
        if self.batch_bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(true)
    }

    /// Sends a transaction with `count` changes, unless the client has it or it is beyond the limit.
    /// Returns false in the latter case.
    pub(crate) async fn send(
        &mut self,
        ts: Timestamp,
        transaction: &Transaction,
        (count, mut rows): (u64, Merge),
        (format, text): (&Format, &TextFormat),
    ) -> SqlResult<bool> {
        // An empty transaction is numbered even if it is skipped, so no option moves an LSN.
        let numbers = self.numbering.assign(ts, count)?;
        if numbers.commit >= self.limit {
            return Ok(false);
        }
        let shows_empty = matches!(format, Format::TestDecoding(options) if !options.skips_empty);
        if numbers.commit < self.position || count == transaction.hidden() && !shows_empty {
            return Ok(true);
        }
        let (xid, time) = (xid_of(ts), (ts.wall_ms().cast_signed() - EPOCH_MS) * 1_000);
        match format {
            Format::PgOutput(_) => pgoutput::begin(numbers, time, xid, &mut self.data),
            Format::TestDecoding(options) => test_decoding::begin(options, xid, &mut self.data),
        }
        let mut lsn = numbers.begin;
        self.push(MessageKind::Begin, lsn, xid);
        for (truncation, sources) in &transaction.truncations {
            lsn.0 += 1;
            sources.iter().for_each(|source| self.describe(source, lsn, xid));
            write_truncation((*truncation, &sources[..]), format, &mut self.data);
            self.push(MessageKind::Change, lsn, xid);
        }
        let mut part = None;
        while let Some(record) = rows.peek() {
            lsn.0 += 1;
            if part.replace(record.row) != Some(record.row) {
                let sources = transaction.sources(record.row);
                sources.iter().for_each(|source| self.describe(source, lsn, xid));
            }
            if !record.value.is_empty() {
                self.push_change(MessageKind::Change, (record.value, format), lsn, xid);
            }
            rows.advance()?;
            if self.batch_bytes >= BATCH_BYTES {
                self.flush().await?;
            }
        }
        match format {
            Format::PgOutput(_) => pgoutput::commit(numbers, time, &mut self.data),
            Format::TestDecoding(options) => {
                test_decoding::commit(options, (time, text), xid, &mut self.data);
            }
        }
        self.push(MessageKind::Commit, numbers.end, xid);
        self.position = numbers.end;
        if self.batch_bytes >= BATCH_BYTES {
            self.flush().await?;
        }
        Ok(true)
    }

    /// Adds a source's schema messages, unless the client has them.
    fn describe(&mut self, source: &Source, lsn: Lsn, xid: u32) {
        let all = &source.descriptions;
        if all.iter().all(|it| self.described.get(&it.relation) == Some(&it.messages)) {
            return;
        }
        for description in all {
            self.described.insert(description.relation, description.messages.clone());
            for message in &description.messages {
                self.data.extend_from_slice(message);
                self.push(MessageKind::Schema, lsn, xid);
            }
        }
    }

    /// Forgets a dropped relation.
    pub(crate) fn forget(&mut self, relation: u32) {
        self.described.remove(&relation);
    }

    /// Adds a message that was encoded before its position was known.
    fn push_change(&mut self, kind: MessageKind, encoded: (&[u8], &Format), lsn: Lsn, xid: u32) {
        self.data.extend_from_slice(encoded.0);
        if matches!(encoded.1, Format::PgOutput(_)) {
            pgoutput::set_lsn(&mut self.data, lsn);
        }
        self.push(kind, lsn, xid);
    }

    /// Makes a message of `data`.
    fn push(&mut self, kind: MessageKind, lsn: Lsn, xid: u32) {
        self.batch_bytes += size_of::<Message>() + self.data.len();
        self.batch.push(Message { lsn, xid, kind, data: self.data.split().freeze() });
        // Many messages share one allocation.
        if self.data.capacity() < 1 << 10 {
            self.data = BytesMut::with_capacity(16 << 10);
        }
    }

    pub(crate) async fn flush(&mut self) -> SqlResult<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        (self.batch_bytes, self.is_busy) = (0, true);
        let batch = std::mem::take(&mut self.batch);
        self.emit(Event::Messages(batch)).await
    }

    async fn emit(&mut self, event: Event) -> SqlResult<()> {
        self.events.send(Ok(event)).await.map_err(|_| SqlError::internal("the decoder was dropped"))
    }

    /// Returns the position after all transactions up to `resolved`.
    fn reached(&self, resolved: Timestamp) -> Lsn {
        self.numbering.progress(resolved).min(self.limit).max(self.position)
    }

    /// Sends the pending messages. If there were none, sends the position after all transactions up
    /// to `resolved`.
    pub(crate) async fn report(&mut self, resolved: Timestamp) -> SqlResult<()> {
        self.flush().await?;
        let reached = self.reached(resolved);
        if std::mem::take(&mut self.is_busy) || reached == self.position {
            return Ok(());
        }
        self.position = reached;
        self.emit(Event::Progress(reached)).await
    }

    /// Ends the stream after all transactions up to `resolved`, or at the limit.
    pub(crate) async fn end(&mut self, resolved: Timestamp) -> SqlResult<()> {
        self.flush().await?;
        self.emit(Event::End(self.reached(resolved))).await
    }
}
