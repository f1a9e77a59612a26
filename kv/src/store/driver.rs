//! Executes the core's effects in order, on the consensus loop or inline on a caller's thread.
//!
//! ```text
//!  one client   proposes ─▶ runs the turn inline: log, fsync, commit ─▶ continues
//!  many         propose ─▶ the loop wakes ─▶ one turn, one fsync for all ─▶ they wake
//! ```
//!
//! Under light load, thread wakeups are a write's main cost besides fsync. A caller that delivers a
//! proposal, message or completed write therefore runs the next turn itself if the [`DriverLock`]
//! lock is free.
//!
//! - STORE-DRIVER-1. Turns run one at a time, under the lock.
//! - STORE-DRIVER-2. Only the loop awaits while holding the lock. Other callers leave unfinished
//!   work in the [`Driver`] as [`DeferredEffects`] and wake the loop, which completes it first.
//! - STORE-DRIVER-3. The loop handles inputs that arrive while the lock is held.
//! - STORE-DRIVER-4. The loop runs all turns if recent ones had more than [`CROWD`] inputs, so that
//!   they share fsyncs. It also does so after an fsync slower than [`BRIEF`], so that session
//!   threads do not block on the disk.
//! - STORE-DRIVER-5. Entries that nobody awaits share a wakeup of the apply loop
//!   ([`super::apply_queue`]).
//! - STORE-DRIVER-6. When many proposals are pending, a proposer yields before waking the loop, so
//!   that other ready tasks' proposals share its turn, messages and fsync. With no ready tasks,
//!   this adds no delay.
//! - STORE-DRIVER-7. A commit on several ranges makes its proposals from one task, where inline
//!   turns would sync them one after another. They yield as in STORE-DRIVER-6, and the first to
//!   resume runs one turn for all. A background proposal waits up to [`BACKGROUND_DELAY`] for
//!   another proposal's turn.
//! - STORE-DRIVER-8. A message or a completed write gets an inline turn in a crowd too, because its
//!   commits gain nothing by waiting. That turn leaves its write to the log writer, which shares
//!   the fsyncs.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, pending, select};
use prost::Message;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Mutex, mpsc};

use crate::env::Env;
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId};
use crate::log::{LogBatch, LogError, RaftLog};
use crate::mutant::Mutant;
use crate::rpc::{MAX_MESSAGE_BYTES, RaftMessage};
use crate::store::append_batching::AppendBatcher;
use crate::store::apply::Work;
use crate::store::apply_queue::ApplyQueue;
use crate::store::core::{Core, Effects, Input};
use crate::store::shared::{Shared, SharedRef, StopOnPanic};
use crate::store::writer::{Write, Writes, bytes_in};

/// Inputs taken in before the log is written.
const INPUTS_PER_TURN_MAX: usize = 1_024;
/// A turn with more inputs than this counts as busy.
pub(super) const CROWD: usize = 3;
/// Consecutive non-busy turns after which callers run turns inline.
const CALM_TURNS: u32 = 8;
/// Longest fsync acceptable on a session thread.
const BRIEF: Duration = Duration::from_millis(1);
/// How long a background proposal waits before it starts a turn (STORE-DRIVER-7).
pub(super) const BACKGROUND_DELAY: Duration = Duration::from_millis(3);

/// The state needed to run turns.
pub(crate) struct Driver {
    env: Env,
    core: Core,
    log: Arc<dyn RaftLog>,
    writes: Writes,
    shared: SharedRef,
    inputs: mpsc::Receiver<Input>,
    apply: ApplyQueue,
    append_batcher: AppendBatcher,
    /// When the loop wakes to send the appends buffered in `append_batcher`.
    alarm: Option<Duration>,
    /// The rest of a turn.
    due: Option<DeferredEffects>,
    /// Consecutive non-busy turns.
    calm: u32,
    /// The last fsync here was a brief one.
    is_brief: bool,
    /// The current turns run inline in a crowd (STORE-DRIVER-8).
    is_relaying: bool,
}

/// The remainder of a turn after its messages and entries are dispatched.
struct DeferredEffects {
    /// `None` once appended to the log.
    log: Option<LogBatch>,
    write: Write,
    /// Work for the apply loop after the log write.
    orders: Vec<Work>,
    is_alone: bool,
    needs_writer: bool,
}

/// The lock that serializes turns (STORE-DRIVER-1).
pub struct DriverLock(Mutex<Driver>);

impl DriverLock {
    /// Connects a core to its log and its queues.
    pub fn new(
        env: Env,
        core: Core,
        (log, writes): (Arc<dyn RaftLog>, Writes),
        shared: SharedRef,
        inputs: mpsc::Receiver<Input>,
        apply: mpsc::Sender<Work>,
    ) -> Self {
        DriverLock(Mutex::new(Driver {
            append_batcher: AppendBatcher::new(core.config().append_batch_period),
            apply: ApplyQueue::new(
                apply,
                shared.apply_signal.clone(),
                core.config().prompt_applies,
            ),
            alarm: None,
            env,
            core,
            log,
            writes,
            shared,
            inputs,
            due: None,
            calm: 0,
            is_brief: true,
            is_relaying: false,
        }))
    }

