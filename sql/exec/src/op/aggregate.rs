//! GROUP BY and aggregates, by hash. Groups come in the order in which they were first seen.

use sql_catalog::function::{Accumulator, Body};
use sql_plan::{AggregateCall, Expr, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::{Reservation, heap_bytes, row_bytes};
use sql_values::types::{Datum, SqlType};

use super::Op;
use super::arguments::each_row;
use super::parts::Parts;
use super::sort::{Keyed, sort};
use super::user_aggregate::State;
use crate::keys::KeyTable;

use crate::batch::{Batch, next_batch};
use crate::context::Run;
use crate::row::Row;

/// Approximate size of an empty accumulator.
const ACCUMULATOR_BYTES: usize = 128;

/// One aggregate of one group.
struct AggregateState {
    /// `None` for a user-defined aggregate. Its functions are asynchronous, so its input is
    /// buffered and processed at the end.
    accumulator: Option<Box<dyn Accumulator>>,
    strict: bool,
    /// Arguments seen so far (DISTINCT).
    seen: Option<KeyTable>,
    /// Arguments that wait to be fed in order (ORDER BY).
    waiting: Vec<Keyed>,
}

/// Reads its input to the end before its first row.
pub(crate) struct Aggregate {
    input: Op,
    parts: Parts,
    done: Option<(std::vec::IntoIter<Row>, Reservation)>,
}

impl Aggregate {
    pub(super) fn open(node: &node::Aggregate) -> Self {
        Aggregate { input: Op::open(&node.input), parts: Parts::new(), done: None }
    }

    pub(super) async fn next(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
    ) -> SqlResult<Option<Batch>> {
        if self.done.is_none() {
            let mut held = run.shared.pool.reserve();
            let rows = self.read(node, run, &mut held).await?;
            self.done = Some((rows.into_iter(), held));
        }
        match &mut self.done {
            Some((rows, _)) => next_batch(&node.types(), rows, &run.shared.pool),
            None => Ok(None),
        }
    }

    async fn read(
        &mut self,
        node: &node::Aggregate,
        run: &mut Run<'_>,
        held: &mut Reservation,
    ) -> SqlResult<Vec<Row>> {
        let node::Aggregate { input, keys, sets, aggregates: calls } = node;
        let mut types: Vec<SqlType> = keys.iter().map(Expr::ty).collect();
        types.extend((!sets.is_empty()).then_some(SqlType::Int4));
        let mut table = KeyTable::new(types);
        let mut groups: Vec<Vec<AggregateState>> = Vec::new();
        // An empty grouping set always yields one group, even for empty input.
        let empty = sets.iter().enumerate().filter(|(_, set)| set.is_empty());
        let empty = empty.map(|(number, _)| key_in(sets, number, &vec![Datum::Null; keys.len()]));
        for key in empty.chain((sets.is_empty() && keys.is_empty()).then(Row::new)) {
            table.insert(key, held)?;
            groups.push(start(calls, held)?);
        }
        let pool = run.shared.pool.clone();
        let scratch = pool.scratch();
        let per_row = sets.len().max(1);
        while let Some(batch) = self.input.next(input, run).await? {
            run.ctx.eval.interrupt.spend((batch.len() * per_row) as u32)?;
            // Each row's group numbers, one per grouping set.
            let mut numbers = Vec::new();
            while !keys.is_empty()
                && let Some(part) =
                    self.parts.next(&batch, numbers.len() / per_row, keys.iter(), run).await?
            {
                for at in 0..part.rows.len() {
                    let key = part.values.row(at)?;
                    for set in 0..per_row {
                        let key = match sets.is_empty() {
                            true => key.clone(),
                            false => key_in(sets, set, &key),
                        };
                        let (number, is_new) = table.insert(key, held)?;
                        if is_new {
                            groups.push(start(calls, held)?);
                        }
                        numbers.push(number);
                    }
                }
                pool.set_scratch(scratch);
            }
            if keys.is_empty() {
                numbers = (0..batch.len()).flat_map(|_| 0..per_row).collect();
            }
            for (at, call) in calls.iter().enumerate() {
                feed(call, at, &batch, (&numbers, per_row), &mut groups, run, held).await?;
            }
            run.step().await?;
        }
        held.grow(groups.len() * size_of::<Row>())?;
        let mut rows = Vec::with_capacity(groups.len());
        for (mut row, group) in table.into_keys().into_iter().zip(groups) {
            run.step().await?;
            let set = row.split_off(keys.len());
            for (call, running) in calls.iter().zip(group) {
                row.push(running.finish(call, run, held).await?);
            }
            row.extend(set);
            rows.push(row);
        }
        Ok(rows)
    }
}

/// Returns `key` with the columns outside the grouping set nulled and the set's number appended.
fn key_in(sets: &[Vec<usize>], number: usize, key: &[Datum]) -> Row {
    let mut row = vec![Datum::Null; key.len()];
    for &place in &sets[number] {
        row[place] = key[place].clone();
    }
    row.push(Datum::Int4(number as i32 + 1));
    row
}

fn start(calls: &[AggregateCall], held: &mut Reservation) -> SqlResult<Vec<AggregateState>> {
    held.grow(calls.len() * (ACCUMULATOR_BYTES + size_of::<AggregateState>()))?;
    let start = |call: &AggregateCall| {
        let function = call.function;
        let accumulator = match function.body {
            Body::Aggregate(make) | Body::OrderedSet(make) => Some(make()),
            Body::UserAggregate(_) => None,
            _ => return Err(SqlError::internal(format!("{} is not an aggregate", function.name))),
        };
        let seen = call.distinct.then(|| KeyTable::new(call.args.iter().map(Expr::ty).collect()));
        Ok(AggregateState { accumulator, strict: function.strict, seen, waiting: Vec::new() })
    };
    calls.iter().map(start).collect()
}

/// Feeds a batch to one aggregate. Each row belongs to `per_row` groups.
async fn feed(
    call: &AggregateCall,
    at: usize,
    batch: &Batch,
    (numbers, per_row): (&[usize], usize),
    groups: &mut [Vec<AggregateState>],
    run: &mut Run<'_>,
    held: &mut Reservation,
) -> SqlResult<()> {
    let mut take = |row: usize, mut args: Row, run: &Run<'_>| {
        let order = args.split_off(call.args.len());
        let numbers = &numbers[row * per_row..(row + 1) * per_row];
        let Some((last, others)) = numbers.split_last() else { return Ok(()) };
        for group in others {
            groups[*group][at].feed(args.clone(), order.clone(), run, held)?;
        }
        groups[*last][at].feed(args, order, run, held)
    };
    each_row(call, batch, run, &mut take).await
}

