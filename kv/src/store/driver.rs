//! Runs the store's turns: executes the core's effects in order.
//!
//! ```text
//!  one client   proposes ─▶ runs the turn itself: log, sync, commit, apply ─▶ continues
//!  many         propose ─▶ the loop wakes ─▶ one append, sync and engine batch for all ─▶ they wake
//! ```
//!
//! - STORE-DRIVER-1. Turns run one at a time, under the [`DriverLock`]. The consensus loop handles
//!   inputs that arrive while another thread holds it.
//! - STORE-DRIVER-2. Only the loop awaits while holding the lock. Another thread leaves unfinished
//!   work in the [`Driver`] as [`DeferredEffects`] and wakes the loop, which completes it first.
//! - STORE-DRIVER-3. A thread that brings a message, a completed write or one of few proposals runs
//!   the turn itself, which saves a thread switch. After a sync slower than [`BRIEF`] it does not, so
//!   that it will not block on the disk.
//! - STORE-DRIVER-4. Other proposals share a turn. They wait in a window ([`super::gathering`]), or
//!   else until their thread has run its other ready tasks. Background work waits for a few
//!   milliseconds.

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
use crate::range::command::CommandKind;
use crate::rpc::{MAX_MESSAGE_BYTES, RaftMessage};
use crate::store::StoreConfig;
use crate::store::append_batching::AppendBatcher;
use crate::store::apply::Work;
use crate::store::apply::dispatch::Dispatcher;
use crate::store::core::{Core, Effects, Input};
use crate::store::shared::{Shared, SharedRef, StopOnPanic};
use crate::store::writer::{Write, Writes, bytes_in, flush, writer};

/// Inputs taken in before the log is written.
const INPUTS_PER_TURN_MAX: usize = 1_024;
/// Longest fsync acceptable on a session thread.
const BRIEF: Duration = Duration::from_millis(1);

/// The state needed to run turns.
struct Driver {
    env: Env,
    core: Core,
    log: Arc<dyn RaftLog>,
    writes: Writes,
    shared: SharedRef,
    inputs: mpsc::Receiver<Input>,
    /// Inputs that have left the queue. Between turns, the batches that wait in a window.
    taken: Vec<Input>,
    apply: Dispatcher,
    append_batcher: AppendBatcher,
    /// When the loop wakes to send the appends buffered in `append_batcher`.
    alarm: Option<Duration>,
    /// The rest of a turn.
    due: Option<DeferredEffects>,
    /// The last fsync here was a brief one.
    is_brief: bool,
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
pub(super) struct DriverLock(Mutex<Driver>);

impl DriverLock {
    /// Starts the consensus loop and the log writer.
    pub(super) fn start(
        (env, log, shared): (Env, Arc<dyn RaftLog>, SharedRef),
        (core, inputs): (Core, mpsc::Receiver<Input>),
        apply: Dispatcher,
        config: StoreConfig,
    ) -> Weak<Self> {
        let lock = Arc::new_cyclic(|lock| {
            let lock = Weak::clone(lock);
            let beside = shared.clone();
            let wake_core = move || Self::offer_turn(Some(&lock), &beside);
            let (writes, writer) = writer((env.clone(), log.clone(), shared.clone()), wake_core);
            env.tasks.spawn_blocking_loop("log", Box::pin(writer));
            DriverLock(Mutex::new(Driver {
                env: env.clone(),
                core,
                log,
                writes,
                shared: shared.clone(),
                inputs,
                taken: Vec::new(),
                apply,
                append_batcher: AppendBatcher::new(config.append_batch_period),
                alarm: None,
                due: None,
                is_brief: true,
            }))
        });
        let consensus = lock.clone().run(env.clone(), shared, config);
        env.tasks.spawn_blocking_loop("consensus", Box::pin(consensus));
        Arc::downgrade(&lock)
    }

    /// Runs the consensus loop until the store fails or all input senders are dropped.
    async fn run(self: Arc<Self>, env: Env, shared: SharedRef, config: StoreConfig) {
        let tick = config.tick;
        let window = config.commit_window;
        let _stop = StopOnPanic { shared: shared.clone(), what: "consensus" };
        let mut next_tick = env.clock.monotonic() + tick;
        let mut timer = env.clock.pace(tick);
        let mut alarm = pending().boxed();
        let cores = env.tasks.pacer().map_or(1, |pacer| pacer.cores());
        loop {
            let notice = pin!(shared.wake.notified());
            let notice = select(&mut alarm, notice);
            let has_rung = matches!(select(notice, &mut timer).await, Either::Right(_));
            let mut driver = self.0.lock().await;
            let now = env.clock.monotonic();
            // Under constant load, `select` never polls the timer.
            let is_tick = has_rung || now >= next_tick;
            if is_tick {
                // A stall counts as one tick: a node that slept must listen before it campaigns.
                next_tick = now + tick;
                timer = env.clock.pace(tick);
                shared.gathering.tick(now, window, cores, || env.tasks.is_saturated());
            }
            let gathers = !shared.gathering.advance(now, window);
            match driver.run_turns(is_tick, gathers).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return shared.fail((&error).into()),
            }
            alarm = driver.send_overdue();
        }
    }

