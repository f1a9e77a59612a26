//! The spans that a statement's locking scans have examined, which no read set has (RECHECK-7).

use std::ops::Range;

use bytes::Bytes;
use txn::Timestamp;

/// The most spans that a statement keeps.
const MAX_SPANS: usize = 1_024;

#[derive(Default)]
pub(crate) struct Examined {
    /// Each with the timestamp at which the statement knows its rows.
    spans: Vec<(Timestamp, Range<Bytes>)>,
    /// The lowest such timestamp of the spans that did not fit.
    dropped: Option<Timestamp>,
    /// The lowest of all.
    oldest: Option<Timestamp>,
}

impl Examined {
    pub(crate) fn note(&mut self, ts: Timestamp, span: Range<Bytes>) {
        self.oldest = Some(self.oldest.unwrap_or(ts).min(ts));
        if let Some((known, last)) = self.spans.last_mut()
            && *known == ts
            && last.end == span.start
        {
            last.end = span.end;
        } else if self.spans.len() < MAX_SPANS {
            self.spans.push((ts, span));
        } else {
            self.dropped = Some(self.dropped.unwrap_or(ts).min(ts));
        }
    }

    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.oldest
    }

    /// Moves the spans to `now`. Returns those that the caller must validate, if all are known.
    pub(crate) fn advance(&mut self, now: Timestamp) -> Option<Vec<Range<Bytes>>> {
        if self.dropped.is_some_and(|ts| ts < now) {
            return None;
        }
        self.oldest = Some(now);
        let mut stale = Vec::new();
        for (ts, span) in &mut self.spans {
            if *ts < now && span.start < span.end {
                *ts = now;
                stale.push(span.clone());
            }
        }
        Some(stale)
    }
}
