//! Numbers complete transactions, and passes their messages to the [`crate::Decoder`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use sql_catalog_store::store::commit_mark::Truncation;
use sql_exec::bulk::Merge;
use sql_statement::engine::EPOCH_MS;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::TextFormat;
use tokio::sync::mpsc;
use txn::Timestamp;

use crate::members::Member;
use crate::message::{Event, Message, MessageKind};
use crate::options::Format;
use crate::position::{Lsn, Numbering, Numbers, Position};
use crate::source::Source;
use crate::transaction::{Transaction, write_truncation};
use crate::{pgoutput, test_decoding};

/// The approximate size of a batch of messages.
const BATCH_BYTES: usize = 256 << 10;

/// A TRUNCATE and its tables.
type Truncated<'t> = (Truncation, &'t [Arc<Source>]);

/// The sending end of a stream.
pub(crate) struct Output {
    events: mpsc::Sender<SqlResult<Event>>,
    numbering: Numbering,
    /// The client has every transaction with a lower commit LSN.
    position: Lsn,
    /// The members of this timestamp below this tag precede the stream ([`Position::first_tag`]).
    first: (Timestamp, u32),
    /// The same for the first transaction beyond the limit.
    pub(crate) stopped_at: Option<(Timestamp, u32)>,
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
            first: (position.after.next(), position.first_tag),
            stopped_at: None,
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
        // It precedes the members of its timestamp.
        if ts == self.first.0 && self.first.1 > 0 {
            return Ok(true);
        }
        // It is numbered like an empty transaction, and has the position of that one's end.
        let numbers = self.numbering.assign(ts, &[0])?[0];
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

    /// Sends the members of a timestamp, apart from those that the client has. Returns false if one is
    /// beyond the limit.
    pub(crate) async fn send(
        &mut self,
        ts: Timestamp,
        transaction: &Transaction,
        (members, mut rows): (Vec<Member>, Merge),
        (format, text): (&Format, &TextFormat),
    ) -> SqlResult<bool> {
        let excluded = members.partition_point(|it| ts == self.first.0 && it.tag < self.first.1);
        // An empty transaction is numbered even if it is skipped, so no option moves an LSN.
        let counts = Vec::from_iter(members[excluded..].iter().map(|member| member.count));
        let numbers = self.numbering.assign(ts, &counts)?;
        let shows_empty = matches!(format, Format::TestDecoding(options) if !options.skips_empty);
        let mut first_tag = 0;
        for (at, member) in members.into_iter().enumerate() {
            let numbers = at.checked_sub(excluded).map(|at| numbers[at]);
            if numbers.is_some_and(|it| it.commit >= self.limit) {
                self.stopped_at = Some((ts, first_tag));
                return Ok(false);
            }
            let tags = first_tag..=member.tag;
            first_tag = member.tag + 1;
            let own = transaction.truncations.iter().filter(|(tag, ..)| tags.contains(tag));
            let truncations = Vec::from_iter(own.map(|(_, it, sources)| (*it, &sources[..])));
            let is_shown = member.count > member.hidden || shows_empty;
            match numbers.filter(|it| is_shown && it.commit >= self.position) {
                Some(numbers) => {
                    let changes = (transaction, &truncations[..], &mut rows);
                    self.send_member((ts, numbers, member), changes, (format, text)).await?;
                }
                None => {
                    for _ in truncations.len() as u64..member.count {
                        rows.advance()?;
                    }
                }
            }
        }
        Ok(true)
    }

    /// Sends one transaction, which has the unnumbered truncations and the next records.
    async fn send_member(
        &mut self,
        (ts, numbers, Member { xid, count, .. }): (Timestamp, Numbers, Member),
        (transaction, truncations, rows): (&Transaction, &[Truncated<'_>], &mut Merge),
        (format, text): (&Format, &TextFormat),
    ) -> SqlResult<()> {
        let time = (ts.wall_ms().cast_signed() - EPOCH_MS) * 1_000;
        match format {
            Format::PgOutput(_) => pgoutput::begin(numbers, time, xid, &mut self.data),
            Format::TestDecoding(options) => test_decoding::begin(options, xid, &mut self.data),
        }
        let mut lsn = numbers.begin;
        self.push(MessageKind::Begin, lsn, xid);
        for &(truncation, sources) in truncations {
            lsn.0 += 1;
            sources.iter().for_each(|source| self.describe(source, lsn, xid));
            write_truncation((truncation, sources), format, &mut self.data);
            self.push(MessageKind::Change, lsn, xid);
        }
        let mut part = None;
        for _ in truncations.len() as u64..count {
            let record = rows.peek().ok_or_else(|| SqlError::internal("a message is missing"))?;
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
        Ok(())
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
        self.batch_bytes = 0;
        self.is_busy = true;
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
