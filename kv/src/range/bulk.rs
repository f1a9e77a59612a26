//! The part of a batch that changes a whole span. It requires `Gate::Ingestion`.

use bytes::Bytes;

use crate::engine::{BulkOp, EngineBatch, Run};
use crate::keys::{self, Space};

/// A change to a span of one range. It applies before the batch's other operations.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Bulk {
    /// Writes a sorted run.
    #[prost(message, boxed, tag = "3")]
    Ingest(Box<IngestedRun>),
    /// Removes a span.
    #[prost(message, boxed, tag = "4")]
    Clear(Box<ClearedSpan>),
}

/// Entries for [`Space::Data`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct IngestedRun {
    /// The keys and values.
    #[prost(message, required, tag = "1")]
    pub run: Run,
    /// Stored before each value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value_prefix: Bytes,
}

/// A span whose entries in [`Space::Data`] and [`Space::History`] are all garbage.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClearedSpan {
    /// First key.
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    /// End key, exclusive.
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
    /// The number of entries in both spaces.
    #[prost(uint64, tag = "3")]
    pub entries: u64,
}

impl Bulk {
    /// The half-open span of user keys.
    pub fn span(&self) -> (&Bytes, &Bytes) {
        match self {
            Bulk::Ingest(ingested) => (&ingested.run.start, &ingested.run.end),
            Bulk::Clear(cleared) => (&cleared.start, &cleared.end),
        }
    }

    /// Adds the change to an engine batch.
    pub fn write_to(&self, batch: &mut EngineBatch) {
        match self {
            Bulk::Ingest(ingested) => {
                let IngestedRun { run, value_prefix } = (**ingested).clone();
                batch.push_bulk(BulkOp::Ingest { run, value_prefix });
            }
            Bulk::Clear(cleared) => {
                for space in [Space::Data, Space::History] {
                    let span = keys::engine_span(space, &cleared.start, &cleared.end);
                    batch.push_bulk(BulkOp::Clear { span, entries: cleared.entries as usize / 2 });
                }
            }
        }
    }
}
