//! Lease transfers, and draining a node before shutdown.
//!
//! ```text
//!  holder  offer ── revoke ── drain requests ── summarize reads ── propose ─▶ redirect
//!          │   ▲              (the observer blocks new requests)      │
//!  target  ▼   │ incarnation                                          ▼ apply ─▶ serve
//! ```
//!
//! - LEASE-TRANSFER-1. After revoking its lease, the leaseholder serves again only if the transfer
//!   definitely failed. If the outcome is unknown, the lease is left to expire.
//! - LEASE-TRANSFER-2. The new lease starts after all of the old leaseholder's writes, by the old
//!   leaseholder's clock. The summary carries its reads and other state that must survive. The
//!   target serves once its own clock reaches the start.
//! - LEASE-TRANSFER-3. A lease is transferred only to the process incarnation that has just
//!   accepted the offer.
//! - LEASE-TRANSFER-4. Every step has a timeout. A node that cannot transfer a lease keeps it, even
//!   at shutdown.
//! - LEASE-TRANSFER-5. A transfer loses no state. Only an expired lease does, which its successor
//!   can tell.
//!
//! Raft leadership follows the lease (CORE-4).

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use crate::env::Event;
use crate::ids::{NodeId, RangeId};
use crate::mutant::Mutant;
use crate::range::command::{Command, CommandKind, LeaseChange};
use crate::range::descriptor::{Replica, ReplicaKind};
use crate::range::lease::{Lease, ReadSummary};
use crate::range::tracker::Tracker;
use crate::rpc::{
    LeaseCandidate, RangeError, RangeErrorReason, RequestBody, ResponseBody, RpcRequest,
};
use crate::store::core::Input;
use crate::store::handle::StoreHandle;
use crate::store::proposal::{Proposal, ProposalResult, Waiter};
use crate::store::shared::Published;

/// Timeout for a lease offer, beyond the round trip between regions.
const ASK_TIMEOUT: Duration = Duration::from_millis(300);
/// Timeout for in-flight requests to finish, and again for the command. New requests block.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum lag of a transfer target, in entries.
const BEHIND_MAX: u64 = 1_000;
/// Maximum attempts when a transfer races with lease extensions.
const ATTEMPTS: usize = 3;
/// Maximum size of a read summary.
pub(crate) const SUMMARY_BYTES_MAX: usize = 512 << 10;
/// Maximum concurrent transfers.
const AT_ONCE: usize = 16;
/// Polling interval while draining.
const DRAIN_PAUSE: Duration = Duration::from_millis(20);
/// Draining gives up after this long without progress.
const DRAIN_STUCK: Duration = Duration::from_secs(1);

/// Why a lease transfer did not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not hold the lease, or is already transferring it.
    #[error("this node does not hold the lease")]
    NotHere,
    /// No other replica would take it.
    #[error("no other replica would take the lease")]
    NoTaker,
    /// In-flight requests did not finish in time.
    #[error("the range is busy")]
    Busy,
    /// Raft did not take the command.
    #[error("the command was refused")]
    Refused,
    /// The command is in flight. The range is unavailable until it applies or the lease expires.
    #[error("lease transfer outcome is unknown")]
    Unknown,
}

/// Guards a revoked lease. Restores it on drop, unless the transfer may have succeeded.
pub(super) struct Revoked {
    pub(super) tracker: Arc<Tracker>,
    pub(super) sequence: u64,
    pub(super) restores: bool,
}

impl Drop for Revoked {
    fn drop(&mut self) {
        if self.restores {
            self.tracker.restore(self.sequence);
        }
    }
}

impl StoreHandle {
    /// Answers a lease offer with this store's incarnation, if it can serve (LEASE-TRANSFER-3).
    pub fn answer_lease_offer(&self, range: RangeId) -> Result<LeaseCandidate, RangeError> {
        let published = self.shared.published(range);
        let would =
            self.unavailable_reason().is_none() && self.trusts_clock() && !self.may_abstain();
        // A damaged replica takes none (DAMAGE-5), and neither does a sick node (SICKNESS-1).
        let declines = |range| self.shared.is_damaged(range) || self.shared.yields_lease(range);
        match &published {
            Some(published) if would && !declines(&published.descriptor) => Ok(LeaseCandidate {
                incarnation: self.holder.incarnation,
                applied_index: published.applied_index,
            }),
            published => {
                Err(self.refuse(range, published.as_deref(), RangeErrorReason::Unavailable))
            }
        }
    }

    /// Transfers the lease to the best willing replica and returns its node. The range is
    /// unavailable for one Raft round.
    pub async fn transfer_lease(&self, range: RangeId) -> Result<NodeId, TransferError> {
        self.transfer_lease_to(range, None).await
    }

