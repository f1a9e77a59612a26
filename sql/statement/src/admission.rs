//! Admission control for statements.
//!
//! Every statement starts at once. One that outlasts its first slices is *long*: the node's pacer
//! treats it as background work. A long query also needs a slot, and queues for one while it still
//! holds little memory.
//!
//! - ADMISSION-1. A slot expires after [`SLOT_TIME`]. Its query continues, but no longer keeps
//!   others out. A query that sleeps, or waits for a lock or its client, therefore cannot block the
//!   queue.
//! - ADMISSION-2. While memory is short, a query that keeps computing keeps its slot.
//! - ADMISSION-3. A session that holds locks or has written never queues.
//! - ADMISSION-4. A query leaves the queue at its deadline. It is shed only if the queue is too
//!   long.
//! - ADMISSION-5. While many executions of one query have yielded, further ones queue at their
//!   first yield. A query that needed several slices last time yields before it reads anything.
//!   Such a crowd then costs no memory, and shedding it wastes no work.
//! - ADMISSION-6. The queue serves databases in turn, and each in arrival order. It sheds no query of
//!   a role that has fewer waiting than the average.
//! - ADMISSION-7. A query counts against `long_query_limit` until it ends. One that waits for this
//!   limit keeps no other out, and fails at its deadline. One that locks rows is exempt, because the
//!   running queries might wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_settings::settings::cluster::{self, ClusterSettings};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::interrupt::{Interrupt, Scheduler};
use sql_values::memory::Memory;
use sql_values::shares::{Holding, Limit, Refusal, Share};
use tokio::sync::Notify;
use txn::Env;

use crate::limits::SessionLimits;

/// Yields after which a statement is long.
const FREE_YIELDS: u32 = 2;
const UNKNOWN_QUERY: i64 = 0;
const SLOT_TIME: Duration = Duration::from_secs(1);
const SLOTS_PER_CORE: usize = 4;
/// Executions per slot from which a query is a crowd (ADMISSION-5).
const CROWD_PER_SLOT: usize = 2;
const QUEUE_LENGTH: usize = 64;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A node's admission counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionStats {
    /// Long queries that hold a slot.
    pub running: u64,
    /// Queries that wait for a slot.
    pub queued: u64,
    /// Queries that have received a slot.
    pub admitted: u64,
    /// Queries that were refused.
    pub shed: u64,
    /// The total time in the queue.
    pub wait_micros: u64,
}

/// A node's queue of long queries.
pub struct Admission {
    env: Env,
    memory: Memory,
    queue: Mutex<Queue>,
    /// The IDs of queries that needed several slices last time, in a direct-mapped table.
    costly: [AtomicI64; 32],
}

#[derive(Default)]
struct Queue {
    slots: usize,
    length_max: usize,
    timeout: Duration,
    last_ticket: u64,
    /// The highest turn that has received a slot.
    turn: u64,
    waiting: BTreeMap<Place, Waiter>,
    /// What running queries hold of their tenants' limits, by ticket (ADMISSION-7).
    holdings: BTreeMap<u64, Holding>,
    /// The expiry of each slot, by ticket.
    running: BTreeMap<u64, Duration>,
    /// Unfinished executions that have yielded, by query ID.
    executions: BTreeMap<i64, usize>,
    stats: AdmissionStats,
}

/// A waiting query's turn and ticket (ADMISSION-6).
type Place = (u64, u64);

struct Waiter {
    database: DatabaseId,
    role: u32,
    /// `None` if `long_query_limit` does not apply.
    share: Option<Share>,
    wake: Arc<Notify>,
}

impl Queue {
    /// Returns the first query that its tenant's limit admits.
    fn first(&self) -> Option<(&Place, &Waiter)> {
        self.waiting
            .iter()
            .find(|(_, it)| it.share.as_ref().is_none_or(|it| it.is_within_limits(1)))
    }

    fn wake_first(&self) {
        if let Some((_, first)) = self.first() {
            first.wake.notify_one();
        }
    }

    fn enter(&mut self, waiter: Waiter) -> Place {
        let last = self.waiting.iter().rfind(|(_, other)| other.database == waiter.database);
        let turn = last.map_or(0, |((turn, _), _)| *turn).max(self.turn) + 1;
        self.last_ticket += 1;
        self.waiting.insert((turn, self.last_ticket), waiter);
        (turn, self.last_ticket)
    }

