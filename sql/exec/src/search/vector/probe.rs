//! Searches blocks for the entries nearest to a target.
//!
//! A search visits partitions from the nearest centroid outwards. It stops once the second half of
//! the rows that it has visited has supplied almost none of its best entries. That needs no model
//! of the data: where the neighbours are spread over all partitions, the search visits them all.

use std::ops::Range;
use std::sync::Arc;

use super::closest::{Closest, Neighbour};
use super::partitions::{Block, Layout, Member, Partitions};
use super::space::Target;

/// A search stops if at most this many in [`Effort::breadth`] of its best entries came late.
const LATE_ENTRIES: usize = 3;
/// The least rows and partitions that a search visits, in proportion to [`Effort::breadth`].
const ROWS_PER_BREADTH: usize = 16;
const BREADTH_PER_PARTITION: usize = 5;
/// For each cached row that it must scan, a search spends up to this many distances on upkeep.
const UPKEEP_PER_ROW: usize = 16;
/// The values that are requested from memory together, and their leading bytes that are.
const PREFETCHED_ROWS: usize = 32;
const PREFETCHED_BYTES: usize = 256;
const CACHE_LINE_BYTES: usize = 64;

/// How hard a search tries.
#[derive(Clone, Copy)]
pub(crate) struct Effort {
    /// The entries to return.
    pub(crate) entries: usize,
    /// `hnsw.ef_search`.
    pub(crate) breadth: usize,
    /// The least share of the rows to visit.
    pub(crate) share: f64,
    /// Up to this many rows are scanned whole.
    pub(crate) exact_rows: usize,
}

/// The rows of a block that a search sees.
#[derive(Clone)]
pub(crate) struct Part {
    pub(crate) block: Arc<Block>,
    /// Ascending and disjoint. `None` stands for all rows.
    pub(crate) rows: Option<Vec<Range<usize>>>,
    /// The block holds recent writes, and is too short-lived for the partitions.
    pub(crate) is_recent: bool,
}

impl Part {
    fn rows(&self) -> impl Iterator<Item = Range<usize>> {
        let all = self.rows.is_none().then(|| 0..self.block.len());
        self.rows.iter().flatten().cloned().chain(all)
    }

    fn len(&self) -> usize {
        self.rows().map(|rows| rows.len()).sum()
    }

    fn has(&self, row: usize) -> bool {
        let Some(rows) = &self.rows else { return true };
        rows.get(rows.partition_point(|rows| rows.end <= row)).is_some_and(|rows| rows.start <= row)
    }
}

/// An entry's place in the order of visits, and in the search's parts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Visit {
    position: u32,
    part: u32,
    row: u32,
}

enum Phase {
    Start,
    /// The partitions, and the work that the search still owes them.
    Upkeep(Arc<Partitions>, usize),
    Probe(Probe),
    Scan,
}

struct Probe {
    layout: Arc<Layout>,
    /// The search's part, if any, for each listed block (SEARCH-VECTOR-1).
    given: Vec<Option<u32>>,
    /// The unvisited partitions, with the next one last.
    ranked: Vec<(f32, u32)>,
    partitions_left: usize,
    /// The visited rows at which the search next considers stopping.
    next_check: usize,
}

/// A search that advances in steps.
pub(crate) struct Search<'t> {
    target: &'t Target,
    effort: Effort,
    parts: Vec<Part>,
    phase: Phase,
    /// The parts that remain to be scanned whole (SEARCH-VECTOR-2).
    unscanned: Vec<u32>,
    closest: Closest<Visit>,
    rows: usize,
    visited: usize,
}

impl<'t> Search<'t> {
    pub(crate) fn new(target: &'t Target, effort: Effort) -> Self {
        Search {
            target,
            effort,
            parts: Vec::new(),
            phase: Phase::Start,
            unscanned: Vec::new(),
            closest: Closest::new(effort.entries),
            rows: 0,
            visited: 0,
        }
    }

    /// Adds a part of another block, before the first step.
    pub(crate) fn push(&mut self, part: Part) {
        self.rows += part.len();
        self.unscanned.push(self.parts.len() as u32);
        self.parts.push(part);
    }

    /// Does one step, and returns its cost in distances, which is zero only at the end. Returns
    /// `None` if a distance fails.
    pub(crate) fn step(&mut self) -> Option<usize> {
        let (phase, work) = match std::mem::replace(&mut self.phase, Phase::Scan) {
            Phase::Start => (self.start(), 1),
            Phase::Upkeep(partitions, owed) => {
                let work = partitions.maintain(self.target.space, self.effort.exact_rows);
                if (1..owed).contains(&work) {
                    (Phase::Upkeep(partitions, owed - work), work)
                } else if let Some(probe) = partitions.layout().and_then(|it| self.plan(it)) {
                    let work = work + probe.ranked.len();
                    (Phase::Probe(probe), work)
                } else {
                    (Phase::Scan, work + 1)
                }
            }
            Phase::Probe(mut probe) => {
                let work = self.visit(&mut probe)?;
                let is_done = probe.ranked.is_empty() || self.has_converged(&mut probe);
                (if is_done { Phase::Scan } else { Phase::Probe(probe) }, work.max(1))
            }
            // This comes last. Its entries would otherwise hide those that partitions supply late.
            Phase::Scan => (Phase::Scan, self.scan()?),
        };
        self.phase = phase;
        Some(work)
    }

