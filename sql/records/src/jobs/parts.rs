//! Jobs of partitioned tables, which work on one partition after another.
//!
//! - JOB-PARTS-1. The job's task and progress are those of its first unfinished part.
//! - JOB-PARTS-2. A finished part stays hidden, and writers keep it current. One transaction then
//!   completes all parts, or reverts them.

use prost::Message;
use sql_catalog::descriptor::TableId;

use super::{Job, Progress, Task};

/// A job's work on one table of a partitioned family.
#[derive(Clone, PartialEq, Message)]
pub struct Part {
    /// The table's ID.
    #[prost(uint32, tag = "1")]
    pub table: u32,
    /// No row is left.
    #[prost(bool, tag = "2")]
    pub is_through: bool,
    /// The rows that it has processed, once it is through.
    #[prost(uint64, tag = "3")]
    pub rows: u64,
    /// The work.
    #[prost(oneof = "Task", tags = "20, 21, 22, 24")]
    pub task: Option<Task>,
}

impl Job {
    /// Gives a new job its parts, of which the first is that of its own table.
    pub fn divide(&mut self, parts: Vec<Part>) {
        self.parts = parts;
        self.begin_part();
    }

    /// Returns the table whose rows the job works on.
    pub fn current_table(&self) -> TableId {
        TableId(self.parts.iter().find(|part| !part.is_through).map_or(self.table, |it| it.table))
    }

    /// Goes on to the next part, if there is one (JOB-PARTS-1).
    pub(super) fn end_part(&mut self) {
        if let Some(part) = self.parts.iter_mut().find(|part| !part.is_through) {
            part.is_through = true;
            part.rows = self.progress.rows;
            part.task.clone_from(&self.task);
            self.begin_part();
        }
    }

    fn begin_part(&mut self) {
        let next = self.parts.iter().find(|part| !part.is_through);
        self.progress = Progress { is_through: next.is_none(), ..Progress::default() };
        if let Some(next) = next {
            self.task.clone_from(&next.task);
        }
    }

    /// Returns each part as a job of its own table, or else the job itself. They must not be stored.
    pub fn of_each_table(&self) -> Vec<Job> {
        let whole = Job { parts: Vec::new(), ..self.clone() };
        if self.parts.is_empty() {
            return vec![whole];
        }
        let own = |part: &Part| Job { table: part.table, task: part.task.clone(), ..whole.clone() };
        self.parts.iter().map(own).collect()
    }
}
