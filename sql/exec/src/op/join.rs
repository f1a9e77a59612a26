//! Joins of uncorrelated inputs: a hash join if there are equality pairs, otherwise a nested loop.
//!
//! ```text
//!  build input ──▶ Table: numbered rows, chained by key
//!                             │
//!  probe input ──▶ a batch ───┴──▶ batches of row pairs ──▶ condition ──▶ rows
//! ```
//!
//! - JOIN-1. The build input, normally the right one, is buffered and the probe input is streamed.
//!   A key with a NULL matches nothing.
//! - JOIN-2. Output is ordered by probe row, then by build row. Build rows that are emitted without
//!   a partner come last. This also holds when the join spills, and the planner relies on it.
//! - JOIN-3. The condition is evaluated over batches of pairs. Semi and anti joins need only one
//!   match per left row, so each row tries one candidate, then two more, and so on. If a batch
//!   fails, its pairs are re-evaluated one by one, up to each row's first match.
//! - JOIN-4. A join that drops unmatched probe rows offers its integer keys to the probe input's
//!   scan.
//! - JOIN-5. An anti join over a SKIP LOCKED scan reads its build input only when a probe row has a
//!   key. A queue consumer wants few rows, and most jobs belong to no group that could block them.
//! - JOIN-6. Without a probe row, the build input has no side effects and raises no error about its
//!   data. The exception is a cross join, which applications use to take a lock or change a setting
//!   before a table is read.

mod partitioned;
mod probe;
mod result;
mod sides;
mod spooled;
mod table;

use arrow_array::Array;
use sql_plan::{Effects, JoinKind, Node, WaitPolicy, node};
use sql_values::error::{SqlError, SqlResult};

use self::probe::Probe;
use self::result::SpilledResult;
use self::sides::{Alone, Side, Sides};
use self::spooled::SpooledLoop;
use self::table::{Table, TableBuilder};
use super::input::streaming_threshold;
use super::{Input, Op};
use crate::batch::{Batch, FULL_BYTES};
use crate::context::Run;
use crate::eval::is_deferrable;
use crate::lineage::locks_rows;
use crate::pushdown::JoinFilter;

/// A join that is being run.
pub(crate) struct Join {
    /// The probe input.
    pub(super) input: Input,
    state: State,
    /// The slots that the consumer reads, if known. The join may return NULL in the others.
    read: Option<Vec<usize>>,
    /// Set by [`retry_singly`].
    is_near_error: bool,
}

enum State {
    /// All probe rows so far had a NULL key (JOIN-5).
    Deferred,
    Start,
    Probing(Box<Table>, Option<Box<Probe>>),
    /// The probe input has ended, and the table emits its own rows.
    Remainder(Box<Table>),
    /// A nested loop has spilled.
    Spooled(Box<SpooledLoop>),
    /// A hash join has spilled, and this is its result.
    Partitioned(Box<SpilledResult>),
    Ended,
}

impl Join {
    pub(super) fn open(node: &node::Join) -> Self {
        let sides = Sides::of(node);
        let defers = node.kind == JoinKind::Anti
            && sides.probe_alone == Alone::Unmatched
            && sides.probe.contains(&|node| {
                matches!(node, Node::Scan(node::Scan { looks: Some(lock), .. })
                    if lock.policy == WaitPolicy::Skip)
            });
        let state = if defers { State::Deferred } else { State::Start };
        Join { input: Input::new(sides.probe), state, read: None, is_near_error: false }
    }

    /// Allows the join to return NULL in all but the slots of `read`.
    pub(super) fn allow_nulls(&mut self, node: &node::Join, read: Vec<usize>) {
        let sides = Sides::of(node);
        self.input.op.allow_nulls(sides.probe, || sides.input_slots(Side::Probe, &read));
        self.read = Some(read);
    }

    /// Returns the build rows, if they are all in memory.
    pub(super) fn build_rows(&self) -> Option<&Batch> {
        match &self.state {
            State::Probing(table, _) => Some(&table.rows),
            _ => None,
        }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Join,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let sides = &Sides::of(node);
        loop {
            match &mut self.state {
                State::Deferred => {
                    let Some(batch) = self.input.next_batch(sides.probe, false, run).await? else {
                        return Ok(None);
                    };
                    let lacks_key = |row: &usize| {
                        sides.key_slots().any(|(slot, _)| batch.columns()[slot].is_null(*row))
                    };
                    let count = (0..batch.len()).take_while(lacks_key).count();
                    let unmatched = batch.slice(0, count);
                    self.input.put_back(batch, count);
                    if unmatched.is_some() {
                        return Ok(unmatched);
                    }
                    self.state = State::Start;
                }
                State::Start => self.state = Box::pin(self.start(sides, run)).await?,
                State::Probing(table, current) => {
                    if let Some(probe) = current {
                        match probe.next(table, sides, run).await {
                            Ok(None) => {}
                            Err(error) if !sides.emits_pairs => {
                                let batch = probe.batch.clone();
                                retry_singly(&mut self.input, batch, sides, error)?;
                                self.is_near_error = true;
                            }
                            rows => return rows,
                        }
                    }
                    *current = None;
                    let singly =
                        self.is_near_error || run.shared.pace.evaluates_singly(sides.condition);
                    if let Some(batch) = self.input.next_batch(sides.probe, singly, run).await? {
                        if self.input.op.is_placeholder(&batch) {
                            return Ok(Some(batch));
                        }
                        match Probe::new(batch.clone(), table, sides, run).await {
                            Ok(probe) => *current = Some(Box::new(probe)),
                            Err(error) => {
                                retry_singly(&mut self.input, batch, sides, error)?;
                                self.is_near_error = true;
                            }
                        }
                    } else if let State::Probing(table, _) =
                        std::mem::replace(&mut self.state, State::Ended)
                        && sides.build_alone != Alone::Never
                    {
                        self.state = State::Remainder(table);
                    }
                }
                State::Remainder(table) => return table.remainder(sides, &run.shared.pool),
                State::Spooled(join) => {
                    return Box::pin(join.next(&mut self.input, sides, run)).await;
                }
                State::Partitioned(rows) => {
                    return Box::pin(rows.next(&run.ctx.eval)).await;
                }
                State::Ended => return Ok(None),
            }
        }
    }

