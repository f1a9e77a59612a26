//! Finds the sizes of spans without reading their rows.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kv::keys::successor;
use kv::version::Gate;

use crate::api::{BatchRequest, Span};
use crate::coordinator::sender::{FanOutDeadline, Piece};
use crate::coordinator::{TxnError, TxnHandle};

/// A part of the span at this position of the caller's list.
#[derive(Clone)]
struct Part(Span, usize);

impl Piece for Part {
    fn start(&self) -> &Bytes {
        &self.0.start
    }

    fn cut(&mut self, end: &Bytes) -> Option<Self> {
        Some(Part(self.0.cut(end)?, self.1))
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

impl TxnHandle {
    /// Adds the segments that each span covers to its size. Returns the rest of the spans.
    async fn count_segments(
        &mut self,
        spans: &[Range<Bytes>],
        sizes: &mut [u64],
    ) -> Result<Vec<Part>, TxnError> {
        let part = |(span, at): (&Range<Bytes>, usize)| {
            Part(Span { start: span.start.clone(), end: span.end.clone() }, at)
        };
        let wanted = spans.iter().zip(0..).filter(|(span, _)| span.start < span.end);
        let mut unseen = Vec::from_iter(wanted.map(part));
        let mut rest = Vec::new();
        while let Some(first) = unseen.iter().map(Part::start).min().cloned() {
            let status = self.sender.routing().status(first).await.map_err(TxnError::from_send)?;
            for (segment, bytes) in status.segments.within(&status.descriptor, status.bytes) {
                let here: Vec<_> = unseen.extract_if(.., |it| it.0.start < segment.end).collect();
                for mut part in here {
                    unseen.extend(part.cut(&segment.end));
                    match part.0.start == segment.start && part.0.end == segment.end {
                        true => sizes[part.1] += bytes,
                        false => rest.push(part),
                    }
                }
            }
        }
        Ok(rest)
    }

    /// Scans a span, for a cluster whose leaseholders may not keep count yet.
    async fn bytes_read(&mut self, span: Range<Bytes>) -> Result<u64, TxnError> {
        const BATCH_SIZE: usize = 1_000;
        // Outside its scope, the versions at this transaction's timestamp may have been collected.
        let mut present = (self.scope.is_some_and(|scope| !scope.includes(&span)))
            .then(|| Box::new(TxnHandle::begin(self.sender.clone(), Default::default())));
        let txn = present.as_deref_mut().unwrap_or(self);
        let mut bytes = 0;
        let mut next = span.start;
        loop {
            let rows = txn.scan(next, span.end.clone(), BATCH_SIZE).await?;
            bytes += rows.iter().map(|row| (row.key.len() + row.value.len()) as u64).sum::<u64>();
            match rows.last().filter(|_| rows.len() == BATCH_SIZE) {
                Some(last) => next = successor(&last.key),
                None => return Ok(bytes),
            }
        }
    }
}

/// Returns the present bytes of keys and values in each span, uncommitted ones included. A
/// segment that a span covers contributes its stored count, which includes uncollected versions.
/// The leaseholders keep count of the rest (`server::live_sizes`).
#[kv::boxed]
pub async fn bytes_in(txn: &mut TxnHandle, spans: &[Range<Bytes>]) -> Result<Vec<u64>, TxnError> {
    let mut sizes = vec![0; spans.len()];
    let mut parts = txn.count_segments(spans, &mut sizes).await?;
    if !txn.sender.env.version.is_active(Gate::Calls5) {
        for Part(span, at) in parts {
            sizes[at] += txn.bytes_read(span.start..span.end).await?;
        }
        return Ok(sizes);
    }
    let end = txn.deadline.unwrap_or(Duration::MAX);
    let bound = FanOutDeadline { each: txn.sender.config.op_timeout, end };
    while !parts.is_empty() {
        parts.sort_by(|one, other| one.start().cmp(other.start()));
        let sent = txn.sender.fan_out(std::mem::take(&mut parts), bound, |parts| {
            let measured = parts.iter().map(|part| part.0.clone()).collect();
            BatchRequest { measured, ..BatchRequest::default() }
        });
        for (asked, answer) in sent.await.map_err(TxnError::from_send)? {
            if let Some(error) = &answer.response.error {
                return Err(TxnError::from_server(error));
            }
            let found = answer.response.sizes;
            asked.iter().zip(&found).for_each(|(part, size)| sizes[part.1] += size);
            // The leaseholder is still scanning these.
            parts.extend(asked.into_iter().skip(found.len()));
        }
    }
    for (key, _, value) in txn.buffer.iter() {
        let bytes = value.as_ref().map_or(0, |value| (key.len() + value.len()) as u64);
        let own = spans.iter().zip(&mut sizes).filter(|(span, _)| span.contains(key));
        own.for_each(|(_, size)| *size += bytes);
    }
    Ok(sizes)
}
