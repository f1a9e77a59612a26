//! Builds the program of a scan.

use bytes::Bytes;
use prost::Message;
use sql_plan::{Expr, node};
use sql_values::types::SqlType;

use super::columns;
use super::expr::WireExpr;
use super::join_filter::JoinFilter;
use super::program::{STAGED_VERSION, VERSION, WireProgram};
use super::reduction::Reduction;
use super::split::SplitAggregate;
use super::stages::{MAX_STAGES_BYTES, WireStage};
use crate::eval::Evaluator;

/// Every request carries its program, so larger ones stay at the gateway.
const MAX_PROGRAM_BYTES: usize = 64 << 10;
/// Join filters have up to 128 KiB each, in addition.
const MAX_JOIN_FILTERS: usize = 4;

pub(super) struct Compiled {
    pub(super) program: Bytes,
    /// The types of the output.
    pub(super) types: Vec<SqlType>,
    /// The program applies the scan's whole filter, not just its leading conditions.
    pub(super) is_filtered: bool,
    pub(super) is_aggregated: bool,
}

/// What a scan's consumer allows it to omit.
#[derive(Clone, Default)]
pub(crate) struct Omissions {
    /// Reject rows that cannot match.
    pub(crate) join_filters: Vec<JoinFilter>,
    /// The slots that the consumer reads, if known.
    pub(crate) read: Option<Vec<usize>>,
}

/// Returns `None` if the scan, or the aggregate over it, must run at the gateway. `stages` lie
/// between the two.
pub(super) fn compile(
    scan: &node::Scan,
    aggregate: Option<&SplitAggregate>,
    stages: Vec<WireStage>,
    Omissions { join_filters, read }: &Omissions,
    reduction: Option<&Reduction>,
    evaluator: &Evaluator<'_>,
) -> Option<Compiled> {
    if stages.iter().map(Message::encoded_len).sum::<usize>() > MAX_STAGES_BYTES {
        return None;
    }
    let types = scan.types();
    let columns = scan.columns.iter().zip(&types).map(|(id, ty)| columns::describe(scan, *id, *ty));
    let conditions = match &scan.filter {
        Some(Expr::And(parts)) => parts.as_slice(),
        filter => filter.as_slice(),
    };
    let mut program = WireProgram {
        version: if stages.is_empty() { VERSION } else { STAGED_VERSION },
        columns: columns.collect::<Option<_>>()?,
        filter: conditions.iter().map_while(|part| WireExpr::of(part, evaluator)).collect(),
        aggregation: aggregate.map(|aggregate| aggregate.wire.clone()),
        ..WireProgram::default()
    };
    // AND goes on after a NULL, so dropping such a row early would skip a volatile call.
    if program.encoded_len() > MAX_PROGRAM_BYTES || conditions.iter().any(Expr::is_volatile) {
        program.filter.clear();
    }
    let is_filtered = program.filter.len() == conditions.len();
    let fits = program.encoded_len() <= MAX_PROGRAM_BYTES;
    // A row that the gateway's part of the filter rejects must not displace another.
    if is_filtered && aggregate.is_none() {
        program.reduction = reduction.and_then(|reduction| reduction.wire(evaluator));
        if program.encoded_len() > MAX_PROGRAM_BYTES {
            program.reduction = None;
        }
    }
    if let Some(read) = read.as_ref().filter(|_| is_filtered) {
        program.unread =
            (0..types.len() as u32).filter(|at| !read.contains(&(*at as usize))).collect();
    }
    program.stages = stages;
    program.join_filters.extend(join_filters.iter().rev().take(MAX_JOIN_FILTERS).cloned());
    (fits && (is_filtered || aggregate.is_none())).then(|| Compiled {
        program: program.encode_to_vec().into(),
        types: aggregate.map_or(types, |aggregate| aggregate.partial.types()),
        is_filtered,
        is_aggregated: aggregate.is_some(),
    })
}
