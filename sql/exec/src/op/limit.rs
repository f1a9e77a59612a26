//! LIMIT and OFFSET.

use sql_plan::{Expr, Node, SortKey, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;
use crate::keys::compare;

/// Tracks how many rows remain to be skipped and returned.
pub(crate) struct Limit {
    op: Op,
    left: Option<(u64, u64)>,
    /// For WITH TIES: the sort key of the last row within the limit, while ties may follow.
    last: Option<Row>,
}

impl Limit {
    pub(super) fn open(node: &node::Limit) -> Self {
        Limit { op: Op::open(&node.input), left: None, last: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Limit,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let node::Limit { input, limit, offset, ties } = node;
        let (mut skip, mut give) = match self.left {
            Some(left) => left,
            None => (
                bound(offset.as_ref(), "OFFSET", run).await?.unwrap_or(0),
                bound(limit.as_ref(), "LIMIT", run).await?.unwrap_or(u64::MAX),
            ),
        };
        if skip > 0
            && self.left.is_none()
            && let (Node::Scan(node), Some(scan)) = (&**input, self.op.as_scan())
            && scan.try_skip(node, skip)
        {
            skip = 0;
        }
        let mut result = None;
        let demand = run.shared.demand;
        // Stop reading the input once the limit is reached.
        while result.is_none() && (give > 0 || self.last.is_some()) {
            // Only the row after the limit shows whether there are ties.
            let wanted = give.saturating_add((!ties.is_empty()).into());
            run.shared.demand = skip.saturating_add(wanted.clamp(1, demand));
            let Some(batch) = self.op.next(input, run).await? else {
                break;
            };
            let rows = batch.len() as u64;
            let skipped = skip.min(rows);
            let mut given = give.min(rows - skipped);
            skip -= skipped;
            give -= given;
            if !ties.is_empty() && give == 0 {
                if given > 0 {
                    let last = batch.row((skipped + given - 1) as usize)?;
                    self.last = Some(keys_of(ties, &last, run).await?);
                }
                while let Some(last) = &self.last
                    && skipped + given < rows
                {
                    let next = batch.row((skipped + given) as usize)?;
                    let next = keys_of(ties, &next, run).await?;
                    let mut both = ties.iter().zip(last.iter().zip(&next));
                    if !both.all(|(key, (a, b))| compare(key.expr.ty(), a, b).is_eq()) {
                        self.last = None;
                        break;
                    }
                    given += 1;
                }
            }
            result = batch.slice(skipped as usize, given as usize);
        }
        self.left = Some((skip, give));
        Ok(result)
    }
}

async fn keys_of(ties: &[SortKey], row: &Row, run: &mut Run<'_>) -> SqlResult<Row> {
    let mut keys = Row::with_capacity(ties.len());
    for key in ties {
        keys.push(run.eval(&key.expr, row).await?);
    }
    Ok(keys)
}

/// Evaluates LIMIT or OFFSET. Returns `None` if it is absent or NULL.
pub(crate) async fn bound(
    expr: Option<&Expr>,
    clause: &str,
    run: &mut Run<'_>,
) -> SqlResult<Option<u64>> {
    let Some(expr) = expr else {
        return Ok(None);
    };
    match run.eval(expr, &[]).await? {
        Datum::Null => Ok(None),
        Datum::Int8(value) => u64::try_from(value).map(Some).map_err(|_| {
            let state = match clause {
                "OFFSET" => SqlState::INVALID_ROW_COUNT_IN_OFFSET,
                _ => SqlState::INVALID_ROW_COUNT_IN_LIMIT,
            };
            SqlError::new(state, format!("{clause} must not be negative"))
        }),
        _ => Err(SqlError::internal(format!("{clause} is not a bigint"))),
    }
}