    /// Like [`StoreHandle::transfer_lease`], but only to node `to` if given.
    pub async fn transfer_lease_to(
        &self,
        range: RangeId,
        to: Option<NodeId>,
    ) -> Result<NodeId, TransferError> {
        let published = self.shared.published(range).ok_or(TransferError::NotHere)?;
        let lease =
            self.usable_lease(&published, self.env.clock.now()).ok_or(TransferError::NotHere)?;
        let (replica, taker) =
            self.find_transfer_target(range, &published, to).await.ok_or(TransferError::NoTaker)?;
        let observer = self.shared.observer().ok_or(TransferError::Refused)?;
        let is_damaged = self.shared.is_damaged(&published.descriptor);
        if is_damaged || self.is_draining() || self.shared.yields_lease(&published.descriptor) {
            observer.persist_for_transfer(&published.descriptor).await;
        }
        // Stop serving before summarizing, or a later read would be missing from the summary
        // (LEASE-TRANSFER-1).
        let tracker = published.tracker.clone();
        if !self.env.mutation(Mutant::HandOverWhileServing) && !tracker.revoke(lease.sequence) {
            return Err(TransferError::NotHere);
        }
        let mut revoked =
            Revoked { tracker: tracker.clone(), sequence: lease.sequence, restores: true };
        let quiet = async {
            // Requests that began before the revocation may still add reads or propose writes.
            if !self.env.mutation(Mutant::HandOverWithoutWaiting) {
                tracker.drained().await;
            }
            self.env.observe(|| Event::Drained(range));
            let published = self.shared.published(range)?;
            let served = observer.prepare_transfer(&published.descriptor).await;
            Some((served, published.descriptor.end.clone()))
        };
        let quiet = self.env.clock.timeout(STEP_TIMEOUT, quiet).await.flatten();
        // Blocked requests resume when the transfer attempt ends.
        let (served, end) = quiet.ok_or(TransferError::Busy)?;
        if served.summary.0.len() > SUMMARY_BYTES_MAX {
            return Err(TransferError::Refused);
        }
        if !served.is_whole {
            // A damaged replica may never manage to store the rest, so it lets the lease expire
            // (LEASE-TRANSFER-5).
            revoked.restores = !is_damaged;
            return Err(TransferError::Busy);
        }
        let held = (!self.env.mutation(Mutant::HandOverWhileServing)).then_some(served.held);
        self.give(range, (&replica, taker), (served.summary, end), &mut revoked).await?;
        drop(held);
        tracing::debug!(%range, to = replica.node_id, "transferred the lease");
        Ok(NodeId(replica.node_id))
    }

    async fn give(
        &self,
        range: RangeId,
        (replica, taker): (&Replica, LeaseCandidate),
        (summary, summed_up): (ReadSummary, Bytes),
        revoked: &mut Revoked,
    ) -> Result<(), TransferError> {
        for _ in 0..ATTEMPTS {
            // Read the clock after draining, so that the new lease starts above every write
            // (LEASE-TRANSFER-2).
            let now = self.env.clock.now();
            let published = self.shared.published(range).ok_or(TransferError::NotHere)?;
            let is_it =
                |lease: &&Lease| lease.sequence == revoked.sequence && now < published.lease_end();
            let previous =
                published.lease.as_ref().filter(is_it).cloned().ok_or(TransferError::NotHere)?;
            if published.descriptor.end > summed_up {
                // A merge has added keys that the summary does not cover.
                return Err(TransferError::Refused);
            }
            // A lease is never shortened: replicas reject an earlier expiration.
            let end = now.saturating_add(self.lease_duration).max(published.lease_end());
            let mut next = Lease {
                sequence: previous.sequence + 1,
                replica_id: replica.replica_id,
                node_id: replica.node_id,
                incarnation: taker.incarnation,
                start: now.raw(),
                expiration: end.raw(),
            };
            if self.env.mutation(Mutant::HandOverStartsEarly) {
                next.start = previous.start.max(published.closed_ts.next().raw());
            }
            if self.env.mutation(Mutant::HandOverToWrongProcess) {
                next.incarnation = previous.incarnation;
            }
            let change = LeaseChange {
                handed_over_by: Some(previous.incarnation),
                previous: Some(previous),
                next,
                summary: summary.0.clone(),
                starts_write_bound: true,
                follows_restart: false,
            };
            let command = Command { kind: Some(CommandKind::Lease(change)), ..Command::default() };
            let (waiter, result) = Waiter::new(None);
            let proposal = Proposal::of_store(range, command, waiter);
            if self.inputs.try_send(Input::Propose(proposal)).is_err() {
                return Err(TransferError::Refused);
            }
            self.take_turn();
            // From here the command may apply, even if this future is dropped. Serving again could
            // then overlap the new lease (LEASE-TRANSFER-1).
            revoked.restores = false;
            match self.env.clock.timeout(STEP_TIMEOUT, result).await {
                Some(Ok(ProposalResult::Applied(_))) => return Ok(()),
                // The lease was extended or replaced concurrently.
                Some(Ok(ProposalResult::Rejected(_))) => revoked.restores = true,
                Some(Ok(ProposalResult::Superseded | ProposalResult::Overloaded)) => {
                    // The command will never apply, so serving can resume.
                    revoked.restores = true;
                    return Err(TransferError::Refused);
                }
                Some(Err(_)) | None => return Err(TransferError::Unknown),
            }
        }
        Err(TransferError::Refused)
    }

