//! The progress of jobs between their checkpoints, for display only.
//!
//! A checkpoint may cover a whole range, or a round of many nodes. Each node therefore counts in
//! memory what it has done since the job's last one. A reader adds the tallies of all nodes to the
//! job's record.
//!
//! - PROGRESS-1. A tally names the runner and the checkpoint that it follows, and counts only while
//!   the record has both. Work is thus not counted again after the next checkpoint includes it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use prost::Message;

use super::{Job, Status};

/// A node forgets the tallies of the jobs that it has not worked on for the longest time.
const MAX_JOBS: usize = 64;
/// The fraction of a job that has done all its estimated work, but has not ended.
const ALMOST_DONE: f64 = 0.99;

/// A stage of a job that its record does not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Phase {
    /// The record tells what the job does.
    Recorded = 0,
    /// Stores the values of an index's expressions in the rows.
    Computing = 1,
    /// Sorts and ingests the entries of the scanned rows.
    Ingesting = 2,
    /// Reads the ingested entries back.
    Verifying = 3,
    /// Applies the writes that have committed during the scan.
    CatchingUp = 4,
    /// Takes the schema lock.
    Locking = 5,
    /// Validates a constraint with one query, whose progress is unknown.
    Querying = 6,
}

/// The estimated size of a job's work.
#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum Total {
    /// A number of rows.
    #[prost(uint64, tag = "5")]
    Rows(u64),
    /// The uncompressed size of keys and values.
    #[prost(uint64, tag = "6")]
    Bytes(u64),
}

#[derive(Clone, PartialEq, Message)]
struct PartTally {
    /// The part's first key, or nothing if the work is not divided.
    #[prost(bytes = "bytes", tag = "1")]
    start: Bytes,
    #[prost(uint64, tag = "2")]
    rows: u64,
    #[prost(uint64, tag = "3")]
    bytes: u64,
}

/// One node's work on one job.
#[derive(Clone, PartialEq, Message)]
pub struct JobTally {
    #[prost(uint32, tag = "1")]
    job: u32,
    #[prost(fixed64, optional, tag = "2")]
    runner: Option<u64>,
    /// The rows of the checkpoint that the parts follow (PROGRESS-1).
    #[prost(uint64, tag = "3")]
    checkpoint: u64,
    #[prost(enumeration = "Phase", tag = "4")]
    phase: i32,
    #[prost(oneof = "Total", tags = "5, 6")]
    total: Option<Total>,
    #[prost(message, repeated, tag = "7")]
    parts: Vec<PartTally>,
}

/// A job's ID, runner and checkpoint.
type Position = (u32, Option<u64>, u64);

fn position_of(job: &Job) -> Position {
    (job.id, job.runner, recorded_rows(job))
}

fn recorded_rows(job: &Job) -> u64 {
    job.progress.rows + job.parts.iter().map(|part| part.rows).sum::<u64>()
}

impl JobTally {
    fn position(&self) -> Position {
        (self.job, self.runner, self.checkpoint)
    }

    /// Forgets the work that belongs to another position.
    fn at(&mut self, position @ (job, runner, checkpoint): Position) -> &mut JobTally {
        if self.position() != position {
            *self = JobTally { job, runner, checkpoint, total: self.total, ..JobTally::default() };
        }
        self
    }
}

/// A node's tallies, least recently changed first. Clones share them.
#[derive(Clone, Default)]
pub struct Tallies(Arc<Mutex<VecDeque<JobTally>>>);

impl Tallies {
    fn lock(&self) -> MutexGuard<'_, VecDeque<JobTally>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, job: u32, change: impl FnOnce(&mut JobTally)) {
        let mut all = self.lock();
        let known = all.iter().rposition(|tally| tally.job == job).and_then(|at| all.remove(at));
        let mut tally = known.unwrap_or_else(|| JobTally { job, ..JobTally::default() });
        change(&mut tally);
        if all.len() == MAX_JOBS {
            all.pop_front();
        }
        all.push_back(tally);
    }

    /// Records what the job's runner does until the next checkpoint.
    pub fn set_phase(&self, job: &Job, phase: Phase) {
        self.change(job.id, |tally| tally.at(position_of(job)).set_phase(phase));
    }

    /// Records the size of a job that has no table.
    pub fn set_total(&self, job: &Job, total: Total) {
        self.change(job.id, |tally| tally.total = Some(total));
    }

    /// Starts to count the work on the part that begins at `start`, from zero.
    pub fn count(&self, job: &Job, start: Option<&Bytes>) -> Counter {
        let part = PartTally { start: start.cloned().unwrap_or_default(), rows: 0, bytes: 0 };
        let mut counter = Counter { tallies: self.clone(), position: position_of(job), part };
        counter.add(0, 0);
        counter
    }

    /// Returns a copy of all tallies.
    pub fn all(&self) -> Vec<JobTally> {
        self.lock().iter().cloned().collect()
    }
}

