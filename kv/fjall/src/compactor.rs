//! The compaction threads.
//!
//! These threads compact until every level is within its size (`levels`). fjall's worker only flushes,
//! because a damaged block in one of its compactions would poison the database. Here it only delays
//! compactions until it is repaired. They may all be busy for minutes, so one more thread releases
//! outdated states (`state`) and syncs the growing files (`write_back`).
//!
//! Each ingestion adds two tables that overlap most of level 1. During a bulk load, the threads
//! therefore wait for more tables, and merge them into a level of their own if they
//! can (`tiers`).
//!
//! HAZARD: with debug assertions, lsm-tree 3.1.10 panics if its leveled strategy picks a level above
//! an empty one. This workspace turns them off, but a program that embeds a store has its own
//! profiles. There, such compactions run one at a time, after the levels have been moved together.

#![expect(clippy::disallowed_methods, reason = "the real engine has real threads")]

mod write_back;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, RwLock, RwLockReadGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace};
use kv::engine::EngineError;
use lsm_tree::compaction::{MoveDown, PullDown};

use self::write_back::WriteBack;
use crate::error::failure;
use crate::levels::{Due, L1_BYTES, Levels};
use crate::manifest::IDLE;
use crate::meter::Meter;
use crate::state::LatestState;
use crate::suspects::Suspects;
use crate::tiers::Shape;

/// Tables in level 0 that start a compaction.
const L0_TABLES: u8 = 4;
/// Replaces that number during a bulk load. As many again fit below [`L0_RUNS_CONGESTED`], so the load
/// goes on while these are merged.
const L0_TABLES_BULK: u8 = 10;
/// Runs in level 0 at which bulk writers wait.
const L0_RUNS_CONGESTED: usize = 21;
/// A bulk load counts as finished this long after its last ingestion.
const BULK_PAUSE: Duration = Duration::from_secs(2);
/// How often an idle thread looks for work.
const POLL: Duration = Duration::from_millis(500);
/// Replaces that interval while a table file grows.
const WRITE_BACK_POLL: Duration = Duration::from_millis(50);
/// Runs in level 0 up to which a fold or a new top level waits for other compactions to end.
const L0_RUNS_PATIENT: usize = 18;
/// Level 0 waits while a deep level that is being compacted has this multiple of its capacity. That
/// slows the writers (`pressure`).
const BACKLOG: f64 = 8.0;
/// Compactions count as hung if none has finished or read an entry for this long.
const HUNG_AFTER: Duration = Duration::from_secs(600);
/// Beside a statement, a compaction gets a quarter of a core. With less, readers that fill all cores
/// could hold it up until writes stall.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;

/// The strategy with the limits of [`IDLE`].
pub(crate) fn idle_strategy() -> Arc<Leveled> {
    Arc::new(Leveled::default().with_l0_threshold(IDLE.0).with_table_target_size(IDLE.1))
}

/// The running threads. Dropping this waits for their current compactions, or ends them (`meter`).
pub(crate) struct Compactor {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    space: Keyspace,
    db: Database,
    suspects: Arc<Suspects>,
    meter: Arc<Meter>,
    state: LatestState,
    last_ingestion: Mutex<Option<Instant>>,
    /// The sequence number after the last ingestion of a run.
    load_end: AtomicU64,
    /// Shared by leveled compactions. A fold holds it exclusively (FJALL-TIERS-1).
    turn: RwLock<()>,
    /// Shared by the leveled compactions that may take level 0. A merge into a new top level holds it
    /// exclusively (FJALL-TIERS-2).
    top: RwLock<()>,
    /// Shared while a caller runs compactions of its own, which may hold `top` for minutes.
    callers: RwLock<()>,
    /// Held by a leveled compaction, if lsm-tree has debug assertions.
    serial: Option<Mutex<()>>,
    running: AtomicUsize,
    threads: usize,
    /// The threads that work on deep levels. That can take minutes, so one is left for level 0.
    deep: AtomicUsize,
    /// A thread rewrites a crowded level (FJALL-LEVELS-2).
    is_rewriting: AtomicBool,
    /// When a compaction last advanced, or began while no other ran, and the meter's count then.
    last_advance: Mutex<(Instant, u64)>,
    is_stopped: AtomicBool,
    failure: OnceLock<EngineError>,
}

