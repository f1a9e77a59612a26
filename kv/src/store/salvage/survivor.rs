//! Loads the usable replicas of a surviving store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::clock::Timestamp;
use crate::engine::{Engine, EngineBatch, EngineError, EngineSnapshot, FileChoice};
use crate::ids::{NodeId, RangeId};
use crate::lineage::Lineage;
use crate::log::{INITIAL_INDEX, LogError, RaftLog};
use crate::range::bootstrap::{META_RANGE, StoreIdent, initial_ranges, read_ident};
use crate::range::descriptor::RangeDescriptor;
use crate::range::size::SizeScan;
use crate::range::snapshot::keyed_spans;
use crate::range::spans::SpanEntries;
use crate::range::state::RangeState;
use crate::store::closed_record::ClosedRecord;
use crate::store::log_reset::LogReset;
use crate::store::open::OpenError;
use crate::store::removal::is_removed;
use crate::store::shared::{LostSpans, SpanSet};
use crate::store::{clock_bound, damage};

/// A working copy of a stopped store.
pub struct Survivor {
    /// The store's identity.
    pub ident: StoreIdent,
    /// The Raft log, or why it is not used.
    pub log: Result<Arc<dyn RaftLog>, LogError>,
    /// The node ran on after this copy was taken, so the copy does not count towards a quorum.
    pub is_outdated: bool,
    /// A few seconds after the store last worked with its peers; zero if unknown.
    pub clock_bound: Timestamp,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) replicas: BTreeMap<RangeId, RangeState>,
    /// The replicas that hold every committed command.
    pub(super) complete: BTreeSet<RangeId>,
    /// The spans that it cannot supply.
    pub(super) lost: LostSpans,
    /// It supplies the remains of those spans, if no other store has them.
    pub(super) offers_damaged: bool,
    recorded: ClosedRecord,
    lineage: Lineage,
}

impl Survivor {
    /// Completes interrupted snapshot installations and checks the files. A damaged log is ignored,
    /// and so are the spans of damaged blocks.
    pub fn open(
        engine: Arc<dyn Engine>,
        log: Result<Arc<dyn RaftLog>, LogError>,
    ) -> Result<Survivor, OpenError> {
        let lost = find_lost(&*engine)?.ok_or_else(damage::metadata_lost)?;
        Survivor::load(engine, log, lost)
    }

    /// Like [`Survivor::open`], but also offers what is readable in damaged spans. `ident` stands in
    /// for an identity that the store has lost.
    pub fn open_for_remains(
        engine: Arc<dyn Engine>,
        log: Result<Arc<dyn RaftLog>, LogError>,
        ident: Option<StoreIdent>,
    ) -> Result<Survivor, OpenError> {
        match find_lost(&*engine)? {
            Some(lost) => {
                Ok(Survivor { offers_damaged: true, ..Survivor::load(engine, log, lost)? })
            }
            None => Survivor::without_records(engine, ident),
        }
    }

    /// Treats a store whose records cannot be trusted as a damaged replica of all keys.
    pub fn without_records(
        engine: Arc<dyn Engine>,
        ident: Option<StoreIdent>,
    ) -> Result<Survivor, OpenError> {
        // The store's own record may be an older one, which a lost entry had replaced.
        let known = ident.into_iter().chain(read_ident(&*engine)?);
        let ident = known.max_by_key(StoreIdent::newest_version);
        let ident = ident.ok_or(OpenError::Empty)?;
        let view = engine.snapshot();
        let mut replicas = BTreeMap::new();
        let mut lost = SpanSet::default();
        for range in initial_ranges(&[NodeId(ident.node_id)]) {
            if range.id() != META_RANGE {
                keyed_spans(&range.start, &range.end).for_each(|span| lost.insert(span));
                let spans = Arc::new(SpanEntries::load(&*view, (&range.start, &range.end))?);
                let mut state = RangeState::initial(range, None, Timestamp::ZERO);
                state.spans = spans;
                replicas.insert(state.descriptor.id(), state);
            }
        }
        Ok(Survivor {
            ident,
            log: Err(LogError::Corrupt("the store has lost its position in the log".into())),
            is_outdated: false,
            clock_bound: clock_bound::read(&*view)?,
            replicas,
            complete: BTreeSet::new(),
            lost: LostSpans::new(lost),
            offers_damaged: true,
            recorded: ClosedRecord::default(),
            lineage: Lineage::default(),
            engine,
        })
    }

