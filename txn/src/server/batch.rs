//! Evaluates a batch by running each request's [`command`] in order.
//!
//! A large batch yields periodically. Its view stays consistent, because it reads a snapshot and
//! its latches exclude writers.

use kv::clock::Timestamp;
use kv::engine::EngineError;

use super::command;
use super::evaluation::{Evaluation, Mode, Stop, committed_answers, error};
use super::markers::Creation;
use super::prefetch::Window;
use crate::api::{ErrorKind, Request, RequestKind, Response};
use crate::concurrency::owned;
use crate::mvcc::intent;

/// Requests between yields: about a millisecond of work.
const SLICE: usize = 512;
/// Beyond this many cached point reads per write, looking up each key is cheaper than a pass.
const POINTS_PER_WRITE: usize = 8;

impl Evaluation<'_> {
    /// Evaluates the batch.
    pub(super) async fn run(&mut self) -> Result<Vec<Response>, Stop> {
        if self.one_phase
            && let Some(answer) = self.delivered_before()?
        {
            return Ok(answer);
        }
        let request = self.request;
        let mut responses = Vec::with_capacity(request.requests.len());
        for (number, slice) in request.requests.chunks(SLICE).enumerate() {
            if number > 0 {
                self.server.env.tasks.give_way().await;
            }
            self.look_ahead(slice)?;
            for one in slice {
                match self.one(one).await {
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
        if let Some(txn) = &request.txn {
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
        self.check_dependent()?;
        Ok(responses)
    }

    /// Prefetches the leading ascending writes of `requests`, and beside spilled locks their
    /// locking gets too.
    fn look_ahead(&mut self, requests: &[Request]) -> Result<(), EngineError> {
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
        if self.has_spilled {
            self.look_for_spilled(&Vec::from_iter(written.clone()))?;
        }
        self.ahead = Window::over(&self.eval.snapshot, written)?;
        let Window { start, end, is_free, is_unread, .. } = &mut self.ahead;
        if start < end {
            let budget = POINTS_PER_WRITE * requests.len();
            let (read, reader) = self.server.reads.bound_of_span(start, end, self.write_ts, budget);
            let own =
                reader.is_some() && reader.as_ref() == self.request.txn.as_ref().map(|t| &t.id);
            *is_unread = read < self.write_ts || (own && read <= self.write_ts);
            *is_free = self.server.locks.has_nothing(start, end);
        }
        Ok(())
    }

    async fn one(&mut self, request: &Request) -> Result<Response, Stop> {
        let unknown = || error(ErrorKind::Invalid, Timestamp::ZERO, "unknown kind of request");
        let kind = request.kind.as_ref().ok_or_else(unknown)?;
        command::evaluate(kind, self).await
    }

    /// After a conflict, locks the keys that were free. Otherwise a batch of many contended keys
    /// might never find them all free. Skipped for one-phase commits, whose failure triggers no
    /// cleanup.
    fn keep_writes(&mut self) -> Result<(), Stop> {
        if self.one_phase || self.intents.is_empty() {
            return Ok(());
        }
        let txn = owned(self.txn()?);
        for key in self.intents.keys().filter(|key| self.server.locks.has_room(key, true)) {
            self.server.locks.reserve(key, &txn, Mode::WRITE.strength, self.now);
        }
        Ok(())
    }

    /// Detects a one-phase commit that is a duplicate or whose transaction was aborted.
    fn delivered_before(&mut self) -> Result<Option<Vec<Response>>, Stop> {
        let txn = self.txn()?;
        match self.server.markers.creation(&txn.anchor, &txn.id, txn.min_ts) {
            Creation::Allowed => Ok(None),
            Creation::Refused => Err(error(
                ErrorKind::Aborted,
                Timestamp::ZERO,
                "the transaction was aborted, or began before the current lease",
            )),
            Creation::Committed(ts) => {
                (self.read_ts, self.write_ts) = (ts, ts);
                Ok(Some(committed_answers(self.request, ts)))
            }
        }
    }
}
