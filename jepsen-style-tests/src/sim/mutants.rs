//! The search for deliberate bugs: which seeds find which, seed after seed until one does.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use kv::mutant::{DetectedBy, Mutant};

use crate::client::ClientInterface;
use crate::sim::seed::{Parts, SeedOptions, SeedOutcome};

/// Number of hardest-to-find mutants listed.
const SLOWEST: usize = 5;

/// The search state of one mutant.
#[derive(Clone, Debug)]
struct MutantSearch {
    mutant: Mutant,
    /// Seeds that were tried.
    tried: u64,
    /// How often those seeds reached the mutated code.
    reached: u64,
    /// The seeds that found it, and the first violation.
    found: Vec<u64>,
    seen: String,
}

/// A work queue of seeds for several mutants. It runs breadth-first, as most need only one seed.
#[derive(Debug)]
pub struct SearchQueue {
    hunts: Vec<MutantSearch>,
    left: VecDeque<(Mutant, u64)>,
    /// Number of seeds that must find each mutant.
    finds: usize,
}

impl SearchQueue {
    /// Queues each mutant's declared number of seeds, multiplied by `finds`.
    pub fn new(mutants: &[Mutant], finds: usize) -> Self {
        let last = |mutant: &Mutant| mutant.detected_by().1 * finds.max(1) as u64;
        let seeds =
            mutants.iter().flat_map(|mutant| (1..=last(mutant)).map(|seed| (*mutant, seed)));
        let mut left: Vec<_> = seeds.collect();
        left.sort_by_key(|(_, seed)| *seed);
        let hunt = |mutant: &Mutant| MutantSearch {
            mutant: *mutant,
            tried: 0,
            reached: 0,
            found: Vec::new(),
            seen: String::new(),
        };
        SearchQueue { hunts: mutants.iter().map(hunt).collect(), left: left.into(), finds }
    }

    /// Moves these seeds to the front of the queue. A seed beyond its mutant's budget is not added.
    pub fn try_first(&mut self, seeds: &BTreeMap<String, u64>) {
        let first = |mutant: &Mutant| seeds.get(mutant.name()).copied().unwrap_or(1);
        self.left.make_contiguous().sort_by_key(|(mutant, seed)| *seed != first(mutant));
    }

    /// The next seed to run, until everything is found or tried.
    pub fn next_seed(&mut self) -> Option<SeedOptions> {
        let (mutant, seed) = self.left.pop_front()?;
        let through = match mutant.detected_by().0 {
            DetectedBy::Sql => ClientInterface::Sql,
            _ => ClientInterface::Kv,
        };
        let strict = mutant.detected_by().0 == DetectedBy::Strict;
        let parts = match mutant.detected_by().0 {
            DetectedBy::Ingestion => Parts::Ingestion,
            DetectedBy::Recovery => Parts::Recovery,
            DetectedBy::Backup => Parts::Backup,
            DetectedBy::BulkLoad => Parts::BulkLoad,
            DetectedBy::Schedules => Parts::Schedules,
            DetectedBy::HotRows => Parts::HotRows,
            DetectedBy::SingleNode => Parts::SingleNode,
            DetectedBy::Replication => Parts::Replication,
            DetectedBy::Regions => Parts::Regions,
            _ => Parts::All,
        };
        let (mutant, through) = (Some(mutant), Some(through));
        let options = SeedOptions { ends_at_violation: true, ..SeedOptions::default() };
        Some(SeedOptions { seed, mutant, through, strict, parts, ..options })
    }

    /// Records a seed's outcome. Any seed may find a mutant, so that schedule changes do not
    /// matter. Returns the mutant's table row once its search is complete.
    pub fn note(&mut self, mutant: Option<Mutant>, outcome: &SeedOutcome) -> Option<String> {
        let hunt = self.hunts.iter_mut().find(|hunt| Some(hunt.mutant) == mutant)?;
        hunt.tried += 1;
        hunt.reached += outcome.reached;
        let violation = outcome.report.verdict.violations().first()?;
        if hunt.found.is_empty() {
            let line = violation.lines().next().unwrap_or_default();
            hunt.seen = line.chars().take(100).collect();
        }
        hunt.found.push(outcome.report.seed);
        if hunt.found.len() != self.finds {
            return None;
        }
        let found = hunt.mutant;
        self.left.retain(|(other, _)| *other != found);
        Some(hunt.to_string())
    }

    /// Returns the names of undetected mutants.
    pub fn unnoticed(&self) -> Vec<&'static str> {
        let open = self.hunts.iter().filter(|hunt| !hunt.is_over());
        open.map(|hunt| hunt.mutant.name()).collect()
    }
}

impl MutantSearch {
    /// How many seeds it takes: the median of the distances from one that finds it to the next.
    fn median(&self) -> Option<u64> {
        let mut found = self.found.clone();
        found.sort_unstable();
        let before = std::iter::once(0).chain(found.iter().copied());
        let mut distances: Vec<u64> =
            found.iter().zip(before).map(|(at, last)| at - last).collect();
        distances.sort_unstable();
        distances.get(distances.len() / 2).copied()
    }

    /// Returns true if the mutant was found or no seed can find it.
    fn is_over(&self) -> bool {
        !self.found.is_empty() || self.mutant.detected_by().0 == DetectedBy::Nowhere
    }
}

impl fmt::Display for MutantSearch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let median = self.median().map_or("-".into(), |median| median.to_string());
        let seen = match (self.found.is_empty(), self.reached) {
            (false, _) => &*self.seen,
            _ if self.is_over() => "not sought: its row in kv::mutant says why",
            (true, 0) => "NOT FOUND, and never reached",
            (true, _) => "NOT FOUND",
        };
        let (name, found) = (self.mutant.name(), self.found.len());
        write!(f, "{name:<40} {median:>6} {found:>5} {:>5}  {seen}", self.tried)
    }
}

impl fmt::Display for SearchQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, median) = ("deliberate bug", "median");
        writeln!(f, "{name:<40} {median:>6} {:>5} {:>5}  seen as", "found", "of")?;
        self.hunts.iter().try_for_each(|hunt| writeln!(f, "{hunt}"))?;
        let found = self.hunts.iter().filter(|hunt| !hunt.found.is_empty()).count();
        let detected_by = self.hunts.iter().filter(|hunt| hunt.mutant.detected_by().1 > 0).count();
        let mut slowest: Vec<&MutantSearch> = self.hunts.iter().collect();
        slowest.sort_by_key(|hunt| std::cmp::Reverse(hunt.median()));
        let named = slowest.iter().take(SLOWEST).map(|hunt| hunt.mutant.name());
        writeln!(f, "the slowest: {}", named.collect::<Vec<_>>().join(", "))?;
        write!(f, "{found} of {detected_by} found")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_seed_runs_first_unless_it_exceeds_the_budget() {
        let mutant = Mutant::StaleLeaseRead;
        let budget = mutant.detected_by().1;
        for (known, first) in [(3, [3, 1, 2, 4]), (budget + 1, [1, 2, 3, 4])] {
            let mut queue = SearchQueue::new(&[mutant], 1);
            queue.try_first(&BTreeMap::from([(mutant.name().to_owned(), known)]));
            let seeds: Vec<u64> = std::iter::from_fn(|| Some(queue.next_seed()?.seed)).collect();
            assert_eq!(seeds[..4], first);
            assert_eq!(seeds.len() as u64, budget);
        }
    }
}