    /// Runs the consensus loop until the store fails or all input senders are dropped.
    pub async fn run(self: Arc<Self>, env: Env, shared: SharedRef, tick: Duration) {
        let _stop = StopOnPanic { shared: shared.clone(), what: "consensus" };
        let mut next_tick = env.clock.monotonic() + tick;
        let mut timer = env.clock.pace(tick);
        let mut alarm = pending().boxed();
        loop {
            let notice = pin!(shared.wake.notified());
            let notice = select(&mut alarm, notice);
            let (has_rung, has_alarmed) = match select(notice, &mut timer).await {
                Either::Left((notice, _)) => (false, matches!(notice, Either::Left(_))),
                Either::Right(_) => (true, false),
            };
            let mut driver = self.0.lock().await;
            let now = env.clock.monotonic();
            // Under constant load, `select` never polls the timer.
            let is_tick = has_rung || now >= next_tick;
            if is_tick {
                // A stall counts as one tick: a node that slept must listen before it campaigns.
                next_tick = now + tick;
                timer = env.clock.pace(tick);
            }
            match driver.run_turns(is_tick).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return shared.fail((&error).into()),
            }
            if has_alarmed || driver.needs_alarm() {
                alarm = driver.send_overdue();
            }
        }
    }

    /// Runs a turn inline after queuing an input, or else wakes the loop.
    pub(crate) fn offer_turn(driver_lock: Option<&Weak<DriverLock>>, shared: &Shared) {
        if !driver_lock.and_then(Weak::upgrade).is_some_and(|driver_lock| driver_lock.take_turn()) {
            shared.wake.notify_one();
        }
    }

    /// Like [`Self::offer_turn`], after a message or a completed write (STORE-DRIVER-8).
    pub(crate) fn offer_relay(driver_lock: Option<&Weak<DriverLock>>, shared: &Shared) {
        if !driver_lock.and_then(Weak::upgrade).is_some_and(|lock| lock.run_inline(true)) {
            shared.wake.notify_one();
        }
    }

    /// Tries to run a turn inline (STORE-DRIVER-2 to STORE-DRIVER-4). Returns false if the loop
    /// must be woken.
    pub fn take_turn(&self) -> bool {
        self.run_inline(false)
    }

    fn run_inline(&self, may_relay: bool) -> bool {
        let Ok(mut driver) = self.0.try_lock() else { return false };
        let is_crowded = driver.calm < CALM_TURNS || driver.inputs.len() > CROWD;
        if !driver.is_ready() || is_crowded && !may_relay {
            return false;
        }
        driver.is_relaying = is_crowded;
        let shared = driver.shared.clone();
        let _stop = StopOnPanic { shared: shared.clone(), what: "consensus" };
        let outcome = driver.run_turns(false).now_or_never();
        driver.is_relaying = false;
        match outcome {
            Some(Ok(goes_on)) => goes_on && !driver.needs_alarm(),
            Some(Err(error)) => {
                shared.fail((&error).into());
                false
            }
            None => false,
        }
    }
}

impl Driver {
    /// Returns whether an inline turn is unlikely to wait for the disk.
    fn is_ready(&self) -> bool {
        self.is_brief && self.due.is_none() && !self.shared.disk.is_suspected()
    }

    /// Returns true if buffered appends are due before the loop's alarm.
    fn needs_alarm(&self) -> bool {
        self.append_batcher.due().is_some_and(|due| self.alarm.is_none_or(|alarm| due < alarm))
    }

