//! Reads a page of a span directly from a leaseholder on this node (`server::direct`).

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;

use super::TxnHandle;
use crate::api::{ReadBy, Scan, Scanned, Span};
use crate::mvcc::Order;

/// A scan for more rows than this skips the fast path, which saves little beside them.
const FAST_ROWS: u32 = 512;

impl TxnHandle {
    /// Identifies this transaction to the leaseholder on this node.
    pub(super) fn read_by(&mut self) -> ReadBy<'_> {
        let observed = self.state.observed(self.sender.env.node_id);
        ReadBy { txn: &self.state.meta, observed, series: self.series.as_deref_mut() }
    }

    /// Reads up to `limit` stored rows from one end of a span, without locks. Returns `None` if a
    /// request is needed. The caller adds the covered part to the read set.
    pub(super) fn fast_scan(
        &mut self,
        (start, end): (&Bytes, &Bytes),
        order: Order,
        limit: u32,
    ) -> Option<Scanned> {
        if limit > FAST_ROWS || self.state.is_historical() || self.must_end_uncertainty() {
            return None;
        }
        let server = self.sender.here()?;
        let range = match server.local_range(start) {
            Some(range) if order == Order::Ascending || *end <= range.end => range,
            _ => {
                let deadline = self.op_deadline();
                let range = match order {
                    Order::Ascending => self.sender.lookup(start, deadline).now_or_never(),
                    Order::Descending => {
                        self.sender.lookup_before(end, start, deadline).now_or_never()
                    }
                };
                Arc::new(range?.ok()?)
            }
        };
        let span =
            Span { start: start.max(&range.start).clone(), end: end.min(&range.end).clone() };
        let reverse = order == Order::Descending;
        let scan = Scan { span, limit, lock: false, mode: None, reverse };
        let read = server.scan(self.read_by(), scan).ok()?;
        // The transaction may have been aborted and lost its intents. A request can find that out
        // (TXN-READ-3).
        if !self.has_its_intents() {
            return None;
        }
        if let Some(log) = &mut self.read_log {
            log.note_batch(range.range_id, &[]);
            read.rows.iter().for_each(|(key, value)| log.note_row(key, value));
        }
        Some(read)
    }
}