    /// Picks a willing voter by health, lease preference and applied index. `to` restricts the node.
    async fn find_transfer_target(
        &self,
        range: RangeId,
        published: &Published,
        to: Option<NodeId>,
    ) -> Option<(Replica, LeaseCandidate)> {
        // A slow node's offers are slow too.
        let timeout = if self.shared.is_slow() { STEP_TIMEOUT } else { ASK_TIMEOUT };
        let ask = |replica: &Replica| {
            let body = Some(RequestBody::LeaseOffer(range.0));
            let call = self.env.transport.call(NodeId(replica.node_id), RpcRequest { body });
            let replica = replica.clone();
            let clock = self.env.clock.clone();
            let distance = self.env.regions.round_trip(replica.node(), clock.monotonic());
            async move {
                let answer =
                    clock.timeout(timeout + distance.unwrap_or_default(), call).await?.ok()?;
                match answer.body {
                    Some(ResponseBody::LeaseTaker(taker)) => Some((replica, taker)),
                    _ => None,
                }
            }
        };
        let own = self.env.node_id.0;
        let replicas = published.descriptor.replicas.iter();
        let others = replicas.filter(|other| {
            other.node_id != own
                && other.kind() == ReplicaKind::Voter
                && to.is_none_or(|to| to.0 == other.node_id)
        });
        let takers = join_all(others.map(ask)).await.into_iter().flatten();
        // The target serves only after it has applied the transfer, so a lagging one would leave
        // the range unavailable.
        let able =
            takers.filter(|(_, taker)| taker.applied_index + BEHIND_MAX >= published.applied_index);
        let rank = |node: u64| self.shared.rank(&published.descriptor, NodeId(node));
        able.min_by_key(|(replica, taker)| {
            let is_sick = self.shared.is_peer_sick(replica.node());
            (is_sick, rank(replica.node_id), Reverse(taker.applied_index), replica.node_id)
        })
    }

    /// Transfers leases and leaderships before shutdown, and stops accepting new ones. Returns when
    /// done, after `time_limit`, or when progress stalls.
    pub async fn drain(&self, time_limit: Duration) {
        self.shared.draining.store(true, Ordering::SeqCst);
        let clock = &self.env.clock;
        let end = clock.monotonic() + time_limit;
        let mut least = usize::MAX;
        let mut since = clock.monotonic();
        loop {
            let (held, led) = self.remaining_roles();
            let left = held.len() + led;
            if left < least {
                least = left;
                since = clock.monotonic();
            }
            let now = clock.monotonic();
            let is_over = now >= end || now >= since + DRAIN_STUCK;
            if left == 0 || is_over || self.failure().is_some() {
                tracing::info!(left, "drain finished: remaining leases and leaderships");
                return;
            }
            for some in held.chunks(AT_ONCE) {
                join_all(some.iter().map(|range| self.transfer_lease(*range))).await;
            }
            clock.sleep(DRAIN_PAUSE).await;
        }
    }

    /// Returns the ranges leased here and the number led here, among those with another voter.
    fn remaining_roles(&self) -> (Vec<RangeId>, usize) {
        let table: Vec<_> = self
            .shared
            .table()
            .iter()
            .map(|(range, published)| (range, published.clone()))
            .collect();
        let now = self.env.clock.now();
        let may_lead = |published: &Published| {
            let range = &published.descriptor;
            range.replicas.iter().filter(|member| range.may_lead(member.id())).count()
        };
        // A range without another voter cannot be moved, so waiting for it would only delay
        // shutdown.
        let shared = table.iter().filter(|(_, published)| may_lead(published) > 1);
        let mut held = Vec::new();
        let mut led = 0;
        for (range, published) in shared {
            let leader = published.leader.and_then(|leader| published.descriptor.node_of(leader));
            led += usize::from(leader == Some(self.env.node_id));
            if self.usable_lease(published, now).is_some() {
                held.push(*range);
            }
        }
        (held, led)
    }
}