    fn start(&self) -> Phase {
        if self.rows <= self.effort.exact_rows || self.effort.share >= 1.0 {
            return Phase::Scan;
        }
        let blocks = || self.parts.iter().filter(|part| !part.is_recent).map(|part| &part.block);
        let partitions = Partitions::of(blocks());
        // A block that is read only once would not repay its listing.
        let mut cached: Vec<_> = blocks().filter(|block| block.note_use()).collect();
        if let Some(layout) = partitions.layout() {
            let lists = layout.lists();
            cached.retain(|block| lists.number_of(block).is_none());
        }
        partitions.adopt(&cached);
        let unlisted: usize = cached.iter().map(|block| block.len()).sum();
        Phase::Upkeep(partitions, unlisted * UPKEEP_PER_ROW)
    }

    /// Divides the parts between a probe and the scan. Returns `None` if few rows are listed.
    fn plan(&mut self, layout: Arc<Layout>) -> Option<Probe> {
        let lists = layout.lists();
        let (mut given, mut unlisted, mut rows) = (vec![None; lists.blocks()], Vec::new(), 0);
        for (part, at) in self.parts.iter().zip(0..) {
            match lists.number_of(&part.block) {
                Some(number) => (given[number], rows) = (Some(at), rows + part.len()),
                None => unlisted.push(at),
            }
        }
        drop(lists);
        let Effort { breadth, share, exact_rows, .. } = self.effort;
        if rows <= exact_rows {
            return None;
        }
        self.unscanned = unlisted;
        Some(Probe {
            ranked: layout.centroids.rank(self.target.space, &self.target.point()),
            layout,
            given,
            partitions_left: breadth / BREADTH_PER_PARTITION,
            next_check: (breadth * ROWS_PER_BREADTH).max((rows as f64 * share) as usize),
        })
    }

    /// Scores the rows of the next partition, and returns their number.
    fn visit(&mut self, probe: &mut Probe) -> Option<usize> {
        let (_, partition) = probe.ranked.pop()?;
        let lists = probe.layout.lists();
        let listed = &lists.members[partition as usize];
        let mut members: Vec<(u32, u32, &[u8])> = Vec::with_capacity(listed.len());
        for &Member { block, row } in listed {
            if let Some(&Some(at)) = probe.given.get(block as usize)
                && let part = &self.parts[at as usize]
                && part.has(row as usize)
            {
                members.push((at, row, part.block.values.get(row as usize)));
            }
        }
        drop(lists);
        for group in members.chunks(PREFETCHED_ROWS) {
            // The rows are scattered. A short loop lets the processor await many of them at once.
            let mut touched = 0;
            for (_, _, value) in group {
                let lines = value.iter().take(PREFETCHED_BYTES).step_by(CACHE_LINE_BYTES);
                touched ^= lines.fold(value.last().copied().unwrap_or(0), |all, byte| all ^ byte);
            }
            std::hint::black_box(touched);
            for &(part, row, value) in group {
                let position = self.visited as u32;
                self.closest.offer(self.target.score(value)?, || Visit { position, part, row });
                self.visited += 1;
            }
        }
        probe.partitions_left = probe.partitions_left.saturating_sub(members.len().min(1));
        Some(members.len())
    }

    fn has_converged(&mut self, probe: &mut Probe) -> bool {
        if probe.partitions_left > 0 || self.visited < probe.next_check {
            return false;
        }
        probe.next_check = self.visited + self.visited / 16;
        self.closest.trim();
        let Effort { entries, breadth, .. } = self.effort;
        let kept = &self.closest.kept;
        let late = kept.iter().filter(|it| it.key.position as usize >= self.visited / 2).count();
        kept.len() >= entries && late * breadth <= LATE_ENTRIES * entries
    }

    /// Scores the rows of the next unlisted part, and returns their number.
    fn scan(&mut self) -> Option<usize> {
        let Some(at) = self.unscanned.pop() else { return Some(0) };
        let part = &self.parts[at as usize];
        for rows in part.rows() {
            for row in rows {
                let visit = || Visit { position: 0, part: at, row: row as u32 };
                self.closest.offer(self.target.score(part.block.values.get(row))?, visit);
            }
        }
        self.visited += part.len();
        Some(part.len().max(1))
    }

    /// Returns the rows that the search has not scored.
    pub(crate) fn skipped_rows(&self) -> usize {
        self.rows - self.visited
    }

    /// Returns the lowest score that a dropped entry may have, and the best entries with their
    /// primary key columns.
    pub(crate) fn finish(&mut self) -> (f64, impl Iterator<Item = Neighbour<&[u8]>>) {
        self.closest.trim();
        let parts = &self.parts;
        let entries = self.closest.kept.iter().map(move |Neighbour { low, high, key }| Neighbour {
            low: *low,
            high: *high,
            key: parts[key.part as usize].block.keys.get(key.row as usize),
        });
        (self.closest.dropped, entries)
    }
}
