//! Finds the transactions behind a violation by repeating the journal, one transaction at a time.
//!
//! Dozens of transactions commit between two evaluations of an invariant. Their statements hold the
//! values that the clients computed, so a repetition in commit order rebuilds the same data, and can
//! evaluate the invariant after each. A second pass finds the concurrent transaction that changed
//! what the culprit had read.

use anyhow::{Result, anyhow, ensure};

use super::client::{Client, Site};
use super::journal::{Effect, MAX_BYTES, Outcome, Txn, digest, summary};
use super::run::Run;
use super::{Evidence, ScriptedWorkload};
use crate::checker::Verdict;

/// The most statements for which the second pass seeks a conflict.
const MAX_SUSPECTS: usize = 20;
/// The most conflicts that are reported.
const MAX_CONFLICTS: usize = 3;

/// A statement whose result a concurrent transaction made obsolete.
pub(super) struct Conflict<'e> {
    pub(super) reader: &'e Txn,
    /// The statement's index in the reader.
    pub(super) step: usize,
    pub(super) writer: &'e Txn,
    /// The statement's result after the writer's commit.
    pub(super) result: String,
}

/// What a repetition has shown. It has a culprit, a conflict or both.
pub(super) struct Diagnosis<'e> {
    /// The transaction after which the invariant first fails.
    pub(super) culprit: Option<&'e Txn>,
    pub(super) conflicts: Vec<Conflict<'e>>,
    /// The culprit got other results than in the run, and no conflict explains them.
    pub(super) is_doubtful: bool,
}

/// Repeats the journal. The error says why that singled out no transaction.
pub(super) fn diagnose<'e>(
    workload: &ScriptedWorkload,
    seed: u64,
    evidence: &'e Evidence,
) -> Result<Diagnosis<'e>> {
    let limit = MAX_BYTES >> 20;
    ensure!(!evidence.journal.is_truncated, "the run has over {limit} MiB of statements");
    let all = evidence.journal.in_commit_order();
    let certain = Vec::from_iter(all.iter().copied().filter(|it| it.outcome != Outcome::Unknown));
    let has_unknown = certain.len() < all.len();
    let first = Replay { workload, evidence, order: certain }.diagnose(seed);
    if !has_unknown || first.as_ref().is_ok_and(|diagnosis| !diagnosis.is_doubtful) {
        return first;
    }
    Replay { workload, evidence, order: all }.diagnose(seed).or(first)
}

/// A statement: its transaction's place in the order, and its index in that transaction.
type Place = (usize, usize);

struct Replay<'w, 'e> {
    workload: &'w ScriptedWorkload,
    evidence: &'e Evidence,
    order: Vec<&'e Txn>,
}

