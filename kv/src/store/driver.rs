//! The consensus loop carries out what the core asks for, in the order that it asks for it; so do others in its place.
//!
//! ```text
//!  one client   proposes ─▶ takes the turn itself: log, fsync, committed ─▶ goes on
//!  many         propose ─▶ the loop is woken ─▶ one turn, one fsync for all ─▶ they are woken
//! ```
//!
//! Where little happens, what a write costs beside its fsync is waking threads: the loop's, and then that of whoever waits. So
//! whoever brings something, a proposal, messages or a write that has ended, takes the turn that follows, if nobody else sits in the [`Seat`].
//!
//! - D1. One takes turns at a time, and has the seat for as long as that takes.
//! - D2. Only the loop waits in the seat. Whoever else would have to gets up, and what is not done yet stays with the
//!   [`Driver`], as [`Due`]. The loop is woken for it, and does that first.
//! - D3. What comes while somebody sits there is the loop's.
//! - D4. Where turns have had more than [`CROWD`] inputs lately all is left to the loop, so that one fsync serves many; and so it is
//!   behind an fsync that took longer than [`BRIEF`], for the threads of sessions are not to stand still for a disk.
//! - D5. Rows that nobody waits for, as on a follower, go to the apply loop together: with the next tick, with whatever else is to be applied, or
//!   when they are many. It is woken once for them, and the engine takes one batch.
//! - D6. Who proposes while a crowd waits for proposals lets the other tasks of its thread go first, and wakes the loop behind them: what they
//!   propose has the same turn, messages and fsync. Where nobody else is ready, that is no wait.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either, pending, select};
use prost::Message;
use tokio::sync::mpsc::error::{TryRecvError, TrySendError};
use tokio::sync::{Mutex, mpsc};

use crate::env::Env;
use crate::failure::{Failure, FailureKind};
use crate::ids::{NodeId, RangeId};
use crate::log::{LogBatch, LogError, RaftLog};
use crate::mutant::Mutant;
use crate::rpc::{MAX_MESSAGE_BYTES, RaftMessage};
use crate::store::apply::Work;
use crate::store::core::{Core, Effects, Input};
use crate::store::shared::{Shared, SharedRef, StopOnPanic};
use crate::store::thrift::Thrift;
use crate::store::writer::{Write, Writes, bytes_in};

/// Inputs taken in before the log is written.
const INPUTS_PER_TURN_MAX: usize = 1_024;
/// More inputs than this in a turn are a crowd.
pub(super) const CROWD: usize = 3;
/// So many turns without a crowd, and whoever brings something takes the next one.
const CALM_TURNS: u32 = 8;
/// What sessions' threads may wait for the disk.
const BRIEF: Duration = Duration::from_millis(1);
/// Tasks of the apply loop that are gathered at most: D5.
const GATHERED_MAX: usize = 64;
/// The same in bytes.
const GATHERED_BYTES_MAX: usize = 256 << 10;

/// What turns are taken with.
pub(crate) struct Driver {
    env: Env,
    core: Core,
    log: Arc<dyn RaftLog>,
    writes: Writes,
    shared: SharedRef,
    inputs: mpsc::Receiver<Input>,
    apply: mpsc::Sender<Work>,
    /// What the apply loop has not been given yet, in its order, and how many bytes that is: D5.
    gathered: (Vec<Work>, usize),
    thrift: Thrift,
    /// When the loop comes by for what `thrift` holds.
    alarm: Option<Duration>,
    /// The rest of a turn.
    due: Option<Due>,
    /// Turns without a crowd, in a row.
    calm: u32,
    /// The last fsync here was a brief one.
    is_brief: bool,
}

/// What remains of a turn when its messages are sent and its entries handed over.
struct Due {
    /// `None`: the log has taken it.
    log: Option<LogBatch>,
    write: Write,
    /// What the apply loop is to do when the log is written.
    orders: Vec<Work>,
    is_alone: bool,
    is_replicated: bool,
}

