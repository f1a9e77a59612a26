//! Runs programs at the replica.

use std::sync::Arc;

use arrow_array::ArrayRef;
use bytes::Bytes;
use prost::Message;
use sql_catalog::function::Registry;
use sql_values::error::SqlResult;
use sql_values::memory::Pool;
use sql_values::types::SqlType;
use txn::processor::{Column, Run, ScanOutput, ScanProcessor, ScanProgram, ScanTask};
use txn::rows::Rows;

use super::aggregation::Aggregation;
use super::columns::{self, InputColumn};
use super::expr::resolve_all;
use super::join_filter::JoinFilter;
use super::output::Batches;
use super::packed::{Packed, gather};
use super::partial::PartialGroups;
use super::program::{STAGED_VERSION, VERSION, WireProgram};
use super::reduction::{Reducer, Reduction};
use super::searches;
use super::selection::{Condition, select};
use super::splice::splice;
use super::stages::{Stage, StageTask};
use super::task_context::{TASK_BYTES, TaskContext};
use crate::batch::column::{nulls, variable_bytes};
use crate::batch::{Batch, MAX_ROWS, RowBuffer};

/// A task collects the matching rows of several chunks until it has this many, because each batch has
/// a fixed cost. More would let a join with many partners exceed its budget.
const COLLECTED_ROWS: usize = MAX_ROWS / 4;

/// Creates the processor that a node registers with its transaction server.
pub fn scan_processor(functions: &'static Registry) -> Arc<dyn ScanProcessor> {
    Arc::new(Processor(functions))
}

struct Processor(&'static Registry);

impl ScanProcessor for Processor {
    fn prepare(&self, program: &Bytes) -> Option<Arc<dyn ScanProgram>> {
        let wire = WireProgram::decode(program.clone()).ok()?;
        if wire.version == searches::VERSION {
            return searches::prepare(program);
        }
        if wire.version != if wire.stages.is_empty() { VERSION } else { STAGED_VERSION } {
            return None;
        }
        let columns: Vec<_> =
            wire.columns.iter().map(InputColumn::resolve).collect::<Option<_>>()?;
        let types: Vec<SqlType> = columns.iter().map(|column| column.ty).collect();
        let conditions = resolve_all(&wire.filter, self.0)?.into_iter();
        let unread =
            |(slot, ty): (u32, &SqlType)| wire.unread.contains(&slot).then(|| nulls(*ty, MAX_ROWS));
        Some(Arc::new(Program {
            functions: self.0,
            columns,
            conditions: conditions.map(|it| Condition::new(it, &types)).collect::<Option<_>>()?,
            unread: (0..).zip(&types).map(unread).collect(),
            column_keys: wire.columns,
            join_filters: wire.join_filters,
            stages: wire.stages.iter().map(|stage| stage.resolve(self.0)).collect::<Option<_>>()?,
            reduction: match &wire.reduction {
                Some(reduction) => Some(Reduction::resolve(reduction, self.0)?),
                None => None,
            },
            aggregation: match wire.aggregation {
                Some(aggregation) => Some(aggregation.resolve(self.0)?),
                None => None,
            },
        }))
    }

    fn fold(
        &self,
        key: &Bytes,
        base: Option<&Column>,
        patches: &Rows,
        runs: &[Run],
    ) -> Option<Column> {
        if searches::owns_column(key) {
            return searches::fold(key, base, patches, runs);
        }
        let input = InputColumn::resolve(key)?;
        let patches = match patches.is_empty() {
            true => None,
            false => columns::decode(&[&input], patches, &Pool::new(TASK_BYTES))?.pop(),
        };
        let values = splice(input.ty, base.and_then(unpack), patches, runs)?;
        Some(column(values, if input.is_search() { Packed::plain } else { Packed::new }))
    }
}

fn column(values: ArrayRef, pack: fn(ArrayRef) -> Packed) -> Column {
    let unpacked_bytes =
        values.len() * values.data_type().primitive_width().unwrap_or(4) + variable_bytes(&values);
    let packed = pack(values);
    Column { bytes: packed.bytes(), unpacked_bytes, values: Arc::new(packed) }
}

fn packed(column: &Column) -> Option<&Packed> {
    column.values.downcast_ref()
}

fn unpack(column: &Column) -> Option<ArrayRef> {
    packed(column)?.unpack()
}

struct Program {
    functions: &'static Registry,
    columns: Vec<InputColumn>,
    column_keys: Vec<Bytes>,
    conditions: Vec<Condition>,
    /// By slot: the NULLs that replace values which only the conditions read.
    unread: Vec<Option<ArrayRef>>,
    join_filters: Vec<JoinFilter>,
    stages: Vec<Stage>,
    reduction: Option<Reduction>,
    aggregation: Option<Aggregation>,
}

impl ScanProgram for Program {
    fn column_keys(&self) -> &[Bytes] {
        &self.column_keys
    }

    fn decode(&self, rows: &Rows, positions: &[usize]) -> Option<Vec<Column>> {
        let wanted: Vec<_> = positions.iter().map(|at| &self.columns[*at]).collect();
        let is_search = wanted.iter().any(|column| column.is_search());
        let pack = if is_search { Packed::plain } else { Packed::new };
        let arrays = columns::decode(&wanted, rows, &Pool::new(TASK_BYTES))?;
        Some(arrays.into_iter().map(|values| column(values, pack)).collect())
    }

    fn splice(
        &self,
        position: usize,
        base: Option<&Column>,
        patches: Option<&Column>,
        runs: &[Run],
    ) -> Option<Column> {
        let ty = self.columns[position].ty;
        let values = splice(ty, base.and_then(unpack), patches.and_then(unpack), runs)?;
        Some(column(values, Packed::Plain))
    }

    fn start(&self) -> Option<Box<dyn ScanTask + '_>> {
        let context = TaskContext::new(self.functions);
        let groups = self.aggregation.as_ref().map(|it| PartialGroups::new(it, &context.pool));
        let groups = groups.transpose().ok()?;
        let reducer = self.reduction.as_ref().map(|it| Reducer::new(it, &context.pool));
        let reducer = reducer.transpose().ok()?;
        let stages = self.stages.iter().map(|stage| context.run(|it| stage.start(it)));
        let stages = stages.collect::<Option<_>>()?;
        let output = Batches::default();
        let collected = Collected::default();
        Some(Box::new(Task { program: self, context, collected, stages, groups, reducer, output }))
    }
}

