//! TABLESAMPLE: selects rows by a seeded hash of their position.

use arrow_array::BooleanArray;
use sql_plan::{Expr, node};
use sql_values::error::{SqlError, SqlResult, SqlState};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Op;
use crate::batch::Batch;
use crate::context::Run;

/// The state of a running Sample.
pub(crate) struct Sample {
    op: Op,
    /// The seed, and the threshold below which a row's hash selects it.
    chosen: Option<(u64, u128)>,
    rows: u64,
}

impl Sample {
    pub(super) fn open(node: &node::Sample) -> Self {
        Sample { op: Op::open(&node.input), chosen: None, rows: 0 }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Sample,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let (seed, below) = match self.chosen {
            Some(chosen) => chosen,
            None => *self.chosen.insert(choose(node, run).await?),
        };
        while let Some(batch) = self.op.next(&node.input, run).await? {
            let first = self.rows;
            self.rows += batch.len() as u64;
            let is_in = |row: u64| u128::from(xxh3_64_with_seed(&row.to_le_bytes(), seed)) < below;
            let keep: BooleanArray = (first..self.rows).map(|row| Some(is_in(row))).collect();
            if let Some(batch) = batch.filter(&keep)? {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }
}

async fn choose(node: &node::Sample, run: &mut Run<'_>) -> SqlResult<(u64, u128)> {
    let refused = |text: &str| SqlError::new(SqlState::INVALID_TABLESAMPLE_ARGUMENT, text);
    let percent = value(&node.percent, run).await?;
    let percent = percent.ok_or_else(|| refused("TABLESAMPLE parameter cannot be null"))?;
    if !(0.0..=100.0).contains(&percent) {
        return Err(refused("sample percentage must be between 0 and 100"));
    }
    let seed = match &node.seed {
        None => (run.ctx.eval.random)(),
        Some(seed) => match value(seed, run).await? {
            Some(seed) => seed.to_bits(),
            None => {
                let text = "TABLESAMPLE REPEATABLE parameter cannot be null";
                return Err(SqlError::new(SqlState::INVALID_TABLESAMPLE_REPEAT, text));
            }
        },
    };
    Ok((seed, (percent / 100.0 * 2f64.powi(64)) as u128))
}

async fn value(expr: &Expr, run: &mut Run<'_>) -> SqlResult<Option<f64>> {
    Ok(run.eval(expr, &[]).await?.as_f64())
}
