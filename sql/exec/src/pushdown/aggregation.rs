//! The partial aggregation of a program, as transmitted and as evaluated.

use sql_catalog::function::{Function, Registry};
use sql_plan::Expr;
use sql_values::types::SqlType;

use super::expr::{WireExpr, WireType, resolve_all};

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
