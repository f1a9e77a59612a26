//! Shares a node's CPU between short requests and background work.
//!
//! Background work (jobs and long statements) calls the pacer between slices of a millisecond or
//! two. A controller task, which runs only while both kinds of work are present, selects a mode:
//!
//! | Short requests | Mode | Background work |
//! |---|---|---|
//! | none | free | only yields |
//! | few | interleaved | runs one slice per core between two polls of the sockets |
//! | many | throttled | runs on all cores in brief bursts, and pauses in between |
//!
//! Clients that wait for their answers send few requests while scans delay them. The controller
//! therefore measures demand during a pause. It pauses less often each time that it finds none.
//!
//! - PACER-1. A task holds nothing of the pacer's while it computes or waits for anything else, so
//!   pacing cannot deadlock. Callers must not hold latches.
//! - PACER-2. Waiters run in arrival order, and none waits longer than [`WAIT_MAX`].
//! - PACER-3. A waiter that joins a burst wakes the next one, which runs once a thread is free. A
//!   task that blocks early therefore does not waste the burst. A waiter that finds the burst over
//!   keeps its place.
//! - PACER-4. Probes and bursts begin at multiples of their periods on the hybrid clock, so all
//!   nodes pause together. A client that needs several nodes stalls while any of them is in a
//!   burst, and its demand is then invisible to the others. Skewed clocks lose this gain, but
//!   change no share.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

use super::Env;
use crate::clock::Clock;

/// The length of a burst. With one slice, it bounds the delay of a short request.
const BURST: Duration = Duration::from_millis(3);
/// A burst also ends after this many slices per core, because simulated work takes no time.
const BURST_SLICES: usize = 256;
/// A burst that overruns lengthens the next pause, but counts for no more than this.
const BURST_CHARGED_MAX: Duration = Duration::from_millis(8);
/// Timers are late by about this much even on a free thread.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);
/// The shortest pause in which demand is measured.
const PROBE: Duration = Duration::from_millis(2);
/// The bounds of the interval between probes.
const CALM_MIN: Duration = Duration::from_millis(8);
const CALM_MAX: Duration = Duration::from_millis(256);
/// The controller ends after this many intervals that lack one kind of work.
const QUIET_INTERVALS: u32 = 8;
/// Throttling outlasts this many quiet pauses in a row, once as many busy ones have followed the
/// probe. Clients may have been waiting for another node.
const QUIET_PAUSES: u32 = 3;
/// Short requests per second and core from which background work is throttled.
const BUSY_RATE: usize = 400;
/// See PACER-2. Far below the timeout of a request.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A node's CPU pacer. Background work uses it through [`Env::pace`] and [`Env::throttle`].
pub struct Pacer {
    cores: usize,
    share_percent: AtomicU32,
    /// Short requests since the last reset. It saturates, so a node without background work only
    /// reads it.
    short: AtomicU32,
    paused_micros: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    mode: Mode,
    /// Background work has called since the controller last looked.
    has_work: bool,
    burst_end: Duration,
    burst_slices: usize,
    last_ticket: u64,
    /// Throttled tasks, by ticket.
    waiters: BTreeMap<u64, oneshot::Sender<Wake>>,
}

impl State {
    fn wake_first(&mut self, wake: Wake) {
        while self.waiters.pop_first().is_some_and(|(_, waiter)| waiter.send(wake).is_err()) {}
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Wake {
    /// The burst counts from when the waiter runs, however long it waits for a thread.
    BeginBurst,
    /// See PACER-3.
    JoinBurst,
}

/// The work that follows a wait.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Slice {
    /// Local work, before which the task also yields.
    Yielding,
    /// Local work that only throttling delays.
    Continuing,
    /// A peer's next request. It occupies no thread yet, so PACER-3 would admit all waiters at
    /// once.
    Requested,
}

/// What a task does before its next slice.
enum Turn {
    Run,
    Yield,
    YieldWith(Arc<Semaphore>),
    Wait(oneshot::Receiver<Wake>),
}

#[derive(Default)]
enum Mode {
    #[default]
    Free,
    /// A task holds a permit while it yields.
    Interleaved(Arc<Semaphore>),
    Throttled,
}

impl Pacer {
    /// The default share of the time for which throttled work runs.
    pub const DEFAULT_SHARE_PERCENT: u32 = 25;