    /// True if the queue is too long, and the query's role is among the causes (ADMISSION-6).
    fn may_shed(&self, place: Place) -> bool {
        if self.waiting.len() <= self.length_max {
            return false;
        }
        let group = |waiter: &Waiter| (waiter.database, waiter.role);
        let own = self.waiting.get(&place).map(group);
        let count = self.waiting.values().filter(|other| Some(group(other)) == own).count();
        count * BTreeSet::from_iter(self.waiting.values().map(group)).len() >= self.waiting.len()
    }
}

impl Admission {
    /// Creates a queue that follows the cluster settings.
    pub(crate) fn new(env: Env, memory: Memory, settings: &ClusterSettings) -> Arc<Self> {
        let slots = env.tasks.pacer().map_or(0, |pacer| SLOTS_PER_CORE * pacer.cores());
        cluster::LONG_STATEMENTS.show_default(settings, slots);
        cluster::QUEUE_LENGTH.show_default(settings, QUEUE_LENGTH);
        cluster::QUEUE_TIMEOUT.show_default(settings, QUEUE_TIMEOUT.as_millis());
        let admission = Arc::new(Admission {
            env,
            memory,
            queue: Mutex::default(),
            costly: Default::default(),
        });
        let weak = Arc::downgrade(&admission);
        settings.subscribe(move |values| {
            let Some(admission) = weak.upgrade() else { return };
            let count = |setting: &cluster::NodeSetting| Some(setting.number(values)? as usize);
            let mut queue = admission.queue();
            queue.slots = count(&cluster::LONG_STATEMENTS).unwrap_or(slots);
            queue.length_max = count(&cluster::QUEUE_LENGTH).unwrap_or(QUEUE_LENGTH);
            queue.timeout = cluster::QUEUE_TIMEOUT.duration(values).unwrap_or(QUEUE_TIMEOUT);
            queue.wake_first();
        });
        admission
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the counters.
    pub fn stats(&self) -> AdmissionStats {
        let queue = self.queue();
        let running = queue.running.len() as u64;
        let queued = queue.waiting.len() as u64;
        AdmissionStats { running, queued, ..queue.stats }
    }

    fn costly_entry(&self, query: i64) -> &AtomicI64 {
        &self.costly[query as usize % self.costly.len()]
    }

    /// Counts an execution that has yielded. Returns true if it belongs to a crowd (ADMISSION-5).
    fn begin_execution(&self, query: i64) -> bool {
        self.costly_entry(query).store(query, Relaxed);
        let mut queue = self.queue();
        let crowd = CROWD_PER_SLOT * queue.slots;
        let count = queue.executions.entry(query).or_default();
        *count += 1;
        crowd > 0 && *count > crowd
    }

    /// A query's cost can depend on its parameters, so a short execution resets the prediction.
    fn end_execution(&self, query: i64, was_short: bool) {
        self.costly_entry(query).store(if was_short { UNKNOWN_QUERY } else { query }, Relaxed);
        let mut queue = self.queue();
        if let Some(count @ 2..) = queue.executions.remove(&query) {
            queue.executions.insert(query, count - 1);
        }
    }

    /// Waits for a slot for at most `max_wait`, and returns its ticket.
    async fn admit(&self, waiter: Waiter, max_wait: Duration) -> SqlResult<u64> {
        let clock = &self.env.clock;
        let wake = waiter.wake.clone();
        let arrived = clock.monotonic();
        let (place, deadline) = {
            let mut queue = self.queue();
            let place = queue.enter(waiter);
            // The waiting queries must not take the memory of the running ones.
            let is_full = self.memory.used() > self.memory.limit() / 4 * 3 && queue.may_shed(place);
            (place, if is_full { arrived } else { arrived + queue.timeout.min(max_wait) })
        };
        let _waiting = Waiting { admission: self, place, arrived };
        while let Some(wait) = self.try_admit(place, deadline)? {
            clock.timeout(wait, wake.notified()).await;
        }
        Ok(place.1)
    }

    /// Takes a slot, or returns how long to wait before the next attempt.
    fn try_admit(&self, place: Place, deadline: Duration) -> SqlResult<Option<Duration>> {
        let now = self.env.clock.monotonic();
        let mut queue = self.queue();
        queue.running.retain(|_, expiry| *expiry > now);
        let is_first = queue.first().is_some_and(|(first, _)| *first == place);
        let has_slot = is_first && (queue.slots == 0 || queue.running.len() < queue.slots);
        if !has_slot && now < deadline {
            let expiry = queue.running.values().min().filter(|_| is_first);
            return Ok(Some(expiry.map_or(deadline, |expiry| deadline.min(*expiry)) - now));
        }
        let (turn, ticket) = place;
        let share = queue.waiting.get(&place).and_then(|waiter| waiter.share.as_ref());
        let mut holding = share.map(Share::holding);
        if let Some(Err(Refusal::Limited(tenant, limit))) = holding.as_mut().map(|it| it.set(1)) {
            queue.stats.shed += 1;
            return Err(Limit::LongQueries.reached(tenant, limit));
        }
        if !has_slot && queue.slots > 0 && queue.may_shed(place) {
            queue.stats.shed += 1;
            return Err(SqlError::new(SqlState::INSUFFICIENT_RESOURCES, "the node is overloaded")
                .detail(format!("{} long queries are waiting to run.", queue.waiting.len()))
                .hint("Retry the transaction after a pause, or on another node."));
        }
        if has_slot {
            queue.turn = queue.turn.max(turn);
        }
        queue.holdings.extend(holding.map(|holding| (ticket, holding)));
        queue.running.insert(ticket, now + SLOT_TIME);
        queue.stats.admitted += 1;
        Ok(None)
    }

    /// Renews a slot if memory is short (ADMISSION-2). Operators start to spill at a third.
    fn renew(&self, ticket: u64) {
        if self.memory.used() > self.memory.limit() / 4 {
            self.queue().running.insert(ticket, self.env.clock.monotonic() + SLOT_TIME);
        }
    }

    fn release(&self, ticket: u64) {
        let mut queue = self.queue();
        queue.running.remove(&ticket);
        queue.holdings.remove(&ticket);
        queue.wake_first();
    }
}

/// Leaves the queue when dropped, also on cancellation.
struct Waiting<'a> {
    admission: &'a Admission,
    place: Place,
    arrived: Duration,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let waited = self.admission.env.clock.monotonic().saturating_sub(self.arrived);
        let mut queue = self.admission.queue();
        queue.waiting.remove(&self.place);
        queue.stats.wait_micros += waited.as_micros() as u64;
        queue.wake_first();
    }
}