/// Counts the work on one part of a job, until the job's next checkpoint.
pub struct Counter {
    tallies: Tallies,
    position: Position,
    part: PartTally,
}

impl Counter {
    /// Adds a page of work.
    pub fn add(&mut self, rows: u64, bytes: u64) {
        self.part.rows += rows;
        self.part.bytes += bytes;
        self.tallies.change(self.position.0, |tally| {
            let parts = &mut tally.at(self.position).parts;
            parts.retain(|other| other.start != self.part.start);
            parts.push(self.part.clone());
        });
    }
}

/// How far a job has come.
#[derive(Clone, Copy, Debug)]
pub struct Measure {
    /// The rows or entries that it has processed.
    pub rows: u64,
    /// Its stage.
    pub phase: Phase,
    /// The unit of `done` and `total`: `rows` or `bytes`.
    pub unit: &'static str,
    /// The work that it has done.
    pub done: u64,
    /// An estimate of all its work, which is never below `done`.
    pub total: Option<u64>,
    /// Their ratio, which is 1 only after success.
    pub fraction: Option<f64>,
}

impl Measure {
    /// Combines a job's record with the tallies of all nodes, and with the estimated rows of its
    /// table.
    pub fn of(job: &Job, tallies: &[JobTally], table_rows: Option<u64>) -> Measure {
        let own = || tallies.iter().filter(|tally| tally.job == job.id && !job.has_ended());
        let mut phase = Phase::Recorded;
        let mut parts = BTreeMap::new();
        let is_running = job.status() == Status::Running;
        for tally in own().filter(|tally| is_running && tally.position() == position_of(job)) {
            if tally.phase() != Phase::Recorded {
                phase = tally.phase();
            }
            // A node may repeat the part of another.
            for part in &tally.parts {
                let most = parts.entry(&part.start).or_insert((0, 0));
                *most = (part.rows, part.bytes).max(*most);
            }
        }
        let rows = recorded_rows(job) + parts.values().map(|(rows, _)| rows).sum::<u64>();
        let bytes = job.progress.bytes + parts.values().map(|(_, bytes)| bytes).sum::<u64>();
        let total = match job.status() {
            Status::Succeeded => Some(Total::Rows(rows)),
            Status::Running | Status::Paused if phase != Phase::Querying => {
                own().find_map(|tally| tally.total).or(table_rows.map(Total::Rows))
            }
            _ => None,
        };
        let (unit, done, total) = match total {
            Some(Total::Bytes(total)) => ("bytes", bytes, Some(total)),
            Some(Total::Rows(total)) => ("rows", rows, Some(total)),
            None => ("rows", rows, None),
        };
        // An estimate that the work has far exceeded says nothing about the rest.
        let total = total.filter(|total| done <= total + total / 4).map(|total| total.max(done));
        let fraction = match job.status() {
            Status::Succeeded => Some(1.0),
            _ => total.map(|total| (done as f64 / total.max(1) as f64).min(ALMOST_DONE)),
        };
        Measure { rows, phase, unit, done, total, fraction }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_counts_once_across_nodes_and_checkpoints() {
        let mut job = Job { id: 7, runner: Some(1), ..Job::default() };
        let runner = Tallies::default();
        let helper = Tallies::default();
        let measure = |job: &Job| {
            let measure = Measure::of(job, &[runner.all(), helper.all()].concat(), None);
            (measure.rows, measure.done, measure.total, measure.fraction)
        };
        let [a, b] = [b"a", b"b"].map(|key| Bytes::from_static(key));
        runner.set_total(&job, Total::Bytes(1_000));
        runner.count(&job, Some(&a)).add(1, 100);
        helper.count(&job, Some(&b)).add(3, 300);
        runner.count(&job, Some(&b)).add(2, 200);
        assert_eq!(measure(&job), (4, 400, Some(1_000), Some(0.4)));

        job.progress.rows = 5;
        job.progress.bytes = 500;
        assert_eq!(measure(&job), (5, 500, Some(1_000), Some(0.5)));
        let mut counter = runner.count(&job, None);
        counter.add(6, 600);
        assert_eq!(measure(&job), (11, 1_100, Some(1_100), Some(ALMOST_DONE)));
        counter.add(6, 600);
        assert_eq!(measure(&job), (17, 1_700, None, None));

        // A new runner repeats the work since the checkpoint.
        job.runner = Some(2);
        assert_eq!(measure(&job), (5, 500, Some(1_000), Some(0.5)));
    }
}
