//! Reads many scattered keys, with no allocation for each key if their leaseholder is local.
//!
//! The read set holds exactly the keys. The timestamp cache may also cover the gaps between them,
//! so an older transaction that writes there must refresh, as it must after a scan.

use bytes::Bytes;
use futures::FutureExt;
use kv::keys::successor;

use super::error::TxnError;
use super::{Access, TxnHandle};
use crate::api::MAX_KEY_BYTES;
use crate::rows::{Rows, RowsBuilder};

/// The most keys that are read without yielding.
const SLICE: usize = 512;

impl TxnHandle {
    /// Like [`crate::db::TxnHandle::read_many`] for the keys of `keys`. Returns the rows that exist, in that order.
    #[kv::boxed]
    pub async fn fetch_rows(&mut self, mut keys: Rows) -> Result<Rows, TxnError> {
        self.begin_read(Access::Plain, [])?;
        let mut rows = RowsBuilder::default();
        let mut last_yield = keys.len();
        while let Some(found) = self.fetch_locally(&mut keys) {
            rows.append(found);
            if !keys.is_empty() && last_yield - keys.len() >= SLICE {
                last_yield = keys.len();
                self.sender.env.tasks.give_way().await;
            }
        }
        self.deselect_snapshot();
        if !keys.is_empty() {
            let keys: Vec<Bytes> =
                keys.iter().map(|(key, _)| Bytes::copy_from_slice(key)).collect();
            let values = self.read_many(&keys, Access::Plain).await?;
            for (key, value) in keys.iter().zip(values) {
                value.iter().for_each(|value| rows.push(key, value));
            }
        }
        Ok(rows.finish())
    }

    /// Reads and removes leading keys of one range. Returns `None` if they need an ordinary read.
    fn fetch_locally(&mut self, keys: &mut Rows) -> Option<Rows> {
        let has_intents = self.flushed || self.flight.is_some();
        if has_intents
            || self.policy.validates()
            || self.state.is_historical()
            || self.must_end_uncertainty()
        {
            return None;
        }
        let server = self.sender.here()?;
        let first = Bytes::copy_from_slice(keys.iter().next()?.0);
        let range = self.sender.lookup(&first, self.op_deadline()).now_or_never()?.ok()?;
        let is_here = |key: &&[u8]| key.len() <= MAX_KEY_BYTES && range.contains_key(key);
        let mut wanted: Vec<&[u8]> = Vec::with_capacity(keys.len().min(SLICE));
        wanted.extend(keys.iter().map(|(key, _)| key).take(SLICE).take_while(is_here));
        let start = Bytes::copy_from_slice(wanted.iter().copied().min()?);
        let end = successor(wanted.iter().copied().max()?);
        if self.buffer.first_key_in(&start, &end, self.last_visible()).is_some() {
            return None;
        }
        let rows = server.read_rows(self.read_by(), (&start, &end), &wanted).ok()?;
        let count = wanted.len();
        let read = keys.take(count);
        match self.records_in_read_set_only() {
            true => self.state.reads.insert_keys(read, &self.sender.config),
            false => {
                read.iter().for_each(|it| self.note_key_read(&Bytes::copy_from_slice(it.0), None))
            }
        }
        if let Some(log) = &mut self.read_log {
            log.note_batch(range.range_id, &[]);
            rows.iter().for_each(|(key, value)| log.note_row(key, value));
        }
        Some(rows)
    }
}