impl Compactor {
    pub(crate) fn start(
        db: &Database,
        space: &Keyspace,
        suspects: &Arc<Suspects>,
        meter: Arc<Meter>,
        threads: usize,
        has_assertions: bool,
    ) -> Result<Compactor, EngineError> {
        let shared = Arc::new(Shared {
            space: space.clone(),
            db: db.clone(),
            suspects: suspects.clone(),
            meter,
            state: LatestState::default(),
            last_ingestion: Mutex::default(),
            load_end: AtomicU64::new(0),
            turn: RwLock::default(),
            top: RwLock::default(),
            callers: RwLock::default(),
            serial: has_assertions.then(Mutex::default),
            running: AtomicUsize::new(0),
            threads: threads.max(1) + 1,
            deep: AtomicUsize::new(0),
            is_rewriting: AtomicBool::new(false),
            last_advance: Mutex::new((Instant::now(), 0)),
            is_stopped: AtomicBool::new(false),
            failure: OnceLock::new(),
        });
        let mut compactor = Compactor { shared, threads: Vec::new() };
        for _ in 0..compactor.shared.threads {
            let shared = compactor.shared.clone();
            let builder = thread::Builder::new().name("compaction".into());
            compactor.threads.push(builder.spawn(move || shared.run())?);
        }
        let shared = compactor.shared.clone();
        let builder = thread::Builder::new().name("upkeep".into());
        compactor.threads.push(builder.spawn(move || shared.keep_up())?);
        Ok(compactor)
    }

    /// Wakes the threads after an ingestion.
    pub(crate) fn note_ingestion(&self, has_run: bool) {
        if has_run {
            self.shared.load_end.store(self.shared.db.visible_seqno(), Ordering::SeqCst);
        }
        let last = &self.shared.last_ingestion;
        *last.lock().expect("lock poisoned") = Some(Instant::now());
        self.threads.iter().for_each(|handle| handle.thread().unpark());
    }

    /// Lets the caller run compactions of its own while it holds the guards.
    pub(crate) fn share_turn(&self) -> [RwLockReadGuard<'_, ()>; 3] {
        let Shared { turn, top, callers, .. } = &*self.shared;
        [turn, top, callers].map(|lock| lock.read().expect("lock poisoned"))
    }

    /// Runs at most one leveled compaction of the caller, which shares the turn.
    pub(crate) fn leveled<T>(&self, run: impl FnOnce() -> fjall::Result<T>) -> fjall::Result<T> {
        self.shared.leveled(run)
    }

    pub(crate) fn levels(&self) -> Levels {
        self.shared.levels()
    }

    /// The state for views. The threads release it once it is outdated.
    pub(crate) fn state(&self) -> &LatestState {
        &self.shared.state
    }

    /// Returns true while one of the threads, or fjall's worker, compacts.
    pub(crate) fn is_busy(&self) -> bool {
        self.shared.running.load(Ordering::SeqCst) + self.shared.db.active_compactions() > 0
    }

    /// Returns true while a compaction runs that can be expected to end. One that passes only
    /// tombstones reports nothing before then.
    pub(crate) fn is_advancing(&self) -> bool {
        let mut last = self.shared.last_advance.lock().expect("lock poisoned");
        let entries = self.shared.meter.entries();
        if entries != last.1 {
            *last = (Instant::now(), entries);
        }
        self.shared.running.load(Ordering::SeqCst) > 0 && last.0.elapsed() < HUNG_AFTER
    }

    /// Returns true if compactions are too far behind for further ingestions.
    pub(crate) fn is_congested(&self) -> bool {
        self.level0_runs() >= L0_RUNS_CONGESTED
    }

    pub(crate) fn level0_runs(&self) -> usize {
        self.shared.space.tree.l0_run_count()
    }

    /// Fails once a compaction has failed.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        self.shared.failure.get().cloned().map_or(Ok(()), Err)
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        self.shared.meter.close();
        for handle in self.threads.drain(..) {
            handle.thread().unpark();
            // The panic hook has already reported a panic.
            let _ = handle.join();
        }
    }
}

impl Shared {
    fn run(&self) {
        // Elsewhere the call would apply to the whole process. If it fails, statements are only slower.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(NICENESS);
        thread::park_timeout(POLL);
        while !self.is_stopped.load(Ordering::SeqCst) {
            if self.suspects.blocks_compaction() {
                thread::park_timeout(POLL);
                continue;
            }
            if self.running.fetch_add(1, Ordering::SeqCst) == 0 {
                self.note_advance();
            }
            let result = self.compact().map_err(|error| self.suspects.compaction_failed(error));
            self.running.fetch_sub(1, Ordering::SeqCst);
            match result {
                Ok(true) => self.note_advance(),
                Ok(false) | Err(EngineError::Unreadable(_)) => thread::park_timeout(POLL),
                Err(error) => {
                    self.failure.get_or_init(|| error);
                    return;
                }
            }
        }
    }