impl AggregateState {
    /// Adds one row's arguments. `order` is its sort key, if the aggregate has ORDER BY.
    fn feed(
        &mut self,
        args: Row,
        order: Row,
        run: &Run<'_>,
        held: &mut Reservation,
    ) -> SqlResult<()> {
        if self.strict && args.iter().any(Datum::is_null) {
            return Ok(());
        }
        if let Some(seen) = &mut self.seen
            && !seen.insert(args.clone(), held)?.1
        {
            return Ok(());
        }
        if !order.is_empty() || self.accumulator.is_none() {
            held.grow(row_bytes(&order) + row_bytes(&args))?;
            self.waiting.push((order, args));
            return Ok(());
        }
        self.add(&args, run, held)
    }

    /// Feeds the accumulator and accounts for the growth of its state.
    fn add(&mut self, args: &[Datum], run: &Run<'_>, held: &mut Reservation) -> SqlResult<()> {
        let Some(accumulator) = &mut self.accumulator else { return Ok(()) };
        let before = accumulator.held();
        accumulator.add(&run.ctx.eval, args)?;
        held.resize(before, accumulator.held())
    }

    /// Returns the result and releases the aggregate's memory.
    async fn finish(
        mut self,
        call: &AggregateCall,
        run: &mut Run<'_>,
        held: &mut Reservation,
    ) -> SqlResult<Datum> {
        let waiting = sort(std::mem::take(&mut self.waiting), &call.order, run).await?;
        if let Some(fold) = &call.fold {
            let mut state = State::start(fold, run).await?;
            for (key, args) in waiting {
                state.add(fold, &args, run).await?;
                held.shrink(row_bytes(&key) + row_bytes(&args));
            }
            return state.value(fold, run).await;
        }
        for (key, args) in waiting {
            run.ctx.eval.interrupt.spend(1)?;
            self.add(&args, run, held)?;
            held.shrink(row_bytes(&key) + row_bytes(&args));
        }
        let Some(mut accumulator) = self.accumulator.take() else {
            return Err(SqlError::internal("an aggregate without its functions"));
        };
        let (before, scratch) = (accumulator.held(), run.shared.pool.scratch());
        let value = accumulator.finish(&run.ctx.eval)?;
        run.shared.pool.set_scratch(scratch);
        held.resize(before, heap_bytes(&value))?;
        Ok(value)
    }
}
