//! The program that a gateway sends with a scan.

use bytes::Bytes;

use super::aggregation::WireAggregation;
use super::expr::WireExpr;
use super::join_filter::JoinFilter;
use super::stages::WireStage;

/// The version of programs and their outputs. A node declines any other. Raise it when either
/// changes, including the Arrow layout of a type. Arrow buffers are in native byte order.
pub(super) const VERSION: u32 = if cfg!(target_endian = "little") { 1 } else { 1 << 16 };
/// The version of a program with stages, which a node must not ignore.
pub(super) const STAGED_VERSION: u32 = VERSION << 8;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireProgram {
    #[prost(uint32, tag = "1")]
    pub(super) version: u32,
    /// The description of each slot (`columns`).
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) columns: Vec<Bytes>,
    /// The conditions that a row must satisfy.
    #[prost(message, repeated, tag = "3")]
    pub(super) filter: Vec<WireExpr>,
    /// Without it, the output has the slots of the matching rows.
    #[prost(message, optional, tag = "4")]
    pub(super) aggregation: Option<WireAggregation>,
    /// Applied after `filter`.
    #[prost(message, repeated, tag = "5")]
    pub(super) join_filters: Vec<JoinFilter>,
    /// Applied last, and only without `aggregation`.
    #[prost(message, optional, tag = "480")]
    pub(super) reduction: Option<WireReduction>,
    /// Applied in order between `join_filters` and `aggregation`.
    #[prost(message, repeated, tag = "486")]
    pub(super) stages: Vec<WireStage>,
    /// The slots that nothing reads after `filter`. A node may replace their values with NULL.
    #[prost(uint32, repeated, tag = "640")]
    pub(super) unread: Vec<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireReduction {
    #[prost(message, repeated, tag = "481")]
    pub(super) keys: Vec<WireKey>,
    /// The number of leading rows, or zero for the first row of each key.
    #[prost(uint32, tag = "482")]
    pub(super) limit: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireKey {
    #[prost(message, required, tag = "483")]
    pub(super) expr: WireExpr,
    #[prost(bool, tag = "484")]
    pub(super) descending: bool,
    #[prost(bool, tag = "485")]
    pub(super) nulls_first: bool,
}