/// Where the driver sits: D1.
pub(crate) struct Seat(Mutex<Driver>);

impl Seat {
    pub(crate) fn new(
        env: Env,
        core: Core,
        (log, writes): (Arc<dyn RaftLog>, Writes),
        shared: SharedRef,
        inputs: mpsc::Receiver<Input>,
        apply: mpsc::Sender<Work>,
    ) -> Self {
        Seat(Mutex::new(Driver {
            thrift: Thrift::new(core.config().thrift_period),
            alarm: None,
            env,
            core,
            log,
            writes,
            shared,
            inputs,
            apply,
            gathered: (Vec::new(), 0),
            due: None,
            calm: 0,
            is_brief: true,
        }))
    }

    /// The consensus loop. Runs until the store fails or everybody who could send inputs is gone.
    pub(crate) async fn run(self: Arc<Self>, env: Env, shared: SharedRef, tick: Duration) {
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
            // Where there is always something to do, the timer is not asked.
            let is_tick = has_rung || now >= next_tick;
            if is_tick {
                // A stall counts as one tick: a node that slept must listen before it campaigns.
                next_tick = now + tick;
                timer = env.clock.pace(tick);
            }
            match driver.go_on(is_tick).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return shared.fail((&error).into()),
            }
            if has_alarmed || driver.needs_alarm() {
                alarm = driver.send_overdue();
            }
        }
    }

    /// After something was left for the core: its turn is taken here and now, or the loop is woken.
    pub(crate) fn offer_turn(seat: Option<&Weak<Seat>>, shared: &Shared) {
        if !seat.and_then(Weak::upgrade).is_some_and(|seat| seat.take_turn()) {
            shared.wake.notify_one();
        }
    }

    /// Takes the turn of somebody who has just brought something, by D2 to D4. False: the loop has to be woken.
    pub(super) fn take_turn(&self) -> bool {
        let Ok(mut driver) = self.0.try_lock() else { return false };
        if !driver.is_calm() {
            return false;
        }
        let shared = driver.shared.clone();
        let _stop = StopOnPanic { shared: shared.clone(), what: "consensus" };
        match driver.go_on(false).now_or_never() {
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
    fn is_calm(&self) -> bool {
        self.calm >= CALM_TURNS
            && self.is_brief
            && self.due.is_none()
            && self.inputs.len() <= CROWD
            && !self.shared.disk.is_suspected()
    }

    /// True iff something is held that the loop would come too late for.
    fn needs_alarm(&self) -> bool {
        self.thrift.due().is_some_and(|due| self.alarm.is_none_or(|alarm| due < alarm))
    }

    /// Sends what has been held for long enough. What is returned completes when it is time for more.
    fn send_overdue(&mut self) -> BoxFuture<'static, ()> {
        let now = self.env.clock.monotonic();
        for (node, messages) in self.thrift.overdue(now) {
            self.env.transport.send_raft(node, messages);
        }
        self.alarm = self.thrift.due();
        self.alarm.map_or_else(|| pending().boxed(), |due| self.env.clock.sleep(due - now))
    }

    /// Takes in what has come, and the turns that follow. False: the store has come to its end. May be dropped wherever it
    /// waits: D2.
    async fn go_on(&mut self, is_tick: bool) -> Result<bool, LogError> {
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
        // After the inputs were taken: whoever sent them may have seen what is noted here, or heard of what was written.
        while let Some(written) = self.writes.try_next() {
            self.core.persisted(written.persisting);
        }
        self.core.notices()?;
        for input in inputs {
            self.core.step(self.env.clock.now(), input)?;
        }
        if is_tick {
            self.hand_on_gathered();
            self.core.step(self.env.clock.now(), Input::Tick)?;
        }
        if self.shared.disk.is_suspected() {
            // By W5 of `store::writer`.
            self.finish_writes().await?;
        }
        while let Some(effects) = self.core.turn()? {
            self.begin(effects)?;
            self.finish().await?;
        }
        self.core.publish_leaders();
        Ok(true)
    }

    /// Does of a turn what comes before the log.
    fn begin(&mut self, effects: Effects) -> Result<(), LogError> {
        for (node, messages) in effects.messages {
            check_size(node, &messages)?;
            let (now, is_awaited) = (self.env.clock.monotonic(), effects.awaited.contains(&node));
            if let Some(messages) = self.thrift.offer(now, node, messages, is_awaited) {
                self.env.transport.send_raft(node, messages);
            }
        }
        // What is committed is durable already, and keeps others waiting until it is applied. What else the apply loop is to do
        // may rest on what is written now.
        let (entries, orders): (Vec<_>, Vec<_>) =
            effects.apply.into_iter().partition(|work| matches!(work, Work::Apply(_)));
        self.hand_on(entries);
        let write = Write {
            must_sync: effects.must_sync,
            persisting: effects.persisting,
            after_sync: effects.after_sync,
            bytes: bytes_in(&effects.log),
        };
        for (node, messages) in &write.after_sync {
            check_size(*node, messages)?;
        }
        self.due = Some(Due {
            log: Some(effects.log),
            write,
            is_alone: effects.is_alone || !orders.is_empty(),
            is_replicated: effects.is_replicated,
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
            if !due.is_alone && (due.is_replicated || self.writes.is_busy()) {
                let due = self.due.take().expect("it was just there");
                return self.writes.begin(due.write);
            }
            // By W3 and W4.
            if is_empty {
                return self.written();
            }
        }
        let began = self.env.clock.monotonic();
        self.log.flush(due.write.must_sync).await?;
        self.is_brief = self.env.clock.monotonic().saturating_sub(began) < BRIEF;
        self.written()
    }

    /// What this turn had to write is in the log.
    fn written(&mut self) -> Result<(), LogError> {
        let Some(Due { write, orders, is_alone, .. }) = self.due.take() else { return Ok(()) };
        self.core.persisted(write.persisting);
        for (node, messages) in write.after_sync {
            self.env.transport.send_raft(node, messages);
        }
        if is_alone {
            self.core.logs_are_reset()?;
            self.hand_on(orders);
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

    /// Gives the apply loop something to do, now or by D5.
    fn hand_on(&mut self, work: Vec<Work>) {
        let (gathered, bytes) = &mut self.gathered;
        let mut is_awaited = false;
        for work in work {
            match &work {
                Work::Apply(task) if !task.is_awaited() => *bytes += task.bytes,
                _ => is_awaited = true,
            }
            gathered.push(work);
        }
        if is_awaited || gathered.len() >= GATHERED_MAX || *bytes >= GATHERED_BYTES_MAX {
            self.hand_on_gathered();
        }
    }

    /// Where the apply loop has ended, it has said why, and turns end at the next look.
    fn hand_on_gathered(&mut self) {
        self.gathered.1 = 0;
        for work in self.gathered.0.drain(..) {
            if let Err(TrySendError::Full(_)) = self.apply.try_send(work) {
                unreachable!("the core counts the tasks");
            }
        }
    }
}

/// A message that no transport takes would be repeated and dropped for ever, and the range would stand still behind it
/// while this replica leads: the store stops instead, and the others go on.
pub(crate) fn check_size(node: NodeId, messages: &[RaftMessage]) -> Result<(), LogError> {
    let mut sizes = messages.iter().map(|message| (message.range_id, message.encoded_len()));
    match sizes.find(|(_, bytes)| *bytes > MAX_MESSAGE_BYTES) {
        None => Ok(()),
        Some((range, bytes)) => Err(LogError::Corrupt(format!(
            "{} has a message of {bytes} bytes for {node}, which is too large to send",
            RangeId(range)
        ))),
    }
}
