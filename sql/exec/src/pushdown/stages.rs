//! Joins with a small side, and the projections between them, below a partial aggregate.
//!
//! The gateway builds each join as usual, and then sends its build rows with the program. A task
//! returns pairs in the order of the gateway's join (JOIN-2), so groups keep their order.

use arrow_array::{Array, ArrayRef};
use bytes::Bytes;
use sql_catalog::function::Registry;
use sql_plan::{Expr, JoinKind, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::expr::{WireExpr, WireType, resolve_all};
use super::partial::{evaluate, test};
use crate::batch::{Batch, MAX_ROWS, NONE, column};
use crate::eval::Evaluator;
use crate::key_index::KeyIndex;
use crate::spill::codec;

/// Every task indexes the build rows.
const MAX_BUILD_ROWS: usize = 4 * MAX_ROWS;
/// Every request carries the stages.
pub(super) const MAX_STAGES_BYTES: usize = 128 << 10;
/// A join declines a chunk for which it finds more pairs.
const MAX_PAIRS: usize = 8 * MAX_ROWS;

/// The kinds of join, by their number in [`WireJoin`].
const KINDS: [JoinKind; 4] = [JoinKind::Inner, JoinKind::Left, JoinKind::Semi, JoinKind::Anti];

/// One step between a scan and its partial aggregate.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WireStage {
    /// A join's probe keys, or a projection's output.
    #[prost(message, repeated, tag = "487")]
    exprs: Vec<WireExpr>,
    #[prost(message, optional, tag = "488")]
    join: Option<WireJoin>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireJoin {
    #[prost(uint32, tag = "489")]
    kind: u32,
    #[prost(message, repeated, tag = "515")]
    types: Vec<WireType>,
    #[prost(uint32, tag = "516")]
    rows: u32,
    /// The build rows.
    #[prost(bytes = "bytes", tag = "517")]
    columns: Bytes,
    /// Over the build rows.
    #[prost(message, repeated, tag = "518")]
    keys: Vec<WireExpr>,
    /// Over a probe row followed by a build row.
    #[prost(message, optional, tag = "519")]
    condition: Option<WireExpr>,
}

fn all<'e>(
    exprs: impl Iterator<Item = &'e Expr>,
    evaluator: &Evaluator<'_>,
) -> Option<Vec<WireExpr>> {
    exprs.map(|expr| WireExpr::of(expr, evaluator)).collect()
}

impl WireStage {
    /// Returns `None` if an expression must be evaluated at the gateway.
    pub(crate) fn project(exprs: &[Expr], evaluator: &Evaluator<'_>) -> Option<Self> {
        Some(WireStage { exprs: all(exprs.iter(), evaluator)?, join: None })
    }

    /// Describes a hash join whose right input has the rows `build`, if they are few.
    pub(crate) fn join(
        node: &node::Join,
        build: &Batch,
        evaluator: &Evaluator<'_>,
    ) -> Option<Self> {
        let is_small =
            (1..=MAX_BUILD_ROWS).contains(&build.len()) && build.data_bytes() <= MAX_STAGES_BYTES;
        if !is_small || node.equal.is_empty() {
            return None;
        }
        let exprs = all(node.equal.iter().map(|(left, _)| left), evaluator)?;
        let join = WireJoin {
            kind: KINDS.iter().position(|kind| *kind == node.kind)? as u32,
            types: build.types().iter().map(|ty| WireType::of(*ty)).collect::<Option<_>>()?,
            keys: all(node.equal.iter().map(|(_, right)| right), evaluator)?,
            condition: all(node.condition.iter(), evaluator)?.pop(),
            rows: build.len() as u32,
            columns: codec::encode(build).into(),
        };
        Some(WireStage { exprs, join: Some(join) })
    }

    pub(super) fn resolve(&self, functions: &Registry) -> Option<Stage> {
        let exprs = resolve_all(&self.exprs, functions)?;
        let Some(wire) = &self.join else { return Some(Stage { exprs, join: None }) };
        let types: Vec<SqlType> =
            wire.types.iter().map(|ty| ty.resolve()).collect::<Option<_>>()?;
        let rows = Some(wire.rows as usize).filter(|rows| (1..=MAX_BUILD_ROWS).contains(rows))?;
        let join = Join {
            kind: *KINDS.get(wire.kind as usize)?,
            columns: codec::decode(&wire.columns, &types, rows)?,
            keys: resolve_all(&wire.keys, functions).filter(|keys| keys.len() == exprs.len())?,
            condition: resolve_all(wire.condition.as_slice(), functions)?.pop(),
            types,
            rows,
        };
        Some(Stage { exprs, join: Some(join) })
    }
}

pub(super) struct Stage {
    exprs: Vec<Expr>,
    join: Option<Join>,
}

struct Join {
    kind: JoinKind,
    types: Vec<SqlType>,
    rows: usize,
    columns: Vec<ArrayRef>,
    keys: Vec<Expr>,
    condition: Option<Expr>,
}

/// A stage within one task.
pub(super) struct StageTask<'a> {
    exprs: &'a [Expr],
    table: Option<Table<'a>>,
}

