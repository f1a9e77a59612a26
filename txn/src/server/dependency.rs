//! The next writer of a hot row takes its last version before that is stored: from a commit in the
//! log ([`super::provisional`]), or from a committed intent ([`super::handoff`]). Either counts as
//! the key's newest (SERVER-PROVISIONAL-3, HANDOFF-2).

use bytes::Bytes;
use kv::mutant::Mutant;

use super::evaluation::{Dependency, Evaluation, Stop};
use crate::api::{Provisional, Put};
use crate::concurrency::Predecessor;
use crate::mvcc::{self, Intent, Outcome, Version, intent};
use crate::observer::{self, TxnEvent};

/// The most intents that one batch of writes resolves.
const MAX_RESOLVED: usize = 32;
/// A key with larger values is resolved apart, so that a single write always fits in its command.
const MAX_VALUE_BYTES: usize = 16 << 10;

impl Evaluation<'_> {
    /// Returns the term in which the batch must be appended (SERVER-PROVISIONAL-4).
    pub(super) fn required_term(&self) -> Option<u64> {
        self.dependencies.iter().find_map(|on| on.term)
    }

    /// Finds the version that supersedes the `stored` one. The key may have a `foreign` intent.
    fn dependency(
        &self,
        key: &Bytes,
        foreign: Option<&Intent>,
        stored: Option<&Version>,
    ) -> Result<Option<Dependency>, Stop> {
        if let Some(intent) = foreign {
            let outcome = self.server.outcome_for_handoff(&intent.txn.id, key, self.owners);
            return match outcome.map(|finished| finished.version_of(intent)) {
                Some(Some(version)) => {
                    Ok(Some(Dependency { key: key.clone(), version, term: None }))
                }
                // A late duplicate of a write commits nothing, and needs an ordinary resolution.
                Some(None) if self.takes_handoff => Err(Stop::Unsettled),
                _ => Ok(None),
            };
        }
        let commits = self.predecessors.iter().map(Predecessor::commit);
        let writers = commits.filter_map(|commit| Some((commit, commit.write_of(key)?)));
        let newest = writers.max_by_key(|(commit, _)| commit.ts);
        // A predecessor keeps its latches for a moment after it is applied.
        let Some((commit, write)) = newest.filter(|(it, _)| stored.is_none_or(|s| s.ts < it.ts))
        else {
            return Ok(None);
        };
        // After a split or merge, another log would not order this batch behind it
        // (SERVER-PROVISIONAL-4).
        let term = commit.term_in(write.range).filter(|_| write.range == self.eval.descriptor.id());
        if term.is_none() || self.required_term().is_some_and(|known| Some(known) != term) {
            return Err(Stop::Unsettled);
        }
        let version = Version::new(commit.ts, commit.written_by, write.value.clone());
        Ok(Some(Dependency { key: key.clone(), version, term }))
    }

    /// Replaces the `outcome` of a locking read if the key has a dependency. Returns what the
    /// gateway must know of a version that can still be lost.
    pub(super) fn read_dependency(
        &mut self,
        key: &Bytes,
        outcome: &mut Outcome,
    ) -> Result<Option<Box<Provisional>>, Stop> {
        let foreign = match outcome.conflicts.first() {
            Some((_, intent)) if self.takes_handoff => Some(intent),
            None if !self.predecessors.is_empty() => None,
            _ => return Ok(None),
        };
        let stored = mvcc::newest(&self.eval.snapshot, key)?;
        let Some(Dependency { version, term, .. }) =
            self.dependency(key, foreign, stored.as_ref())?
        else {
            return Ok(None);
        };
        let mut provisional = None;
        if term.is_some() {
            let erased_at = mvcc::erased_at(&self.eval.snapshot, key)?;
            let durable = stored.filter(|stored| stored.ts > erased_at).and_then(|it| it.value);
            // Any result would show whether the row exists, so wait for an insertion or a deletion.
            let durable = durable.filter(|_| version.value.is_some()).ok_or(Stop::Unsettled)?;
            provisional = Some(Box::new(Provisional { ts: version.ts.raw(), durable }));
        } else if self.server.env.mutation(Mutant::HandoffReadsStale) {
            outcome.conflicts.clear();
            return Ok(None);
        }
        *outcome = Outcome::default();
        if version.ts > self.read_ts {
            outcome.uncertain = Some(version.ts);
            // The update that follows must lie above the version.
            self.refresh_ts = self.refresh_ts.max(version.ts.next());
        } else if let Some(value) = &version.value {
            outcome.rows.push(key, value);
        }
        Ok(provisional)
    }

    /// Makes a write follow its key's dependency, which replaces the `found` intent and the
    /// `newest` version.
    pub(super) fn follow_dependency(
        &mut self,
        put: &Put,
        found: &mut Option<Intent>,
        newest: &mut Option<Version>,
    ) -> Result<(), Stop> {
        let server = self.server;
        let key = &put.key;
        let id = &self.txn()?.id;
        // The snapshot does not show what an earlier write of this batch has resolved.
        if let Some(earlier) = self.dependencies.iter().find(|on| on.key == *key) {
            *found = None;
            *newest = Some(earlier.version.clone());
            return Ok(());
        }
        let foreign = found.as_ref().filter(|intent| intent.txn.id != *id);
        let Some(on) = self.dependency(key, foreign, newest.as_ref())? else { return Ok(()) };
        if let Some(foreign) = foreign {
            let replaced = newest.iter().chain([&on.version]).filter_map(|it| it.value.as_ref());
            if self.dependencies.len() >= MAX_RESOLVED
                || !server.locks.is_held_by(key, id)
                // For the same reason, a read in this batch would miss the version.
                || !self.terms.only_writes
                || replaced.chain(&put.value).any(|value| value.len() > MAX_VALUE_BYTES)
            {
                return Ok(());
            }
            // The write commits the intent that it replaces (HANDOFF-3).
            if !server.env.mutation(Mutant::HandoffDropsWrite) {
                mvcc::put_version_over(&mut self.batch, key.clone(), &on.version, newest.as_ref());
            }
            intent::remove(&mut self.batch, key.clone(), foreign);
            observer::report(&server.env, || TxnEvent::HandedOff);
            *found = None;
        }
        if on.term.is_none() || !server.env.mutation(Mutant::WriteIgnoresProvisional) {
            *newest = Some(on.version.clone());
        }
        self.dependencies.push(on);
        Ok(())
    }
}