    /// Sends overdue appends and returns a timer for the next deadline.
    fn send_overdue(&mut self) -> BoxFuture<'static, ()> {
        let now = self.env.clock.monotonic();
        let is_committed = |range: RangeId, index: u64| self.core.is_committed(range, index);
        for (node, messages) in self.append_batcher.overdue(now, &is_committed) {
            self.env.transport.send_raft(node, messages);
        }
        self.alarm = self.append_batcher.next_check(now);
        self.alarm.map_or_else(|| pending().boxed(), |due| self.env.clock.sleep(due - now))
    }

    /// Consumes inputs and runs turns. Returns false if the store has stopped. Cancel-safe
    /// (STORE-DRIVER-2).
    async fn run_turns(&mut self, is_tick: bool) -> Result<bool, LogError> {
        if self.shared.failure.get().is_some() {
            return Ok(false);
        }
        if let Some(complaint) = self.env.clock.complaint()
            && !self.env.mutation(Mutant::TrustWrongClock)
        {
            self.shared.fail(Failure::new(FailureKind::Clock, complaint));
            return Ok(false);
        }
        self.finish().await?;
        let mut inputs = Vec::new();
        let is_over = loop {
            match self.inputs.try_recv() {
                Ok(input) => inputs.push(input),
                Err(gone) => break gone == TryRecvError::Disconnected && inputs.is_empty(),
            }
            if inputs.len() == INPUTS_PER_TURN_MAX {
                self.shared.wake.notify_one();
                break false;
            }
        };
        if is_over {
            return Ok(false);
        }
        self.calm = if inputs.len() > CROWD { 0 } else { self.calm.saturating_add(1) };
        // Read these after the inputs, whose senders may already have observed them.
        while let Some(written) = self.writes.try_next() {
            self.core.persisted(written.persisting);
        }
        self.core.notices()?;
        for input in inputs {
            self.core.step(self.env.clock.now(), input)?;
        }
        if is_tick {
            self.apply.flush();
            self.core.step(self.env.clock.now(), Input::Tick)?;
        }
        if self.shared.disk.is_suspected() {
            // Block on a stalled disk, so that this node stops leading (STORE-WRITER-5).
            self.finish_writes().await?;
        }
        while let Some(effects) = self.core.turn()? {
            self.begin(effects)?;
            self.finish().await?;
        }
        self.core.publish_leaders();
        Ok(true)
    }

    /// Runs the part of a turn that precedes the log write.
    fn begin(&mut self, mut effects: Effects) -> Result<(), LogError> {
        // The follower that is written to first tends to win the race and then does most of the
        // work. Starting after this node's ID keeps all leaders from choosing the same one.
        let later = effects.messages.split_off(&self.env.node_id);
        for (node, messages) in later.into_iter().chain(effects.messages) {
            check_size(node, &messages)?;
            let (now, is_awaited) = (self.env.clock.monotonic(), effects.awaited.contains(&node));
            if let Some(messages) = self.append_batcher.offer(now, node, messages, is_awaited) {
                self.env.transport.send_raft(node, messages);
            }
        }
        // Committed entries are already durable and have waiters. Other work may depend on this
        // write.
        let (entries, orders): (Vec<_>, Vec<_>) =
            effects.apply.into_iter().partition(|work| matches!(work, Work::Apply(_)));
        self.apply.send(entries);
        let write = Write {
            must_sync: effects.must_sync,
            persisting: effects.persisting,
            after_sync: effects.after_sync,
            bytes: bytes_in(&effects.log),
        };
        for (node, messages) in &write.after_sync {
            check_size(*node, messages)?;
        }
        self.due = Some(DeferredEffects {
            log: Some(effects.log),
            write,
            is_alone: effects.is_alone || !orders.is_empty(),
            needs_writer: effects.needs_writer,
            orders,
        });
        Ok(())
    }

    /// Does the rest of a turn, if there is one.
    async fn finish(&mut self) -> Result<(), LogError> {
        let Some(due) = &self.due else { return Ok(()) };
        if due.log.is_some() && (due.is_alone || !self.writes.has_room()) {
            self.finish_writes().await?;
        }
        let Some(due) = &mut self.due else { return Ok(()) };
        if let Some(log) = due.log.take() {
            let is_empty = log.groups.is_empty();
            if is_empty && !due.write.is_awaited() {
                return self.written();
            }
            self.log.append(log)?;
            if !due.is_alone && (due.needs_writer || self.is_relaying || self.writes.is_busy()) {
                let due = self.due.take().expect("it was just there");
                return self.writes.begin(due.write);
            }
            // Complete the write inline (STORE-WRITER-3 and STORE-WRITER-4).
            if is_empty {
                return self.written();
            }
        }
        let began = self.env.clock.monotonic();
        self.log.flush(due.write.must_sync).await?;
        let time = self.env.clock.monotonic().saturating_sub(began);
        self.shared.log_counters.note(due.write.bytes, due.write.must_sync.then_some(time));
        self.is_brief = time < BRIEF;
        self.written()
    }

    /// Completes a turn after its log write.
    fn written(&mut self) -> Result<(), LogError> {
        let Some(DeferredEffects { write, orders, is_alone, .. }) = self.due.take() else {
            return Ok(());
        };
        self.core.persisted(write.persisting);
        for (node, messages) in write.after_sync {
            self.env.transport.send_raft(node, messages);
        }
        if is_alone {
            self.core.logs_are_reset()?;
            self.apply.send(orders);
        }
        Ok(())
    }

    /// Waits until nothing is being written.
    async fn finish_writes(&mut self) -> Result<(), LogError> {
        while self.writes.is_busy() {
            let written = self.writes.next().await?;
            self.core.persisted(written.persisting);
        }
        Ok(())
    }
}

/// Stops the store on an oversized message, so that another replica can lead. Otherwise the message
/// would be retried forever and block the range.
pub fn check_size(node: NodeId, messages: &[RaftMessage]) -> Result<(), LogError> {
    let mut sizes = messages.iter().map(|message| (message.range_id, message.encoded_len()));
    match sizes.find(|(_, bytes)| *bytes > MAX_MESSAGE_BYTES) {
        None => Ok(()),
        Some((range, bytes)) => Err(LogError::Corrupt(format!(
            "{} has a message of {bytes} bytes for {node}, which is too large to send",
            RangeId(range)
        ))),
    }
}