    fn keep_up(&self) {
        let mut files = WriteBack::new(&self.space);
        let mut pause = POLL;
        while !self.is_stopped.load(Ordering::SeqCst) {
            let released = self.state.release(&self.db, &self.space).map_err(failure);
            pause = match released.and_then(|()| Ok(files.step(&self.space)?)) {
                Ok(0) => POLL.min(2 * pause),
                Ok(_) => WRITE_BACK_POLL,
                Err(error) => {
                    self.failure.get_or_init(|| error);
                    return;
                }
            };
            thread::park_timeout(pause);
        }
    }

    fn note_advance(&self) {
        *self.last_advance.lock().expect("lock poisoned") = (Instant::now(), self.meter.entries());
    }

    /// Runs at most one compaction. Returns true if the set of tables has changed.
    fn compact(&self) -> fjall::Result<bool> {
        let last = *self.last_ingestion.lock().expect("lock poisoned");
        let is_bulk = last.is_some_and(|last| last.elapsed() < BULK_PAUSE);
        let tables = if is_bulk { L0_TABLES_BULK } else { L0_TABLES };
        let tree = &self.space.tree;
        let before = tree.current_version().id();
        if !self.add_top(tables)? {
            // Level 0 must not wait for the end of a long compaction, or writes would stall.
            let is_patient = tree.l0_run_count() < L0_RUNS_PATIENT;
            let is_left_to_tiers = self.shape().fold(tables, is_bulk).is_some()
                && (self.fold(tables, is_bulk)? || is_patient);
            // A compaction of the top level would keep level 0 from a new one. Once that exists,
            // the same compaction counts as deep.
            let awaits_top =
                self.new_top(tables).is_some() && (is_patient || self.callers.try_write().is_ok());
            let leaves_top = awaits_top || is_bulk && self.shape().expects_tier(tables);
            // If the turn is taken, another thread folds tiers, and compacts afterwards.
            if !is_left_to_tiers && let Ok(_shared) = self.turn.try_read() {
                self.leveled(|| self.compact_due(tables, leaves_top))?;
            }
        }
        self.rewrite_crowded()?;
        self.state.release(&self.db, &self.space)?;
        Ok(tree.current_version().id() != before)
    }

    /// Runs the most urgent compaction whose tables no other thread uses.
    fn compact_due(&self, tables: u8, leaves_top: bool) -> fjall::Result<()> {
        let tree = &self.space.tree;
        let levels = self.levels();
        let before = tree.current_version().id();
        for (due, fullness) in levels.due(tables) {
            let strategy = Arc::new(levels.strategy(due, tables));
            let run = || Ok(tree.compact(strategy, self.db.visible_seqno())?);
            let is_backlog = match due {
                Due::Top | Due::Level0 => {
                    if !leaves_top && let Ok(_shared) = self.top.try_read() {
                        run()?;
                    }
                    false
                }
                Due::Deep(_) => {
                    self.in_deep_thread(run)?;
                    fullness > BACKLOG && self.deep.load(Ordering::SeqCst) > 0
                }
            };
            if is_backlog || tree.current_version().id() != before {
                break;
            }
        }
        Ok(())
    }

    /// Calls `run`, unless all other threads work on deep levels.
    fn in_deep_thread(&self, run: impl FnOnce() -> fjall::Result<()>) -> fjall::Result<()> {
        let add = |deep: usize| (deep + 1 < self.threads).then_some(deep + 1);
        if self.deep.try_update(Ordering::SeqCst, Ordering::SeqCst, add).is_err() {
            return Ok(());
        }
        let result = run();
        self.deep.fetch_sub(1, Ordering::SeqCst);
        result
    }