struct Task<'a> {
    program: &'a Program,
    context: TaskContext,
    collected: Collected,
    stages: Vec<StageTask<'a>>,
    groups: Option<PartialGroups<'a>>,
    reducer: Option<Reducer<'a>>,
    output: Batches,
}

/// Matching rows that are still packed.
#[derive(Default)]
struct Collected {
    /// The columns of each chunk, and its matching rows unless all match.
    chunks: Vec<(Vec<Column>, Option<Vec<u32>>)>,
    len: usize,
}

impl Task<'_> {
    /// Unpacks the collected rows, if there are any, and runs the rest of the program on them.
    fn run_collected(&mut self) -> Option<()> {
        let Collected { chunks, len } = std::mem::take(&mut self.collected);
        if len == 0 {
            return Some(());
        }
        let mut batch = Batch::nulls(&[], len);
        let mut parts = Vec::with_capacity(chunks.len());
        for (slot, input) in self.program.columns.iter().enumerate() {
            let values = match &self.program.unread[slot] {
                Some(nulls) => nulls.slice(0, len),
                None => {
                    parts.clear();
                    for (columns, rows) in &chunks {
                        parts.push((packed(columns.get(slot)?)?, rows.as_deref()));
                    }
                    gather(input.ty, &parts).ok()?
                }
            };
            batch = batch.with_column(input.ty, values);
        }
        let mut batches = vec![batch];
        for stage in &mut self.stages {
            batches = self.context.run(|evaluator| stage.apply(&batches, evaluator))?;
        }
        for batch in batches {
            if let Some(groups) = &mut self.groups {
                let full =
                    self.context.run(|evaluator| groups.take_if_full(&evaluator.ctx.eval))?;
                self.output.batches.extend(full);
            }
            self.output.matched += batch.len();
            self.context.run(|evaluator| {
                match (&mut self.groups, &mut self.reducer) {
                    (Some(groups), _) => groups.add(&batch, evaluator)?,
                    (None, Some(reducer)) => {
                        self.output.batches.extend(reducer.add(batch, evaluator)?);
                    }
                    (None, None) => self.output.batches.push(batch),
                }
                Ok(())
            })?;
        }
        Some(())
    }
}

impl ScanTask for Task<'_> {
    fn push(&mut self, rows: usize, columns: &[Column]) -> Option<()> {
        let Program { conditions, join_filters, .. } = self.program;
        let packed = columns.iter().map(packed).collect::<Option<Vec<_>>>()?;
        // Inserts may have grown the chunk beyond one batch.
        for start in (0..rows).step_by(MAX_ROWS) {
            let window = start..start + MAX_ROWS;
            let mask = self
                .context
                .run(|it| select((conditions, join_filters), (&packed, rows), window, it))?;
            let count = mask.count();
            if count >= COLLECTED_ROWS {
                self.run_collected()?;
            }
            if count > 0 {
                self.collected.chunks.push((columns.to_vec(), mask.rows()));
                self.collected.len += count;
            }
            if self.collected.len >= COLLECTED_ROWS {
                self.run_collected()?;
            }
        }
        Some(())
    }

    fn finish(mut self: Box<Self>) -> Option<Arc<dyn ScanOutput>> {
        self.run_collected()?;
        let Task { context, groups, reducer, mut output, .. } = *self;
        output.batches.extend(reducer.and_then(Reducer::finish));
        if let Some(groups) = groups {
            output.batches.extend(context.run(|evaluator| groups.finish(&evaluator.ctx.eval))?);
        } else if output.batches.len() > 1 {
            output.batches = coalesce(output.batches, &context.pool).ok()?;
        }
        Some(Arc::new(output))
    }
}

/// Concatenates the small batches that a selective filter leaves.
fn coalesce(batches: Vec<Batch>, pool: &Pool) -> SqlResult<Vec<Batch>> {
    let mut full = Vec::new();
    let mut rows = RowBuffer::new(batches[0].types(), pool);
    for batch in batches {
        if rows.len() + batch.len() > MAX_ROWS {
            full.push(rows.finish()?);
        }
        rows.push(batch)?;
    }
    full.push(rows.finish()?);
    Ok(full)
}
