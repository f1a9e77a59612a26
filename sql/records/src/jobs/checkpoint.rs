//! The stored state of a build by ingestion (`sql_ddl::jobs::rebuild`).

use bytes::Bytes;
use prost::Message;

use crate::division::Totals;

/// How far a job has filled its staged indexes (REBUILD-1).
#[derive(Clone, PartialEq, Message)]
pub struct Checkpoint {
    /// The ID under which the staged indexes are listed (`sql_catalog_store::staging`).
    #[prost(fixed64, tag = "1")]
    pub staging: u64,
    /// The IDs of those indexes.
    #[prost(uint32, repeated, tag = "2")]
    pub staged: Vec<u32>,
    /// The latest version of the table that they are known to suit.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// The raw timestamp of the rows that they reflect.
    #[prost(fixed64, tag = "4")]
    pub as_of: u64,
    /// The key at which the scan continues. `None` once it is complete and verified.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub unread: Option<Bytes>,
    /// The totals of the scan so far.
    #[prost(message, required, tag = "6")]
    pub totals: Totals,
}

impl Checkpoint {
    /// Returns the value that the build has put into its change log (REBUILD-2).
    pub fn token(&self) -> Bytes {
        Bytes::copy_from_slice(&self.staging.to_be_bytes())
    }
}
