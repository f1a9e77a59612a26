//! The stored forms of divided work.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use sql_catalog::descriptor::TableId;

/// A half-open span of keys.
#[derive(Clone, PartialEq, Message)]
pub struct Span {
    /// The first key.
    #[prost(bytes = "bytes", tag = "470")]
    pub start: Bytes,
    /// The end key.
    #[prost(bytes = "bytes", tag = "471")]
    pub end: Bytes,
}

impl Span {
    /// Returns the keys as a range.
    pub fn range(&self) -> Range<Bytes> {
        self.start.clone()..self.end.clone()
    }
}

/// The work that one claim covers.
#[derive(Clone, PartialEq, Message)]
pub struct Part {
    /// Disjoint spans, in ascending order.
    #[prost(message, repeated, tag = "470")]
    pub spans: Vec<Span>,
    /// The node that can do the work most cheaply, or zero.
    #[prost(uint64, tag = "471")]
    pub node: u64,
    /// An estimate of its size in bytes, which is never zero.
    #[prost(uint64, tag = "472")]
    pub weight: u64,
}

impl Part {
    /// Returns the first key, which identifies the part within its round.
    pub fn start(&self) -> Option<&Bytes> {
        self.spans.first().map(|span| &span.start)
    }
}

/// What a node does with a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Work {
    /// Writes a backup's files.
    Backup = 0,
    /// Ingests the rows of a backup or of a template.
    Restore = 1,
    /// Ingests the index entries of a table's rows.
    IndexScan = 2,
    /// Reads ingested index entries back.
    IndexCheck = 3,
    /// Counts rows, and nominates some for the sample of an ANALYZE.
    Sample = 4,
}

/// The work on offer. It holds no credentials: helpers take their authority from the job.
#[derive(Clone, PartialEq, Message)]
pub struct Round {
    /// The kind of [`Work`]. A node leaves an unknown kind to others.
    #[prost(enumeration = "Work", tag = "470")]
    pub work: i32,
    /// The job's table, or zero.
    #[prost(uint32, tag = "471")]
    pub table: u32,
    /// The job's ID, or zero if a statement coordinates.
    #[prost(uint32, tag = "472")]
    pub job: u32,
    /// The job's runner.
    #[prost(fixed64, optional, tag = "473")]
    pub runner: Option<u64>,
    /// Their meaning depends on the kind of work.
    #[prost(bytes = "bytes", tag = "474")]
    pub arguments: Bytes,
    /// The parts, whose spans do not overlap.
    #[prost(message, repeated, tag = "475")]
    pub parts: Vec<Part>,
}

impl Round {
    /// Describes work that belongs to no job.
    pub fn new(work: Work, arguments: Bytes, parts: Vec<Part>) -> Round {
        Round { work: work.into(), arguments, parts, ..Round::default() }
    }

    /// Makes the work part of a job, for as long as the job has this runner.
    #[must_use]
    pub fn of_job(self, table: TableId, job: u32, runner: Option<u64>) -> Round {
        Round { table: table.0, job, runner, ..self }
    }
}

/// The arguments of [`Work::IndexScan`] and [`Work::IndexCheck`].
#[derive(Clone, PartialEq, Message)]
pub struct IndexArguments {
    /// The raw timestamp at which to read.
    #[prost(fixed64, tag = "470")]
    pub at: u64,
    /// The descriptor by which the rows are stored.
    #[prost(bytes = "bytes", tag = "471")]
    pub table: Bytes,
    /// The same with the staged index IDs.
    #[prost(bytes = "bytes", tag = "472")]
    pub staged_table: Bytes,
    /// Those IDs.
    #[prost(uint32, repeated, tag = "473")]
    pub staged: Vec<u32>,
    /// The `txn::ingest::RunSource::load` of the parts. A node that ignores it is only slower.
    #[prost(fixed64, optional, tag = "730")]
    pub load: Option<u64>,
}

/// The result of a part that ingests or checks entries.
#[derive(Clone, PartialEq, Message)]
pub struct Totals {
    /// The rows that were read.
    #[prost(uint64, tag = "470")]
    pub rows: u64,
    /// The raw timestamp at which all ingested entries are visible.
    #[prost(fixed64, tag = "471")]
    pub written: u64,
    /// The number of entries in secondary indexes.
    #[prost(uint64, tag = "472")]
    pub entries: u64,
    /// Their `txn::ingest::Checksum`.
    #[prost(fixed64, tag = "473")]
    pub checksum: u64,
    /// The size of the rows that a restore has read.
    #[prost(uint64, tag = "474")]
    pub bytes: u64,
}

impl Totals {
    /// Adds the totals of other parts.
    pub fn add(&mut self, other: &Totals) {
        let mut checksum = txn::ingest::Checksum(self.checksum);
        checksum.merge(txn::ingest::Checksum(other.checksum));
        self.rows += other.rows;
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.written = self.written.max(other.written);
        self.checksum = checksum.0;
    }
}