    /// Runs a turn inline after queuing an input, or else wakes the loop.
    pub(super) fn offer_turn(driver_lock: Option<&Weak<DriverLock>>, shared: &Shared) {
        if !driver_lock.and_then(Weak::upgrade).is_some_and(|driver_lock| driver_lock.take_turn()) {
            shared.wake.notify_one();
        }
    }

    /// Tries to run a turn inline (STORE-DRIVER-3). Returns false if the loop must be woken.
    fn take_turn(&self) -> bool {
        let Ok(mut driver) = self.0.try_lock() else { return false };
        if !driver.is_ready() {
            return false;
        }
        let shared = driver.shared.clone();
        let _stop = StopOnPanic { shared: shared.clone(), what: "consensus" };
        let gathers = shared.gathering.deadline().is_some();
        match driver.run_turns(false, gathers).now_or_never() {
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

    /// Sends overdue appends and returns a timer for the next ones or the window (GATHERING-1).
    fn send_overdue(&mut self) -> BoxFuture<'static, ()> {
        let now = self.env.clock.monotonic();
        let is_committed = |range: RangeId, index: u64| self.core.is_committed(range, index);
        for (node, messages) in self.append_batcher.overdue(now, &is_committed) {
            self.env.transport.send_raft(node, messages);
        }
        self.alarm = self.append_batcher.next_check(now);
        let due = self.alarm.into_iter().chain(self.shared.gathering.deadline()).min();
        due.map_or_else(|| pending().boxed(), |due| self.env.clock.sleep(due.saturating_sub(now)))
    }

    /// Consumes inputs and runs turns. With `gathers`, batches go on waiting. Returns false if the
    /// store has stopped. Cancel-safe (STORE-DRIVER-2).
    async fn run_turns(&mut self, is_tick: bool, gathers: bool) -> Result<bool, LogError> {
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
        while self.taken.len() < INPUTS_PER_TURN_MAX {
            match self.inputs.try_recv() {
                Ok(input) => self.taken.push(input),
                Err(TryRecvError::Disconnected) if self.taken.is_empty() => return Ok(false),
                Err(_) => break,
            }
        }
        let is_full = self.taken.len() == INPUTS_PER_TURN_MAX;
        if is_full {
            self.shared.wake.notify_one();
        }
        // Read these after the inputs, whose senders may already have observed them.
        while let Some(written) = self.writes.try_next() {
            self.core.persisted(written);
        }
        self.core.notices()?;
        // Any other command ends the wait, and keeps its place behind the earlier batches.
        let is_message = |input: &Input| matches!(input, Input::Raft(..));
        let gathers =
            gathers && !is_full && self.taken.iter().all(|it| is_message(it) || is_batch(it));
        for input in self.taken.extract_if(.., |input| !gathers || is_message(input)) {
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
            let now = self.env.clock.monotonic();
            let is_awaited = effects.awaited.contains(&node);
            if let Some(messages) = self.append_batcher.offer(now, node, messages, is_awaited) {
                self.env.transport.send_raft(node, messages);
            }
        }
        // Committed entries are already durable and have waiters. Other work may depend on this
        // write.
        let is_order = |work: &mut Work| !matches!(work, Work::Apply(_));
        let orders: Vec<_> = effects.apply.extract_if(.., is_order).collect();
        self.apply.send(effects.apply);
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
            needs_writer: effects.has_followers
                || effects.has_dependents && self.shared.gathering.deadline().is_none(),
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
            if !due.is_alone && (due.needs_writer || self.writes.is_busy()) {
                let due = self.due.take().expect("it was just there");
                return self.writes.begin(due.write);
            }
            // Complete the write inline (STORE-WRITER-3 and STORE-WRITER-4).
            if is_empty {
                return self.written();
            }
        }
        let write = std::slice::from_ref(&due.write);
        self.is_brief = flush(&self.env, &*self.log, &self.shared, write).await? < BRIEF;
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
            self.core.persisted(self.writes.next().await?);
        }
        Ok(())
    }
}

fn is_batch(input: &Input) -> bool {
    match input {
        Input::Propose(proposal) => matches!(proposal.command.kind, Some(CommandKind::Batch(_))),
        _ => matches!(input, Input::ProposeJointly(_)),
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
