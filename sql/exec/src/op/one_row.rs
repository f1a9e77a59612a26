//! Reads an input that has at most one row, without building a batch (OP-5).

use smallvec::SmallVec;
use sql_plan::{Node, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::stack::GrowStack;

use crate::context::Run;
use crate::read::{self, ResolvedScan, point_row};

/// Returns the row of a node that [`crate::direct::has_one_row`], or of the input of a program that
/// writes one row. `resolved` is the scan of that program. See [`point_row`] for `update`.
pub(crate) async fn one_row(
    mut update: Option<&Node>,
    (node, mut resolved): (&Node, Option<&ResolvedScan>),
    run: &mut Run<'_>,
) -> SqlResult<Option<Row>> {
    let mut steps = SmallVec::<[_; 4]>::new();
    let mut source = node;
    let mut measurement = run.begin_measuring();
    let mut row = loop {
        if let Some(row) = run.shared.kept_row(source) {
            break Some(row.clone());
        }
        let mut lookup = None;
        let input = match source {
            Node::Filter(node::Filter { input, .. })
            | Node::Project(node::Project { input, .. }) => &**input,
            Node::Apply(apply) => {
                // The written row now depends on more than one read.
                update = None;
                lookup = resolved.take();
                &*apply.input
            }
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
        steps.push((source, lookup, measurement));
        source = input;
        measurement = run.begin_measuring();
    };
    run.end_measuring(measurement, source, 1, row.is_some().into());
    while let Some((step, lookup, measurement)) = steps.pop() {
        row = match (step, row) {
            (Node::Filter(filter), Some(row)) => {
                run.holds(&filter.predicate, &row).await?.then_some(row)
            }
            (Node::Project(project), Some(row)) => Some(run.eval_all(&project.exprs, &row).await?),
            (Node::Apply(apply), Some(row)) => join(apply, lookup, row, run).await?,
            (_, row) => row,
        };
        run.end_measuring(measurement, step, 1, row.is_some().into());
    }
    Ok(row)
}

/// Appends the row that `outer` looks up, if that exists and passes the join's condition.
fn join<'f>(
    apply: &'f node::Apply,
    resolved: Option<&'f ResolvedScan>,
    outer: Row,
    run: &'f mut Run<'_>,
) -> GrowStack<'f, SqlResult<Option<Row>>> {
    GrowStack::with(move || async move {
        run.outer.push(outer);
        let found = one_row(None, (&apply.inner, resolved), run).await;
        let mut pair = run.outer.pop().unwrap_or_default();
        let Some(found) = found? else { return Ok(None) };
        pair.extend(found);
        match &apply.condition {
            Some(condition) => Ok(run.holds(condition, &pair).await?.then_some(pair)),
            None => Ok(Some(pair)),
        }
    })
}
