//! Ends a transaction's uncertainty, so that its reads cannot fail with a retry error.
//!
//! A read that meets an uncertain version must move the transaction, which fails if anything read
//! earlier has changed. Under a steady write load a wide read fails this way on every attempt. A
//! transaction that moves to the commit horizon (`kv::store::horizon`) has no uncertain versions
//! left. If the horizon is unknown, it waits for the end of its uncertainty interval instead.
//!
//! - CERTAINTY-1. The interval shrinks only to a timestamp that covers every commit acknowledged
//!   before the interval began.
//! - CERTAINTY-2. The move refreshes earlier reads and can fail. It is therefore made before the
//!   first read, or while the caller can still restart the statement. Elsewhere it is only
//!   attempted ([`EarlyMove`]), and a failure leaves the transaction at its timestamp.
//!
//! Short statements do not pay for the round trip unless their first attempt fails.
//!
//! With several regions, that round trip leads to the farthest one. A transaction may therefore poll
//! only the gateway's region, and move above the clocks and writes of its nodes. A block does so
//! only if its first read stays in that region ([`TxnHandle::begin_plan`]).
//!
//! - CERTAINTY-3. Such a poll never shrinks the interval. It only supplies observed timestamps
//!   (STATE-3), which rule out what those nodes write later. A version is still uncertain on any
//!   other node, below the start of a newer lease, or if an earlier intent commits later.
//! - CERTAINTY-4. After [`REGIONAL_ATTEMPTS`] failures, a transaction moves to the cluster's
//!   horizon.

use std::time::Duration;

use kv::clock::Timestamp;
use kv::mutant::Mutant;

use super::error::TxnError;
use super::{Isolation, Txn, TxnHandle};

/// A restartable statement moves once it has scanned this many rows, while a refresh or a restart
/// is still cheap.
const LONG_SCAN_ROWS: usize = 1_000;
/// The first attempt of a long scan moves late and often fails, so the second is regional too.
const REGIONAL_ATTEMPTS: u32 = 2;

/// When a transaction whose statements cannot restart tries to move to the horizon. Once it has
/// read a busy range, it is too late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EarlyMove {
    /// It does not try.
    #[default]
    Never,
    /// Before a plan that scans a whole table or index.
    BeforeFullScan,
    /// Also before a plan that only reads, while the transaction has only read.
    BeforePlainRead,
    /// Before any plan.
    BeforeAnyPlan,
}

/// Decides when a transaction ends its uncertainty.
#[derive(Default)]
pub(super) struct Certainty {
    /// See [`SnapshotRule::Stable`].
    is_required: bool,
    /// See [`SnapshotRule::ReadOnly`].
    is_read_only: bool,
    /// See [`super::StatementOptions`].
    pub(super) is_restartable: bool,
    pub(super) early_move: EarlyMove,
    /// Earlier reads have changed, so a further early move would fail too.
    has_failed_to_move: bool,
    pub(super) prefers_region: bool,
    /// The first read of a regional table has stayed in the region.
    has_read_in_region: bool,
    /// Whether all of the statement's plans read within the region, once one has begun.
    pub(super) reads_locally: Option<bool>,
    /// Rows that the current statement has scanned.
    pub(super) scanned_rows: usize,
}

/// What a plan is about to read. The transaction asks only for the answers that it needs.
pub trait PlanReads: Sync {
    /// True if it locks or writes rows.
    fn locks_rows(&self) -> bool;
    /// True if it uses a table.
    fn has_tables(&self) -> bool;
    /// True if it scans a whole index that other sessions may write often.
    fn has_full_scan(&self) -> bool;
    /// Returns whether it reads in the gateway's region, or `None` if it reads no regional table.
    fn stays_in_region(&self) -> Option<bool>;
}

/// How a transaction's reads get their timestamp.
#[derive(Clone, Copy, Debug)]
pub enum SnapshotRule {
    /// By this isolation level. Historical transactions ignore it.
    Level(Isolation),
    /// The first read fixes the timestamp, so that plain reads never ask for a retry. Has no effect
    /// after the first read, lock or write, or at READ COMMITTED.
    Stable,
    /// As `Stable`, and [`TxnHandle::try_catch_up`] leaves the snapshot alone once it has served peeks. A
    /// transaction that may write must remain able to catch up.
    ReadOnly,
}

