//! Reads an input that has at most one row, without building a batch (OP-5).

use sql_plan::{Node, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};

use crate::context::Run;
use crate::read::{self, ResolvedScan, point_row};

/// Returns the row of a node that [`crate::direct::has_one_row`]. See [`point_row`] for `update`.
pub(crate) async fn one_row(
    update: Option<&Node>,
    (node, resolved): (&Node, Option<&ResolvedScan>),
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let mut steps = Vec::new();
    let mut source = node;
    let mut measurement = run.begin_measuring();
    let mut row = loop {
        if let Some(row) = run.shared.kept_row(source) {
            break Some(row.clone());
        }
        let input = match source {
            Node::Filter(node::Filter { input, .. })
            | Node::Project(node::Project { input, .. }) => &**input,
            Node::Append(append) => match read::inputs(append, run).await?.as_slice() {
                [at] => &append.inputs[*at],
                [] => break None,
                _ => return Err(SqlError::internal("a single-row plan over several tables")),
            },
            Node::Values(node::Values { rows, .. }) => match rows.as_slice() {
                [exprs] => break Some(run.eval_all(exprs, &[]).await?),
                _ => return Err(SqlError::internal("a single-row plan over several rows")),
            },
            Node::Scan(scan) => break point_row((scan, resolved), update, run).await?,
            _ => return Err(SqlError::internal("a single-row plan over many rows")),
        };
        steps.push((source, measurement));
        (source, measurement) = (input, run.begin_measuring());
    };
    run.end_measuring(measurement, source, 1, row.is_some().into());
    for (step, measurement) in steps.into_iter().rev() {
        row = match (step, row) {
            (Node::Filter(filter), Some(row)) => {
                run.holds(&filter.predicate, &row).await?.then_some(row)
            }
            (Node::Project(project), Some(row)) => Some(run.eval_all(&project.exprs, &row).await?),
            (_, row) => row,
        };
        run.end_measuring(measurement, step, 1, row.is_some().into());
    }
    Ok(row)
}
