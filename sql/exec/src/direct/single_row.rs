//! Runs the steps of a program that lock, write or call functions, once and for one row (DIRECT-3).

use sql_plan::{Effects, Node, node};
use sql_rows::Row;
use sql_values::error::{SqlError, SqlResult};

use crate::context::{ExecContext, Run};
use crate::lookup_cache::LookupCache;
use crate::read;
use crate::read::{ResolvedScan, point_row};
use crate::write::{WriteResult, input_of};

/// Resolves the scan of a direct plan, unless it has none or chooses among partitions.
pub(super) fn resolve_scan(root: &Node) -> Option<ResolvedScan> {
    let mut node = if root.is_modification() { input_of(root).ok()? } else { root };
    while let Node::Filter(node::Filter { input, .. })
    | Node::Project(node::Project { input, .. }) = node
    {
        node = input;
    }
    if let Node::Scan(scan) = node { ResolvedScan::new(scan) } else { None }
}

/// Runs a direct plan, with the result of [`resolve_scan`]. Returns its rows and, for a write, the
/// number of rows affected.
pub(crate) async fn rows(
    (root, scan): (&Node, Option<&ResolvedScan>),
    run: &mut Run<'_>,
) -> SqlResult<(Vec<Row>, Option<u64>)> {
    if !root.is_modification() {
        return Ok((row_under(None, (root, scan), run).await?.into_iter().collect(), None));
    }
    let input = input_of(root)?;
    let measurement = run.begin_measuring();
    let mut written = WriteResult::new(run);
    run.begin_write(root).await?;
    let hides_row = |it: &node::Update| it.returning.is_none() || run.txn.is_optimistic();
    let update = matches!(root, Node::Update(it) if hides_row(it)).then_some(root);
    if let Some(row) = row_under(update, (input, scan), run).await? {
        written.write_all(root, vec![row], run).await.map_err(|(_, error)| error)?;
    }
    run.end_write(root).await?;
    let rows: Vec<Row> = written.returned().collect();
    run.end_measuring(measurement, root, 1, rows.len());
    Ok((rows, Some(written.affected)))
}

/// Runs a direct write plan once per parameter list, as a single statement. Returns the number of
/// rows written, or an error with the zero-based index of the failing list.
pub(crate) async fn write_each(
    root: &Node,
    params: &[Row],
    run: &mut Run<'_>,
) -> Result<u64, (usize, SqlError)> {
    let input = input_of(root).map_err(|error| (0, error))?;
    run.begin_write(root).await.map_err(|error| (0, error))?;
    let mut rows = Vec::with_capacity(params.len());
    let mut failed = None;
    let mut written = WriteResult::new(run);
    // A volatile default sees the rows that precede its own.
    let singly = input.effects() == Effects::Tables;
    for (number, params) in params.iter().enumerate() {
        let ctx = ExecContext { params, ..*run.ctx };
        let shared = &mut *run.shared;
        // Cached IN lists may depend on the parameters.
        shared.value_sets = LookupCache::new();
        let mut one = Run { txn: run.txn, ctx: &ctx, shared, outer: Vec::new() };
        let row = match input {
            Node::Values(node::Values { rows, .. }) if rows.len() == 1 => {
                one.eval_all(&rows[0], &[]).await.map(Some)
            }
            _ => one_row(input, &mut one).await,
        };
        match row {
            Ok(Some(row)) if singly => {
                written
                    .write_all(root, vec![row], run)
                    .await
                    .map_err(|(_, error)| (number, error))?;
            }
            Ok(Some(row)) => rows.push(row),
            Ok(None) => {
                let text = "parameter list produced no row";
                return Err((number, SqlError::internal(text)));
            }
            // Write the earlier rows first: their errors take precedence.
            Err(error) => {
                failed = Some((number, error));
                break;
            }
        }
    }
    written.write_all(root, rows, run).await?;
    run.end_write(root).await.map_err(|error| (0, error))?;
    match failed {
        Some(failed) => Err(failed),
        None => Ok(written.affected),
    }
}

/// Runs a plan of one row, and returns that row if it exists.
pub(crate) fn one_row(
    node: &Node,
    run: &mut Run<'_>,
) -> impl Future<Output = SqlResult<Option<Row>>> {
    row_under(None, (node, None), run)
}

/// Like [`one_row`]. See [`point_row`] for `update`.
async fn row_under(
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
