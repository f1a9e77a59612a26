//! The program that a gateway sends with a scan.

use bytes::Bytes;
use sql_catalog::function::{Function, Registry};
use sql_plan::Expr;
use sql_values::types::SqlType;

use super::expr::{WireExpr, WireType, resolve_all};
use super::join_filter::JoinFilter;

/// The version of programs and their outputs. A node declines any other. Raise it when either
/// changes, including the Arrow layout of a type. Arrow buffers are in native byte order.
pub(super) const VERSION: u32 = if cfg!(target_endian = "little") { 1 } else { 1 << 16 };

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
    /// Applied last, and only without `aggregation`. Requires `Gate::ScanReduction`.
    #[prost(message, optional, tag = "480")]
    pub(super) reduction: Option<WireReduction>,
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

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireAggregation {
    #[prost(message, repeated, tag = "1")]
    pub(super) keys: Vec<WireExpr>,
    #[prost(message, repeated, tag = "2")]
    pub(super) calls: Vec<WireCall>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireCall {
    /// The OID of a built-in aggregate.
    #[prost(uint32, tag = "1")]
    pub(super) function: u32,
    #[prost(message, repeated, tag = "2")]
    pub(super) args: Vec<WireExpr>,
    #[prost(message, optional, tag = "3")]
    pub(super) filter: Option<WireExpr>,
    #[prost(message, required, tag = "4")]
    pub(super) ty: WireType,
}

/// Yields each group's keys and then the results of the calls.
pub(super) struct Aggregation {
    pub(super) keys: Vec<Expr>,
    pub(super) calls: Vec<Call>,
}

pub(super) struct Call {
    pub(super) function: &'static Function,
    pub(super) args: Vec<Expr>,
    pub(super) filter: Option<Expr>,
    pub(super) ty: SqlType,
}

impl WireAggregation {
    pub(super) fn resolve(&self, functions: &Registry) -> Option<Aggregation> {
        let call = |call: &WireCall| {
            Some(Call {
                function: functions.function(call.function)?,
                args: resolve_all(&call.args, functions)?,
                filter: resolve_all(call.filter.as_slice(), functions)?.pop(),
                ty: call.ty.resolve()?,
            })
        };
        let calls = self.calls.iter().map(call).collect::<Option<_>>()?;
        Some(Aggregation { keys: resolve_all(&self.keys, functions)?, calls })
    }
}

impl Aggregation {
    pub(super) fn types(&self) -> Vec<SqlType> {
        self.keys.iter().map(Expr::ty).chain(self.calls.iter().map(|call| call.ty)).collect()
    }
}