    /// Creates a pacer for a runtime with this many threads.
    pub fn new(cores: usize) -> Self {
        Pacer {
            cores,
            share_percent: AtomicU32::new(Self::DEFAULT_SHARE_PERCENT),
            short: AtomicU32::new(0),
            paused_micros: AtomicU64::new(0),
            state: Mutex::default(),
        }
    }

    /// The number of threads that run statements.
    pub fn cores(&self) -> usize {
        self.cores
    }

    /// Sets the share of throttled work. 100 disables pacing.
    pub fn set_share_percent(&self, percent: u32) {
        self.share_percent.store(percent.clamp(1, 100), Relaxed);
    }

    /// Counts a finished short statement or request.
    pub fn note_short(&self) {
        if (self.short.load(Relaxed) as usize) < self.cores * BUSY_RATE {
            self.short.fetch_add(1, Relaxed);
        }
    }

    /// The total time for which background work was paused.
    pub fn paused(&self) -> Duration {
        Duration::from_micros(self.paused_micros.load(Relaxed))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    fn is_enabled(&self) -> bool {
        self.share_percent.load(Relaxed) < 100
    }

    fn interleaved(&self) -> Mode {
        Mode::Interleaved(Arc::new(Semaphore::new(self.cores)))
    }

    /// Makes all waiters follow a new mode.
    fn set_mode(&self, mode: Mode) {
        let mut state = self.state();
        state.waiters.clear();
        if let Mode::Interleaved(turns) = std::mem::replace(&mut state.mode, mode) {
            turns.close();
        }
    }

    fn begin_burst(&self, clock: &Clock) {
        let mut state = self.state();
        state.burst_end = clock.monotonic() + BURST;
        state.burst_slices = BURST_SLICES * self.cores;
    }

    /// Decides on the caller's next slice. `ticket` is set once it has waited.
    fn enter(self: &Arc<Self>, env: &Env, slice: Slice, ticket: &mut Option<u64>) -> Turn {
        let mut state = self.state();
        state.has_work = true;
        match state.mode {
            Mode::Free if self.is_enabled() && self.short.swap(0, Relaxed) > 0 => {
                state.mode = self.interleaved();
                drop(state);
                let controller = Controller { pacer: self.clone(), clock: env.clock.clone() };
                env.tasks.spawn("pacer", Box::pin(controller.run()));
                if slice == Slice::Yielding { Turn::Yield } else { Turn::Run }
            }
            Mode::Throttled
                if state.burst_slices > 0 && env.clock.monotonic() < state.burst_end =>
            {
                state.burst_slices -= 1;
                if ticket.is_some() && slice != Slice::Requested {
                    state.wake_first(Wake::JoinBurst);
                }
                Turn::Run
            }
            Mode::Throttled => {
                state.last_ticket += 1;
                let ticket = *ticket.get_or_insert(state.last_ticket);
                let (waiter, wake) = oneshot::channel();
                state.waiters.insert(ticket, waiter);
                Turn::Wait(wake)
            }
            _ if slice != Slice::Yielding => Turn::Run,
            Mode::Free => Turn::Yield,
            Mode::Interleaved(ref turns) => Turn::YieldWith(turns.clone()),
        }
    }

    /// Waits until the caller may run a slice.
    pub(super) async fn wait(self: &Arc<Self>, env: &Env, slice: Slice) {
        let turn = async {
            let mut ticket = None;
            loop {
                match self.enter(env, slice, &mut ticket) {
                    Turn::Run => return false,
                    Turn::Yield => return true,
                    Turn::YieldWith(turns) => {
                        let Ok(_permit) = turns.acquire().await else { continue };
                        env.tasks.give_way().await;
                        return false;
                    }
                    Turn::Wait(wake) => {
                        if wake.await == Ok(Wake::BeginBurst) {
                            self.begin_burst(&env.clock);
                        }
                    }
                }
            }
        };
        match env.clock.timeout(WAIT_MAX, turn).await {
            // Outside the timeout, so that the free mode needs no timer.
            Some(true) => env.tasks.give_way().await,
            Some(false) => {}
            None => self.begin_burst(&env.clock),
        }
    }
}

/// Selects the mode. Dropping it releases all waiters.
struct Controller {
    pacer: Arc<Pacer>,
    clock: Clock,
}

impl Controller {
    async fn run(self) {
        let pacer = &self.pacer;
        let mut calm = CALM_MIN;
        let mut quiet = 0;
        while quiet < QUIET_INTERVALS && pacer.is_enabled() {
            self.clock.sleep(self.aligned(calm, calm)).await;
            calm = (2 * calm).min(CALM_MAX);
            let has_work = std::mem::take(&mut pacer.state().has_work);
            if pacer.short.swap(0, Relaxed) == 0 || !has_work {
                quiet += 1;
            } else {
                quiet = 0;
                if self.throttle_while_busy().await {
                    calm = CALM_MIN;
                }
            }
            // This also replaces the permits of futures that are no longer polled.
            pacer.set_mode(pacer.interleaved());
        }
    }