impl TxnHandle {
    /// Moves to a horizon before a plan runs, if the statement's [`EarlyMove`] asks for that.
    pub async fn begin_plan(&mut self, plan: &impl PlanReads) -> Result<(), TxnError> {
        // If a block's first read leaves the region, its statement polls the cluster. A later read never
        // does: the earlier rows could change during the longer poll, and fail the block.
        if self.awaits_first_read()
            && !plan.locks_rows()
            && let Some(is_local) = plan.stays_in_region()
        {
            self.certainty.has_read_in_region = is_local;
            self.certainty.prefers_region &= is_local;
        }
        let moves = match self.early_move() {
            EarlyMove::Never => false,
            EarlyMove::BeforeFullScan => plan.has_full_scan(),
            EarlyMove::BeforePlainRead => {
                self.has_only_read() && plan.has_tables() && !plan.locks_rows()
                    || plan.has_full_scan()
            }
            EarlyMove::BeforeAnyPlan => true,
        };
        if moves { self.try_early_move().await } else { Ok(()) }
    }

    /// Returns that option of the statement, or [`EarlyMove::Never`] if a move would gain nothing.
    fn early_move(&self) -> EarlyMove {
        let Certainty { early_move, has_failed_to_move, prefers_region, .. } = self.certainty;
        let is_needless = early_move == EarlyMove::Never
            || has_failed_to_move
            || !self.state.is_uncertain()
            || prefers_region && self.state.has_observed_region()
            // The gateway's own clock reading already rules out later writes.
            || self.sender.is_only_node();
        if is_needless { EarlyMove::Never } else { early_move }
    }