    /// Builds the table, unless that would have effects that no probe row needs (JOIN-6).
    async fn start(&mut self, sides: &Sides<'_>, run: &mut Run<'_>) -> SqlResult<State> {
        let probes_first = run.shared.pace.reads_singly(sides.build)
            && is_only_for_probes(sides)
            // Any other call may take a lock, which must precede those of the probe rows.
            && (sides.build.effects() == Effects::Sequence || !sides.probe.contains(&may_lock));
        if probes_first && !self.input.has_row(sides.probe, run).await? {
            return Ok(State::Ended);
        }
        self.build(sides, run).await
    }

    /// Returns the build input's next rows. The probe input cannot always run first, because it
    /// uses their keys (JOIN-4), so it is asked after an error whether any row needed them
    /// (JOIN-6).
    async fn build_batch(
        &mut self,
        input: &mut Op,
        sides: &Sides<'_>,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        let batch = input.next(sides.build, run).await;
        if let Err(error) = &batch
            && ["21", "22", "P0"].iter().any(|class| error.state.as_str().starts_with(class))
            && is_only_for_probes(sides)
            && !run.shared.pace.reads_singly(sides.build)
            && !self.input.has_row(sides.probe, run).await?
        {
            return Ok(None);
        }
        batch
    }

    async fn build(&mut self, sides: &Sides<'_>, run: &mut Run<'_>) -> SqlResult<State> {
        let pool = run.ctx.eval.memory;
        let mut input = Op::open(sides.build);
        if let Some(read) = &self.read {
            input.allow_nulls(sides.build, || sides.input_slots(Side::Build, read));
        }
        let mut builder = TableBuilder::new(&sides.build.types(), sides, pool)?;
        while let Some(batch) = self.build_batch(&mut input, sides, run).await? {
            builder.push(batch, sides, run).await?;
            if !pool.should_spill(builder.bytes()) {
                continue;
            }
            let condition = sides.condition.map(std::slice::from_ref).unwrap_or_default();
            if !sides.has_keys() {
                let rows = BuildRows { buffered: Some((builder.into_rows()?, 0)), input };
                return Ok(State::Spooled(Box::pin(SpooledLoop::new(rows, sides, run)).await?));
            }
            if streaming_threshold(sides.probe, condition, run).is_reached(builder.bytes(), pool) {
                let rows = BuildRows { buffered: Some((builder.into_rows()?, 0)), input };
                let read = self.read.as_deref();
                let joined = Box::pin(partitioned::join(rows, &mut self.input, read, sides, run));
                return Ok(State::Partitioned(joined.await?));
            }
        }
        let table = builder.finish(false)?;
        if sides.probe_alone != Alone::Unmatched && !run.shared.pace.has_effects() {
            for (probe, build) in sides.key_slots() {
                if let Some(filter) = JoinFilter::of(&table.rows.columns()[build], probe) {
                    self.input.op.offer_join_filter(sides.probe, filter);
                }
            }
        }
        Ok(match table.rows.len() == 0 && sides.probe_alone != Alone::Unmatched {
            true => State::Ended,
            false => State::Probing(Box::new(table), None),
        })
    }
}

fn may_lock(node: &Node) -> bool {
    locks_rows(node) || matches!(node, Node::Scan(scan) if scan.is_locking())
}

/// True if the build input has no purpose without a probe row.
fn is_only_for_probes(sides: &Sides<'_>) -> bool {
    let is_cross =
        sides.node.kind == JoinKind::Inner && !sides.has_keys() && sides.condition.is_none();
    sides.build_alone != Alone::Unmatched && !is_cross && !sides.build.contains(&may_lock)
}

/// The whole build input of a join that spills.
struct BuildRows {
    /// The rows read before the join spilled, and how many have been returned.
    buffered: Option<(Batch, u32)>,
    input: Op,
}

impl BuildRows {
    async fn next(&mut self, sides: &Sides<'_>, run: &mut Run<'_>) -> SqlResult<Option<Batch>> {
        run.step().await?;
        if let Some((rows, done)) = &mut self.buffered
            && let Some(batch) =
                rows.take_within(*done..rows.len() as u32, FULL_BYTES, &run.shared.pool)?
        {
            *done += batch.len() as u32;
            return Ok(Some(batch));
        }
        self.buffered = None;
        self.input.next(sides.build, run).await
    }
}

/// Puts back a batch of probe rows that has failed before it yielded a row. Joined one by one, they
/// yield the rows that precede the error. Returns the error if it cannot wait for that.
fn retry_singly(
    input: &mut Input,
    batch: Batch,
    sides: &Sides<'_>,
    error: SqlError,
) -> SqlResult<()> {
    let keys = sides.node.equal.iter().flat_map(|(one, other)| [one, other]);
    if batch.len() == 1 || !is_deferrable(&error, keys.chain(sides.condition)) {
        return Err(error);
    }
    input.put_back(batch, 0);
    Ok(())
}