    fn load(
        engine: Arc<dyn Engine>,
        log: Result<Arc<dyn RaftLog>, LogError>,
        mut lost: SpanSet,
    ) -> Result<Survivor, OpenError> {
        let ident = read_ident(&*engine)?.ok_or(OpenError::Empty)?;
        let check = LogReset::load(&*engine)?;
        let log = match log.and_then(|log| check.verify(&*log).map(|()| log)) {
            Err(error @ LogError::Full(_)) => return Err(error.into()),
            log => log,
        };
        let view = engine.snapshot();
        let mut replicas = BTreeMap::new();
        for state in RangeState::load_all(&*view)? {
            let range = state.descriptor.id();
            // A removed replica may be partly deleted (REMOVAL-2).
            let is_whole = match &log {
                Ok(log) => {
                    let floor = log.state(range)?.map_or(0, |group| group.replica_floor);
                    !is_removed(&state.descriptor, ident.store(), floor)
                }
                Err(_) => {
                    state.descriptor.replica_on(ident.store()).is_some()
                        && has_recorded_size(&view, &state)?
                }
            };
            if damage::lacks_tombstones(&lost, &state.descriptor) {
                let RangeDescriptor { start, end, .. } = &state.descriptor;
                keyed_spans(start, end).for_each(|span| lost.insert(span));
            }
            if is_whole {
                replicas.insert(range, state);
            }
        }
        Ok(Survivor {
            ident,
            log,
            is_outdated: false,
            clock_bound: clock_bound::read(&*view)?,
            replicas,
            complete: BTreeSet::new(),
            lost: LostSpans::new(lost),
            offers_damaged: false,
            recorded: ClosedRecord::load(&*view)?,
            lineage: Lineage::load(&*view)?,
            engine,
        })
    }

    /// Whether the engine may have lost synced entries that the log no longer has either.
    pub fn has_lost_applied_entries(&self) -> Result<bool, LogError> {
        let Ok(log) = &self.log else { return Ok(false) };
        for range in log.groups() {
            let applied = self.replicas.get(&range).map_or(INITIAL_INDEX, |it| it.applied.index);
            if log.state(range)?.is_some_and(|group| group.truncated.0 > applied) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The store's node.
    pub fn node(&self) -> NodeId {
        NodeId(self.ident.node_id)
    }

    /// The number of replicas that have lost some of their data.
    pub fn damaged_count(&self) -> usize {
        self.replicas.values().filter(|state| self.lost.affects(&state.descriptor)).count()
    }

    /// The number of usable replicas.
    pub fn replica_count(&self) -> usize {
        self.replicas.len()
    }

    pub(super) fn closed(&self, state: &RangeState) -> Timestamp {
        self.recorded.get(state.descriptor.id()).max(Timestamp::from_raw(state.applied.closed_ts))
    }
}

/// Repairs all files, and returns the spans that the store has lost now or earlier, or `None` if
/// they include its own records.
fn find_lost(engine: &dyn Engine) -> Result<Option<SpanSet>, EngineError> {
    let mut lost = SpanSet::default();
    let mut below = u64::MAX;
    while let Some(file) = engine.check_file(FileChoice::Below(below), &mut |blocks| {
        blocks.iter().for_each(|block| damage::add_block(&mut lost, block));
        // A working copy is never opened again, so it needs no record.
        Ok(EngineBatch::default())
    })? {
        below = file.number;
    }
    if damage::has_metadata(&lost) {
        return Ok(None);
    }
    let earlier = match damage::load(&*engine.snapshot()) {
        Err(EngineError::Corrupt(_)) => return Ok(None),
        earlier => earlier?,
    };
    earlier.spans().iter().for_each(|span| lost.insert(span.clone()));
    Ok(Some(lost))
}

/// Detects a partly deleted replica without the log, which has the record of its removal.
fn has_recorded_size(
    view: &Arc<dyn EngineSnapshot>,
    state: &RangeState,
) -> Result<bool, EngineError> {
    if state.descriptor.replicas.len() == 1 || !state.applied.is_counted {
        return Ok(true);
    }
    let mut scan = SizeScan::new(view.clone(), &state.descriptor, u64::MAX);
    while scan.slice(usize::MAX)? {}
    Ok(scan.size() == state.applied.size)
}

/// Marks the stores that another survivor has seen in a later state.
pub(super) fn mark_outdated(stores: &mut [Survivor]) {
    let seen: Vec<_> = stores.iter().map(|store| (store.node(), store.lineage.seen())).collect();
    for (witness, stamps) in seen {
        for (node, stamp) in stamps {
            for store in stores.iter_mut().filter(|store| store.node() == node) {
                store.is_outdated |= store.lineage.verify(witness, &stamp).is_err();
            }
        }
    }
}