    /// Moves to the horizon of the region or of the cluster, unless earlier reads have changed.
    #[kv::boxed]
    async fn try_early_move(&mut self) -> Result<(), TxnError> {
        self.ensure_open()?;
        let moved = match self.certainty.prefers_region {
            true => self.observe_region().await,
            false => self.end_uncertainty().await,
        };
        match moved {
            // A later catch-up would otherwise begin a new interval.
            Ok(()) => self.certainty.is_required |= !self.state.is_uncertain(),
            // The reads remain valid at the old timestamp, where the plan may still succeed.
            Err(error) if error.is_retry() => self.certainty.has_failed_to_move = true,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// True if the transaction has only read, and can still meet uncertain versions.
    #[inline]
    pub(super) fn is_uncertain_reader(&self) -> bool {
        self.state.is_uncertain() && self.has_only_read()
    }

    /// True if the next plan that only reads decides between a poll of the region and one of the cluster.
    fn awaits_first_read(&self) -> bool {
        let Certainty { prefers_region, has_read_in_region, is_read_only, early_move, .. } =
            self.certainty;
        let polls_before_reading = is_read_only && self.is_stable()
            || matches!(early_move, EarlyMove::BeforePlainRead | EarlyMove::BeforeAnyPlan);
        prefers_region && !has_read_in_region && polls_before_reading && self.is_uncertain_reader()
    }

    /// True if the transaction has neither locked nor written anything.
    #[inline]
    pub(super) fn has_only_read(&self) -> bool {
        self.state.meta.anchor.is_empty() && self.buffer.is_empty()
    }

    /// Ensures that the remaining plain reads of a restartable statement cannot ask for a retry.
    /// Above READ COMMITTED, this applies only to a transaction that has only read.
    #[kv::boxed]
    pub async fn resolve_uncertainty(&mut self) -> Result<(), TxnError> {
        // Remote rows under steady writes would fail the statement on every attempt.
        let is_local = self.certainty.reads_locally == Some(true);
        if self.certainty.is_restartable && is_local && self.stays_in_region() {
            self.ensure_open()?;
            self.select_snapshot();
            let moved = self.observe_region().await;
            return self.settle(moved);
        }
        if self.certainty.is_restartable && self.has_snapshot() {
            self.resolve_snapshot().await?;
        }
        let applies = self.isolation == Isolation::ReadCommitted || self.has_only_read();
        if !(applies && self.certainty.is_restartable && self.state.is_uncertain()) {
            return Ok(());
        }
        self.ensure_open()?;
        let moved = self.end_uncertainty().await;
        self.settle(moved)
    }

    /// True if [`TxnHandle::reduce_uncertainty`] must precede the next read.
    pub(super) fn must_end_uncertainty(&self) -> bool {
        let Certainty { is_restartable, scanned_rows, .. } = self.certainty;
        let is_long = is_restartable && scanned_rows >= LONG_SCAN_ROWS && self.has_only_read();
        (is_long || self.is_stable())
            && self.state.is_uncertain()
            && !(self.state.has_observed_region() && self.stays_in_region())
    }

    fn stays_in_region(&self) -> bool {
        self.certainty.prefers_region
            && self.has_only_read()
            && self.failed_attempts() < REGIONAL_ATTEMPTS
    }

    /// Moves to the horizon of the region or of the cluster.
    pub(super) async fn reduce_uncertainty(&mut self) -> Result<(), TxnError> {
        match self.stays_in_region() {
            true => self.observe_region().await,
            false => self.end_uncertainty().await,
        }
    }

    /// Moves above everything that the nodes of the gateway's region have written (CERTAINTY-3).
    async fn observe_region(&mut self) -> Result<(), TxnError> {
        if self.state.has_observed_region() || !self.state.is_uncertain() {
            return Ok(());
        }
        let readings = self.sender.routing().regional_horizon().await;
        let highest = readings.iter().map(|(_, ts)| *ts).max().unwrap_or_default();
        let horizon = highest.min(self.state.global_limit());
        self.state.observe_region(readings);
        if self.mutation(Mutant::RegionalHorizonTrusted) {
            self.state.limit_uncertainty(horizon);
        }
        self.refresh_reads(horizon, self.op_deadline()).await
    }

    pub(super) async fn end_uncertainty(&mut self) -> Result<(), TxnError> {
        let horizon = self.horizon(self.state.global_limit()).await;
        // This holds even if the refresh fails, and the next attempt at READ COMMITTED keeps it.
        self.state.limit_uncertainty(horizon);
        self.refresh_reads(horizon, self.op_deadline()).await
    }

    /// The horizon to which a stable snapshot must catch up at `now` in order to stay stable.
    pub(super) async fn catch_up_horizon(&self, now: Timestamp) -> Option<Timestamp> {
        if !self.is_stable() || !self.has_read() || self.state.is_historical() {
            return None;
        }
        Some(Box::pin(self.horizon(self.sender.env.clock.uncertainty_limit(now))).await)
    }

    /// True if a read-only snapshot has served only reads that no refresh could validate.
    pub(super) fn is_pinned_by_unrecorded_reads(&self) -> bool {
        self.certainty.is_read_only
            && self.is_stable()
            && !self.state.is_historical()
            && (!self.state.is_uncertain() || self.state.has_observed_region())
            && !self.has_read()
    }

    fn is_stable(&self) -> bool {
        self.certainty.is_required
            && self.isolation != Isolation::ReadCommitted
            && self.has_only_read()
    }

    /// A timestamp that satisfies CERTAINTY-1 for an interval that ends at `limit`.
    async fn horizon(&self, limit: Timestamp) -> Timestamp {
        let clock = &self.sender.env.clock;
        let left = Duration::from_millis(limit.wall_ms().saturating_sub(clock.now().wall_ms()));
        let poll = self.sender.routing().commit_horizon();
        if !left.is_zero()
            && let Some(horizon) = clock.timeout(left, poll).await.flatten()
        {
            return horizon.min(limit);
        }
        // Reading ahead of the clocks would push writers into the future.
        clock.reach(limit).await;
        limit
    }
}

impl Txn {
    /// Applies a rule. Call before any read or lock.
    pub fn set_snapshot(&mut self, rule: SnapshotRule) {
        match rule {
            SnapshotRule::Level(_) if self.state.is_historical() => {}
            SnapshotRule::Level(isolation) => self.isolation = isolation,
            SnapshotRule::Stable | SnapshotRule::ReadOnly => {
                self.certainty.is_read_only |= matches!(rule, SnapshotRule::ReadOnly);
                self.certainty.is_required |= !self.has_read();
            }
        }
    }
}