impl<'e> Replay<'_, 'e> {
    fn diagnose(&self, seed: u64) -> Result<Diagnosis<'e>> {
        let target = &self.workload.target;
        let (culprit, mut changed) =
            target.afresh(seed, async |site| Box::pin(self.find_culprit(site)).await)?;
        let mut suspects = Vec::new();
        if let Some(culprit) = culprit {
            // Outside a block, the stale read is an earlier transaction of the same script.
            let run = self.order[culprit].run;
            changed.retain(|(at, _)| self.order[*at].run == run);
            for (at, txn) in self.order[..=culprit].iter().enumerate().filter(|it| it.1.run == run)
            {
                let reads = (0..txn.steps.len()).filter(|it| txn.steps[*it].effect == Effect::Read);
                suspects.extend(reads.map(|step| (at, step)).filter(|it| !changed.contains(it)));
            }
        }
        // A write with another result is more likely to matter than a read.
        changed.sort_by_key(|(at, step)| self.order[*at].steps[*step].effect == Effect::Read);
        let suspects = Vec::from_iter(changed.iter().copied().chain(suspects).take(MAX_SUSPECTS));
        let conflicts = match suspects.is_empty() {
            true => Vec::new(),
            false => target.afresh(seed, async |site| {
                Box::pin(self.find_conflicts(site, &suspects, culprit)).await
            })?,
        };
        ensure!(
            culprit.is_some() || !conflicts.is_empty(),
            "one at a time, they keep the invariant"
        );
        let is_doubtful = conflicts.is_empty() && !changed.is_empty();
        // A read may differ only in the time of day, but a write that differs is not the run's.
        let is_write = |(at, step): &Place| self.order[*at].steps[*step].effect == Effect::Write;
        ensure!(!is_doubtful || !changed.iter().any(is_write), "their writes have other results");
        Ok(Diagnosis { culprit: culprit.map(|at| self.order[at]), conflicts, is_doubtful })
    }

    /// Returns the first transaction after which the invariant fails, and the statements since its
    /// last evaluation whose results have changed.
    async fn find_culprit(&self, site: &Site<'_>) -> Result<(Option<usize>, Vec<Place>)> {
        let run = Run::new(self.workload, site);
        run.set_up().await?;
        let (mut client, mut checker) = (run.worker("repetition", 0), run.checker());
        let invariant = &self.workload.invariants[self.evidence.invariant];
        let seen = self.order.iter().take_while(|it| it.ended_ns < self.evidence.held_ns).count();
        for txn in &self.order[..seen] {
            repeat(&mut client, txn).await?;
        }
        if let Verdict::Invalid(_) = invariant.check(&mut checker).await? {
            return Err(anyhow!("the earlier transactions gave other data than in the run"));
        }
        let mut changed = Vec::new();
        for (at, txn) in self.order.iter().enumerate().skip(seen) {
            changed.extend(repeat(&mut client, txn).await?.into_iter().map(|step| (at, step)));
            if let Verdict::Invalid(_) = invariant.check(&mut checker).await? {
                return Ok((Some(at), changed));
            }
        }
        Ok((None, changed))
    }

    /// Runs each suspect before and after every transaction that was concurrent with it.
    async fn find_conflicts(
        &self,
        site: &Site<'_>,
        suspects: &[Place],
        culprit: Option<usize>,
    ) -> Result<Vec<Conflict<'e>>> {
        let run = Run::new(self.workload, site);
        run.set_up().await?;
        let (mut client, mut found) = (run.worker("repetition", 0), Vec::new());
        let end = suspects.iter().map(|(own, _)| culprit.unwrap_or(*own)).max().unwrap_or(0);
        for (at, writer) in self.order[..end].iter().copied().enumerate() {
            let mut still_right = Vec::new();
            for (rank, (own, step)) in suspects.iter().copied().enumerate() {
                let reader = self.order[own];
                let is_concurrent = at < culprit.unwrap_or(own)
                    && writer.run != reader.run
                    && writer.ended_ns >= reader.started_ns();
                if is_concurrent && obsolete(&mut client, reader, step).await?.is_none() {
                    still_right.push((rank, reader, step));
                }
            }
            repeat(&mut client, writer).await?;
            for (rank, reader, step) in still_right {
                if let Some(result) = obsolete(&mut client, reader, step).await? {
                    found.push((rank, Conflict { reader, step, writer, result }));
                }
            }
        }
        found.sort_by_key(|(rank, _)| *rank);
        found.dedup_by_key(|(rank, _)| *rank);
        Ok(found.into_iter().take(MAX_CONFLICTS).map(|(_, conflict)| conflict).collect())
    }
}

/// Runs a transaction again, and returns the indexes of the statements with another result.
async fn repeat(client: &mut Client<'_>, txn: &Txn) -> Result<Vec<usize>> {
    let mut changed = Vec::new();
    for (at, step) in txn.steps.iter().enumerate() {
        let answer = client.send(&step.statement.text).await?;
        if matches!(step.effect, Effect::Read | Effect::Write) && digest(&answer) != step.digest {
            changed.push(at);
        }
        if answer.error.is_some() {
            break;
        }
    }
    client.leave_block().await?;
    Ok(changed)
}

/// Runs a transaction up to a statement, and rolls it back. Returns that statement's result if it
/// is not the one in the journal.
async fn obsolete(client: &mut Client<'_>, txn: &Txn, step: usize) -> Result<Option<String>> {
    let mut answer = client.send("BEGIN").await?;
    for earlier in &txn.steps[..=step] {
        if matches!(earlier.effect, Effect::Read | Effect::Write) {
            answer = client.send(&earlier.statement.text).await?;
        }
    }
    client.leave_block().await?;
    Ok((digest(&answer) != txn.steps[step].digest).then(|| summary(&answer)))
}
