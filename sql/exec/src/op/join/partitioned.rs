//! A hash join whose build input exceeds its memory.
//!
//! Both inputs are partitioned by key, and each pair of partitions is joined on its own. A build
//! partition that is still too large is partitioned again. If partitioning did not halve it, few
//! keys fill it: it is then loaded in chunks, and its probe rows are read once per chunk.

use arrow_buffer::BooleanBufferBuilder;
use sql_plan::Node;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use super::BuildRows;
use super::probe::Probe;
use super::result::SpilledResult;
use super::sides::{Alone, Side, Sides};
use super::table::TableBuilder;
use crate::batch::Batch;
use crate::context::Run;
use crate::key_index::KeyIndex;
use crate::op::Input;
use crate::spill::{Partition, Partitions, RowNumbers};

/// The first number of a build row. It follows all probe rows (JOIN-2).
const FIRST_BUILD_ROW: i64 = i64::MAX / 2;

struct PartitionedJoin<'s> {
    sides: &'s Sides<'s>,
    /// An empty index that encodes the keys.
    encoder: KeyIndex,
    /// Build and probe partitions, and whether partitioning them again is likely to help.
    waiting: Vec<(Partition, Partition, bool)>,
    output: Box<SpilledResult>,
}

/// Runs the whole join. `read` has the slots that the consumer reads, if they are known.
pub(super) async fn join(
    mut build: BuildRows,
    probe: &mut Input,
    read: Option<&[usize]>,
    sides: &Sides<'_>,
    run: &mut Run<'_>,
) -> SqlResult<Box<SpilledResult>> {
    let pool = run.ctx.eval.memory;
    let output = Box::new(SpilledResult::new(&sides.node.types(), read, pool)?);
    let encoder = sides.new_index(pool)?;
    let mut join = PartitionedJoin { sides, encoder, waiting: Vec::new(), output };
    let new =
        |input: &Node| Partitions::new(&[input.types(), vec![SqlType::Int8]].concat(), 0, pool);
    let mut parts = new(sides.build);
    let mut numbers = RowNumbers(FIRST_BUILD_ROW);
    while let Some(batch) = build.next(sides, run).await? {
        join.distribute(Side::Build, numbers.append_to(batch), &mut parts, run).await?;
    }
    drop(build);
    let built = parts.finish()?;
    let mut parts = new(sides.probe);
    let mut numbers = RowNumbers::default();
    while let Some(batch) = probe.next_batch(sides.probe, false, run).await? {
        join.distribute(Side::Probe, numbers.append_to(batch), &mut parts, run).await?;
    }
    join.enqueue(built, parts.finish()?);
    while let Some((build, probe, may_split)) = join.waiting.pop() {
        if !join.join_partitions(&build, &probe, may_split, run).await? {
            let built = join.split(Side::Build, build, run).await?;
            let probed = join.split(Side::Probe, probe, run).await?;
            join.enqueue(built, probed);
        }
    }
    Ok(join.output)
}

impl PartitionedJoin<'_> {
    async fn distribute(
        &self,
        side: Side,
        batch: Batch,
        parts: &mut Partitions,
        run: &mut Run<'_>,
    ) -> SqlResult<()> {
        let ctx = &run.ctx.eval;
        let hash = |keys: &Batch| {
            let encoded = self.encoder.encode(keys, ctx)?;
            Ok((0..keys.len()).map(|row| encoded.hash(row)).collect())
        };
        let hashes = self.sides.map_keys(side, &batch, run, hash).await?;
        parts.push(&batch, hashes.into_iter().enumerate(), ctx.memory)
    }

    async fn split(
        &self,
        side: Side,
        Partition { rows, depth }: Partition,
        run: &mut Run<'_>,
    ) -> SqlResult<Vec<Partition>> {
        let mut parts = Partitions::new(rows.types(), depth, &run.shared.pool);
        let mut cursor = 0;
        while let Some(batch) = rows.next(&mut cursor)? {
            self.distribute(side, batch, &mut parts, run).await?;
        }
        parts.finish()
    }

    /// Queues the pairs of partitions that can produce rows.
    fn enqueue(&mut self, built: Vec<Partition>, probed: Vec<Partition>) {
        let total: usize = built.iter().map(|part| part.rows.len()).sum();
        for (build, probe) in built.into_iter().zip(probed) {
            let is_needed = match (build.rows.len(), probe.rows.len()) {
                (0, 0) => false,
                (0, _) => self.sides.probe_alone == Alone::Unmatched,
                (_, 0) => self.sides.build_alone == Alone::Unmatched,
                _ => true,
            };
            let may_split = build.rows.len() <= total / 2;
            self.waiting.extend(is_needed.then_some((build, probe, may_split)));
        }
    }

    /// Joins two partitions. Returns false, without output, if they should be split instead.
    async fn join_partitions(
        &mut self,
        build: &Partition,
        probe: &Partition,
        may_split: bool,
        run: &mut Run<'_>,
    ) -> SqlResult<bool> {
        let sides = self.sides;
        let ctx = &run.ctx.eval;
        let mut held = ctx.memory.reserve();
        held.grow(probe.rows.len() / 8)?;
        // Which probe rows have found a match in an earlier chunk.
        let mut found = BooleanBufferBuilder::new(probe.rows.len());
        found.append_n(probe.rows.len(), false);
        let mut loaded = 0;
        let mut is_last = false;
        while !is_last {
            let mut builder = TableBuilder::new(build.rows.types(), sides, ctx.memory)?;
            while !ctx.memory.should_spill(builder.bytes())
                && let Some(batch) = build.rows.next(&mut loaded)?
            {
                builder.push(batch, sides, run).await?;
            }
            is_last = loaded == build.rows.blocks();
            if may_split && !is_last {
                return Ok(false);
            }
            let mut table = builder.finish(true)?;
            let mut cursor = 0;
            let mut start = 0;
            while let Some(batch) = probe.rows.next(&mut cursor)? {
                let rows = start..start + batch.len();
                start = rows.end;
                let (batch, numbers) = batch.split_last();
                let mut probe = Probe::new(batch, &mut table, sides, run).await?;
                probe.numbers = Some(numbers);
                probe.is_last = is_last;
                probe.found = rows.clone().map(|row| found.get_bit(row)).collect();
                while let Some(batch) = probe.next(&mut table, sides, run).await? {
                    self.output.push(batch, ctx).await?;
                }
                rows.zip(probe.found).for_each(|(row, is_found)| found.set_bit(row, is_found));
            }
            while let Some(batch) = table.remainder(sides, ctx.memory)? {
                self.output.push(batch, ctx).await?;
            }
            self.output.end_run()?;
        }
        Ok(true)
    }
}
