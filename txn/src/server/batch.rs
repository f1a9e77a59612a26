//! Evaluates a batch by running each request's [`command`] in order.
//!
//! A large batch yields periodically. Its view stays consistent, because it reads a snapshot and
//! its latches exclude writers.

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;

use super::command;
use super::evaluation::{Evaluation, Mode, Stop, error};
use super::prefetch::Window;
use crate::api::{ErrorKind, Request, RequestKind, Response};
use crate::concurrency::owned;
use crate::mvcc::intent;

/// Requests between yields: about a millisecond of work.
pub(super) const SLICE: usize = 512;
/// Beyond this many cached point reads per write, looking up each key is cheaper than a pass.
const POINTS_PER_WRITE: usize = 8;

impl Evaluation<'_> {
    /// Evaluates the batch.
    pub(super) async fn run(&mut self, requests: &[Request]) -> Result<Vec<Response>, Stop> {
        let mut responses = Vec::with_capacity(requests.len());
        for (number, slice) in requests.chunks(SLICE).enumerate() {
            if number > 0 {
                self.server.env.tasks.give_way().await;
            }
            self.prefetch(slice)?;
            for one in slice {
                match self.one(one) {
                    Ok(response) => responses.push(response),
                    Err(stop) => {
                        if let Stop::Conflict(_) = stop {
                            self.keep_writes()?;
                        }
                        return Err(stop);
                    }
                }
            }
        }
        if self.refresh_ts != Timestamp::ZERO {
            return Err(self.must_refresh(self.refresh_ts, "found a newer or uncertain version"));
        }
        self.mark_spilled();
        if let Some(txn) = self.terms.txn {
            self.replace_locks(self.intents.keys().cloned().collect(), &txn.id)?;
        }
        for (key, intent) in std::mem::take(&mut self.intents) {
            // The command must be above the closed timestamp, even if the intent keeps an older
            // timestamp.
            self.batch_ts = self.batch_ts.max(intent.ts()).max(self.write_ts);
            let replaced = self.replaced_intents.remove(&key);
            intent::put(&mut self.batch, key, &intent, replaced);
            self.fits()?;
        }
        self.fits()?;
        Ok(responses)
    }

    /// Prefetches the leading ascending writes of `requests`, and beside spilled locks their
    /// locking gets too.
    fn prefetch(&mut self, requests: &[Request]) -> Result<(), EngineError> {
        if self.has_spilled {
            let locked = requests.iter().filter_map(|request| match &request.kind {
                Some(RequestKind::Get(get)) if get.lock => Some(&get.key),
                _ => None,
            });
            let locked = Vec::from_iter(locked);
            if self.look_for_spilled(&locked)? {
                self.spill.rows = Window::over(&self.eval.snapshot, locked.into_iter())?;
            }
        }
        let written = requests.iter().map_while(|request| match &request.kind {
            Some(RequestKind::Put(put)) => Some(&put.key),
            Some(RequestKind::Amend(amend)) => Some(&amend.key),
            _ => None,
        });
        self.look_ahead(written)
    }

    /// Prefetches the ascending prefix of the keys that are `written` next.
    pub(super) fn look_ahead<'k>(
        &mut self,
        written: impl Iterator<Item = &'k Bytes> + Clone,
    ) -> Result<(), EngineError> {
        if self.has_spilled {
            self.look_for_spilled(&Vec::from_iter(written.clone()))?;
        }
        self.ahead = Window::over(&self.eval.snapshot, written.clone())?;
        let Window { start, end, is_free, is_unread, .. } = &mut self.ahead;
        if start < end {
            let budget = POINTS_PER_WRITE * written.count();
            let (read, reader) = self.server.reads.bound_of_span(start, end, self.write_ts, budget);
            let own = reader.is_some() && reader.as_ref() == self.terms.txn.map(|t| &t.id);
            *is_unread = read < self.write_ts || (own && read <= self.write_ts);
            *is_free = self.server.locks.has_nothing(start, end);
        }
        Ok(())
    }

    fn one(&mut self, request: &Request) -> Result<Response, Stop> {
        let unknown = || error(ErrorKind::Invalid, Timestamp::ZERO, "unknown kind of request");
        let kind = request.kind.as_ref().ok_or_else(unknown)?;
        command::evaluate(kind, self)
    }

    /// After a conflict, locks the keys that were free. Otherwise a batch of many contended keys
    /// might never find them all free.
    fn keep_writes(&mut self) -> Result<(), Stop> {
        if self.intents.is_empty() {
            return Ok(());
        }
        let txn = owned(self.txn()?);
        for key in self.intents.keys().filter(|key| self.server.locks.has_room(key, true)) {
            self.server.locks.reserve(key, &txn, Mode::WRITE.strength, self.now);
        }
        Ok(())
    }
}