impl Stage {
    pub(super) fn start(&self, evaluator: &Evaluator<'_>) -> SqlResult<StageTask<'_>> {
        let table = self.join.as_ref().map(|join| Table::new(join, evaluator)).transpose()?;
        Ok(StageTask { exprs: &self.exprs, table })
    }
}

impl StageTask<'_> {
    /// Transforms the batches that stem from one chunk.
    pub(super) fn apply(
        &mut self,
        input: &[Batch],
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<Vec<Batch>> {
        let mut output = Vec::new();
        let mut budget = MAX_PAIRS;
        for rows in input {
            let values = evaluate(self.exprs, rows, evaluator)?;
            let Some(table) = &mut self.table else {
                output.push(values);
                continue;
            };
            let pairs = table.candidates(&values, &mut budget, evaluator)?;
            table.join(rows, pairs, &mut output, evaluator)?;
        }
        Ok(output)
    }
}

/// A probe row and a build row, which is [`NONE`] for a row without a partner.
type Pair = (u32, u32);

/// The build rows, chained by key.
struct Table<'a> {
    join: &'a Join,
    rows: Batch,
    index: KeyIndex,
    /// By key: the first row.
    heads: Vec<u32>,
    /// By row: the next one with the same key.
    next: Vec<u32>,
}

impl<'a> Table<'a> {
    fn new(join: &'a Join, evaluator: &Evaluator<'_>) -> SqlResult<Self> {
        let ctx = &evaluator.ctx.eval;
        let columns = join.columns.clone();
        let bytes = columns.iter().map(column::variable_bytes).sum();
        let rows = Batch::of_columns(join.rows, join.types.clone(), columns, bytes, ctx.memory)?;
        let types: Vec<SqlType> = join.keys.iter().map(Expr::ty).collect();
        let mut index = KeyIndex::new(&types, ctx.memory)?;
        let mut next = Vec::with_capacity(rows.len());
        while let Some(part) = rows.slice(next.len(), MAX_ROWS) {
            let keys = evaluate(&join.keys, &part, evaluator)?;
            let numbers = index.number(&index.encode(&keys, ctx)?, usize::MAX)?;
            // A key with a NULL matches nothing, so its row is in no chain.
            let has_null = |row: usize| keys.columns().iter().any(|column| column.is_null(row));
            let numbers = numbers.into_iter().enumerate();
            next.extend(numbers.map(|(row, key)| if has_null(row) { NONE } else { key }));
        }
        let mut heads = vec![NONE; index.len()];
        for (row, link) in next.iter_mut().enumerate().rev() {
            if let Some(head) = heads.get_mut(*link as usize) {
                *link = std::mem::replace(head, row as u32);
            }
        }
        Ok(Table { join, rows, index, heads, next })
    }

    fn emits_pairs(&self) -> bool {
        matches!(self.join.kind, JoinKind::Inner | JoinKind::Left)
    }

    /// Returns the pairs with equal keys, and takes their number from `budget`.
    fn candidates(
        &mut self,
        keys: &Batch,
        budget: &mut usize,
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<Vec<Pair>> {
        let numbers = self.index.number(&self.index.encode(keys, &evaluator.ctx.eval)?, 0)?;
        let needs_all = self.emits_pairs() || self.join.condition.is_some();
        let mut pairs = Vec::with_capacity(numbers.len());
        for (probe, key) in (0..).zip(numbers) {
            let mut build = self.heads.get(key as usize).copied().unwrap_or(NONE);
            while build != NONE {
                let left = budget.checked_sub(1);
                *budget = left.ok_or_else(|| SqlError::internal("too many pairs for one chunk"))?;
                pairs.push((probe, build));
                build = if needs_all { self.next[build as usize] } else { NONE };
            }
        }
        Ok(pairs)
    }

    fn gather(&self, probe: &Batch, pairs: &[Pair], evaluator: &Evaluator<'_>) -> SqlResult<Batch> {
        let pool = evaluator.ctx.eval.memory;
        let (left, right): (Vec<u32>, Vec<u32>) = pairs.iter().copied().unzip();
        Ok(probe.take(&left, pool)?.zip(self.rows.take(&right, pool)?))
    }

    /// Appends the join's rows for one batch of probe rows.
    fn join(
        &self,
        probe: &Batch,
        mut pairs: Vec<Pair>,
        output: &mut Vec<Batch>,
        evaluator: &Evaluator<'_>,
    ) -> SqlResult<()> {
        if let Some(condition) = &self.join.condition {
            let mut holds = Vec::with_capacity(pairs.len());
            for part in pairs.chunks(MAX_ROWS) {
                let passes = test(condition, &self.gather(probe, part, evaluator)?, evaluator)?;
                holds.extend(passes.iter().map(|passes| passes == Some(true)));
            }
            let mut holds = holds.into_iter();
            pairs.retain(|_| holds.next() == Some(true));
        }
        let mut is_matched = vec![false; probe.len()];
        pairs.iter().for_each(|(row, _)| is_matched[*row as usize] = true);
        if !self.emits_pairs() {
            let is_semi = self.join.kind == JoinKind::Semi;
            output.extend(probe.clone().retain(|row| is_matched[row] == is_semi)?);
            return Ok(());
        }
        if self.join.kind == JoinKind::Left {
            let unmatched = (0..probe.len()).filter(|row| !is_matched[*row]);
            pairs.extend(unmatched.map(|row| (row as u32, NONE)));
            pairs.sort_unstable();
        }
        for part in pairs.chunks(MAX_ROWS) {
            output.push(self.gather(probe, part, evaluator)?);
        }
        Ok(())
    }
}