/// Schedules one session's statements. Outside a statement, as in a job, all work is background
/// work. Clones share the state, which only the session's task changes.
#[derive(Clone)]
pub struct SessionScheduler(Arc<SessionState>);

struct SessionState {
    admission: Arc<Admission>,
    database: DatabaseId,
    /// Unset while the session has the bootstrap role by default.
    limits: OnceLock<Arc<SessionLimits>>,
    is_running: AtomicBool,
    query: AtomicI64,
    /// The statement yields at its first step (ADMISSION-5).
    yields_early: AtomicBool,
    /// Earlier statements used most of the current slice, so its end does not count.
    has_used_slice: AtomicBool,
    yields: AtomicU32,
    /// The microseconds for which the statement may queue. Zero: it needs no slot.
    max_wait: AtomicU64,
    /// The ticket of the statement's slot, or zero.
    ticket: AtomicU64,
}

impl SessionScheduler {
    /// Creates the scheduler of a session or a background task.
    pub fn new(admission: &Arc<Admission>, database: DatabaseId) -> Self {
        SessionScheduler(Arc::new(SessionState {
            admission: admission.clone(),
            database,
            limits: OnceLock::new(),
            is_running: AtomicBool::new(false),
            query: AtomicI64::new(UNKNOWN_QUERY),
            yields_early: AtomicBool::new(false),
            has_used_slice: AtomicBool::new(false),
            yields: AtomicU32::new(0),
            max_wait: AtomicU64::new(0),
            ticket: AtomicU64::new(0),
        }))
    }

    /// Subjects the session's queries to `long_query_limit`. Only the first call has an effect.
    pub fn limit_by(&self, limits: &Arc<SessionLimits>) {
        self.0.limits.get_or_init(|| limits.clone());
    }