    /// Rewrites a crowded level, unless another thread does. That can take hours, so it holds no turn.
    fn rewrite_crowded(&self) -> fjall::Result<()> {
        let due = || Levels::of(&self.space, L1_BYTES, |bytes| self.has_room(bytes)).rewrite();
        if due().is_none() || self.is_rewriting.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        // A compaction that began earlier could put a table between those of the level, where the
        // rewritten ones would overlap it. Later ones leave the level alone.
        drop(self.turn.write().expect("lock poisoned"));
        // With assertions, another thread could otherwise move a level into this one.
        let _alone = self.serial.as_ref().map(|serial| serial.lock().expect("lock poisoned"));
        let result = due().map_or(Ok(()), |step| {
            let tables = self.space.tree.level_table_count(step.0.into());
            tracing::info!(level = step.0, tables, "merging many small table files");
            self.space.tree.compact(Arc::new(step), self.db.visible_seqno())
        });
        self.is_rewriting.store(false, Ordering::SeqCst);
        Ok(result?)
    }

    fn has_room(&self, rewritten_bytes: u64) -> bool {
        fs2::available_space(self.space.path()).is_ok_and(|free| free / 2 > rewritten_bytes)
    }

    fn levels(&self) -> Levels {
        // A running rewrite uses up the room that it had at its start.
        let has_room = |bytes| self.is_rewriting.load(Ordering::SeqCst) || self.has_room(bytes);
        Levels::of(&self.space, L1_BYTES, has_room)
    }

    fn leveled<T>(&self, run: impl FnOnce() -> fjall::Result<T>) -> fjall::Result<T> {
        let Some(serial) = &self.serial else { return run() };
        let _alone = serial.lock().expect("lock poisoned");
        close_gaps(&self.space)?;
        run()
    }

    fn shape(&self) -> Shape {
        Shape::of(&self.space, self.load_end.load(Ordering::SeqCst))
    }

    /// Returns the merge into an empty level that level 0 waits for.
    fn new_top(&self, tables: u8) -> Option<PullDown> {
        self.levels().new_top(tables).or_else(|| self.shape().new_tier(tables))
    }

    /// Runs that merge. Returns false if none is due, or if another compaction may have level 0.
    fn add_top(&self, tables: u8) -> fjall::Result<bool> {
        if self.new_top(tables).is_none() {
            return Ok(false);
        }
        let Ok(_alone) = self.top.try_write() else { return Ok(false) };
        // With assertions, a leveled compaction must not find a gap below the new level.
        let _serial = self.serial.as_ref().map(|serial| serial.lock().expect("lock poisoned"));
        // The levels may have changed before the locks were taken.
        let Some(step) = self.new_top(tables) else { return Ok(false) };
        self.space.tree.compact(Arc::new(step), self.db.visible_seqno())?;
        Ok(true)
    }

    /// Runs the fold that is due. Returns false if a leveled compaction or another fold is running.
    fn fold(&self, tables: u8, is_bulk: bool) -> fjall::Result<bool> {
        let Ok(_alone) = self.turn.try_write() else { return Ok(false) };
        // The levels may have changed before the turn was taken.
        if let Some(fold) = self.shape().fold(tables, is_bulk) {
            fold.run(&self.space, self.db.visible_seqno())?;
        }
        Ok(true)
    }
}

/// Moves levels down, in their order, until none but level 0 lies above an empty one.
fn close_gaps(space: &Keyspace) -> fjall::Result<()> {
    let version = space.tree.current_version();
    let levels = (1..version.level_count() as u8).rev();
    let is_used = |level: &u8| version.level((*level).into()).is_some_and(|it| !it.is_empty());
    for (from, to) in levels.clone().filter(is_used).zip(levels).filter(|(from, to)| from != to) {
        space.tree.compact(Arc::new(MoveDown(from, to)), 0)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fjall::KeyspaceCreateOptions;

    use super::*;

    #[test]
    fn closing_gaps_keeps_newer_levels_above_older_ones() {
        let dir = tempfile::tempdir().unwrap();
        let db = Database::builder(dir.path()).open().unwrap();
        let options = || KeyspaceCreateOptions::default().compaction_strategy(idle_strategy());
        let space = db.keyspace("test", options).unwrap();
        for level in [6, 3, 1] {
            space.insert("key", [level]).unwrap();
            space.tree.flush_active_memtable(0).unwrap();
            space.tree.compact(Arc::new(MoveDown(0, level)), 0).unwrap();
        }
        close_gaps(&space).unwrap();
        let tables: Vec<_> = (0..7).filter_map(|at| space.tree.level_table_count(at)).collect();
        assert_eq!(tables, [0, 0, 0, 0, 1, 1, 1]);
        assert_eq!(space.get("key").unwrap().unwrap()[0], 1);
    }
}