    /// Alternates pauses and bursts. Returns false if the first pause finds too little demand.
    async fn throttle_while_busy(&self) -> bool {
        let pacer = &self.pacer;
        pacer.set_mode(Mode::Throttled);
        // The running slices end, and the requests that they delayed are served.
        self.clock.sleep(PROBE / 2).await;
        let mut pause = PROBE;
        let mut quiet = 0;
        let mut was_busy = false;
        let mut credit = 0;
        // When the next burst would begin without alignment.
        let mut due = self.clock.monotonic() + PROBE;
        while quiet < QUIET_INTERVALS && pacer.is_enabled() {
            match self.is_busy_during(pause).await {
                true => credit = (credit + u32::from(was_busy)).min(QUIET_PAUSES),
                false if credit > 0 => credit -= 1,
                false => break,
            }
            was_busy = true;
            let began = self.clock.monotonic();
            pacer.begin_burst(&self.clock);
            let has_waiters = !pacer.state().waiters.is_empty();
            (0..pacer.cores).for_each(|_| pacer.state().wake_first(Wake::BeginBurst));
            self.clock.sleep(BURST).await;
            let has_work = std::mem::take(&mut pacer.state().has_work);
            quiet = if has_work || has_waiters { 0 } else { quiet + 1 };
            // The timer is late if the slices occupied all threads.
            let took = self.clock.monotonic().saturating_sub(began + TIMER_RESOLUTION);
            let took = took.clamp(BURST, BURST_CHARGED_MAX);
            let share = pacer.share_percent.load(Relaxed);
            let cycle = |burst: Duration| burst * 100 / share + TIMER_RESOLUTION;
            let period = cycle(BURST);
            // Carrying over the rounding of earlier pauses keeps the share.
            due = due.clamp(began.saturating_sub(period), began + period) + cycle(took);
            pause = self.aligned(due.saturating_sub(self.clock.monotonic()), period).max(PROBE / 2);
        }
        was_busy
    }

    /// Rounds a delay so that it ends at a multiple of `period` on the hybrid clock (PACER-4).
    fn aligned(&self, delay: Duration, period: Duration) -> Duration {
        let now = self.clock.now_us();
        let latest = now + (delay + period / 2).as_micros() as u64;
        Duration::from_micros((latest - latest % period.as_micros() as u64).saturating_sub(now))
    }

    async fn is_busy_during(&self, pause: Duration) -> bool {
        let pacer = &self.pacer;
        let micros = pause.as_micros() as u64;
        pacer.short.store(0, Relaxed);
        self.clock.sleep(pause).await;
        pacer.paused_micros.fetch_add(micros, Relaxed);
        u64::from(pacer.short.load(Relaxed)) * 1_000_000
            >= (pacer.cores * BUSY_RATE) as u64 * micros
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.pacer.set_mode(Mode::Free);
    }
}