    /// Begins a statement. It queues for at most half of its `timeout`, to leave it time to run.
    pub fn begin(
        &self,
        interrupt: &Interrupt,
        may_queue: bool,
        query: Option<i64>,
        timeout: Option<Duration>,
    ) {
        self.end();
        // The bootstrap role's sessions share their flag, and must not write to it.
        if let Some(limits) = self.0.limits.get().filter(|it| it.is_locking.load(Relaxed)) {
            limits.is_locking.store(false, Relaxed);
        }
        let query = query.filter(|_| may_queue).unwrap_or(UNKNOWN_QUERY);
        let is_costly =
            query != UNKNOWN_QUERY && self.0.admission.costly_entry(query).load(Relaxed) == query;
        self.0.query.store(query, Relaxed);
        self.0.yields_early.store(is_costly, Relaxed);
        self.0.has_used_slice.store(!is_costly && interrupt.is_half_due(), Relaxed);
        if is_costly {
            interrupt.make_due();
        }
        let max_wait = timeout.map_or(u64::MAX, |timeout| timeout.as_micros() as u64 / 2);
        self.0.max_wait.store(if may_queue { max_wait } else { 0 }, Relaxed);
        self.0.yields.store(0, Relaxed);
        self.0.is_running.store(true, Relaxed);
    }

    /// Ends the running statement, if any.
    pub fn end(&self) {
        self.0.end();
    }
}

impl SessionState {
    fn end(&self) {
        if !self.is_running.load(Relaxed) {
            return;
        }
        self.is_running.store(false, Relaxed);
        let yields = self.yields.load(Relaxed);
        if yields == 0 {
            return self.admission.env.note_short();
        }
        let ticket = self.ticket.swap(0, Relaxed);
        let query = self.query.load(Relaxed);
        if query != UNKNOWN_QUERY {
            self.admission.end_execution(query, yields == 1 && self.yields_early.load(Relaxed));
        }
        if ticket != 0 {
            self.admission.release(ticket);
        }
    }

    /// Counts a yield, and returns whether the statement is now treated as long.
    fn count_yield(&self, is_long: bool) -> bool {
        if self.has_used_slice.swap(false, Relaxed) && !is_long {
            return false;
        }
        let before = self.yields.load(Relaxed);
        let query = self.query.load(Relaxed);
        let is_in_crowd =
            before == 0 && query != UNKNOWN_QUERY && self.admission.begin_execution(query);
        let yields = before.saturating_add(if is_long { FREE_YIELDS + 2 } else { 1 });
        self.yields.store(yields, Relaxed);
        is_in_crowd || yields > FREE_YIELDS + u32::from(self.yields_early.load(Relaxed))
    }

    fn waiter(&self) -> Waiter {
        let limits = self.limits.get();
        let unlocked = limits.filter(|limits| !limits.is_locking.load(Relaxed));
        Waiter {
            database: self.database,
            role: limits.map_or(BOOTSTRAP_ROLE, |limits| limits.role()),
            share: unlocked.map(|limits| limits.long_queries.clone()),
            wake: Arc::default(),
        }
    }

    async fn give_way(&self, is_long: bool) -> SqlResult<()> {
        let admission = &self.admission;
        if self.is_running.load(Relaxed) {
            if !self.count_yield(is_long) {
                admission.env.tasks.give_way().await;
                return Ok(());
            }
            match (self.ticket.load(Relaxed), self.max_wait.load(Relaxed)) {
                (_, 0) => {}
                (0, max_wait) => {
                    // A query that is shed or cancelled in the queue has not proved to be short.
                    let yields_early = self.yields_early.swap(false, Relaxed);
                    let ticket =
                        admission.admit(self.waiter(), Duration::from_micros(max_wait)).await?;
                    self.ticket.store(ticket, Relaxed);
                    self.yields_early.store(yields_early, Relaxed);
                }
                (ticket, _) => admission.renew(ticket),
            }
        }
        admission.env.pace().await;
        Ok(())
    }
}

impl Drop for SessionState {
    fn drop(&mut self) {
        self.end();
    }
}

impl Scheduler for SessionScheduler {
    fn monotonic(&self) -> Duration {
        self.0.admission.env.clock.monotonic()
    }

    fn hand_over(&self) {
        self.0.admission.env.tasks.hand_over();
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.0.admission.env.clock.sleep(time)
    }

    fn give_way(&self, is_long: bool) -> BoxFuture<'_, SqlResult<()>> {
        Box::pin(self.0.give_way(is_long))
    }
}
