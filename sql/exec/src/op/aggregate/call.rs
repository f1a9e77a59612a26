//! One aggregate call over all groups of a table, with its DISTINCT and ORDER BY.
//!
//! A call that needs ordered input, is user-defined, or collects its input (`array_agg`) sorts its
//! arguments by group and computes one group at a time. Its memory is then that of a sort, which
//! can spill, plus one state.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::UInt32Type;
use arrow_array::{Array, UInt32Array};
use arrow_schema::SortOptions;
use sql_catalog::function::EvalContext;
use sql_plan::{AggregateCall, Expr, SortKey};
use sql_values::error::SqlResult;
use sql_values::memory::{Pool, Reservation};
use sql_values::types::{Datum, SqlType};

use crate::accumulators::{GroupStates, constructor, group_states};
use crate::batch::{Batch, NONE};
use crate::context::Run;
use crate::op::sort::options;
use crate::op::user_aggregate::State;
use crate::spill::{KeyFilter, Rule, Sorter, Threshold};

/// The type of group numbers. Buffered rows hold the group, the arguments and the sort keys.
const GROUP: SqlType = SqlType::Oid;

pub(super) struct CallState {
    distinct: Option<Box<KeyFilter>>,
    method: Method,
    is_grouped: bool,
    /// Memory reserved for the states.
    held: Reservation,
}

enum Method {
    Hashed(Box<dyn GroupStates>),
    Sorted(Box<SortedInput>),
}

struct SortedInput {
    sorter: Sorter,
    /// Rows that the sorter has returned, and how many of them are consumed.
    rest: Option<(Batch, usize)>,
    /// The slot of the last argument, and for each group how many of its values are not NULL.
    last_arg: usize,
    counts: Vec<usize>,
}

impl CallState {
    pub(super) fn new(call: &AggregateCall, is_grouped: bool, pool: &Pool) -> SqlResult<Self> {
        let own = call.args.iter().map(Expr::ty).chain(call.order.iter().map(SortKey::ty));
        let types: Vec<_> = [GROUP].into_iter().chain(own).collect();
        let args_end = 1 + call.args.len();
        let collects = is_grouped && call.function.name.ends_with("_agg");
        let method = if collects || call.fold.is_some() || !call.order.is_empty() {
            let mut by = vec![(0, SortOptions::default())];
            by.extend((args_end..).zip(call.order.iter().map(options)));
            let sorter = Sorter::new(&types, &by, usize::MAX, pool)?;
            let last_arg = call.args.len();
            let counts = Vec::new();
            Method::Sorted(Box::new(SortedInput { sorter, rest: None, last_arg, counts }))
        } else {
            Method::Hashed(group_states(&call.function, types.get(1).copied())?)
        };
        let key = usize::from(!is_grouped)..args_end;
        let filter = || KeyFilter::new(Rule::DISTINCT, types, key, Threshold::WorkMem, pool);
        let distinct = call.distinct.then(filter).transpose()?.map(Box::new);
        Ok(CallState { distinct, method, is_grouped, held: pool.reserve() })
    }

    /// Returns the memory that cannot spill on its own.
    pub(super) fn bytes(&self) -> usize {
        self.held.bytes()
    }

    pub(super) fn grow(&mut self, groups: usize) -> SqlResult<()> {
        let Method::Hashed(states) = &mut self.method else { return Ok(()) };
        states.grow(groups);
        self.held.set(states.bytes())
    }

    /// Adds arguments and sort keys to their groups. Skips rows whose group is [`NONE`].
    pub(super) async fn add(
        &mut self,
        values: &Batch,
        groups: Vec<u32>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<()> {
        if let (Method::Hashed(states), None) = (&mut self.method, &self.distinct)
            && !groups.contains(&NONE)
        {
            states.add(values, &groups, ctx)?;
            let bytes = states.bytes();
            return self.reserve(bytes, ctx);
        }
        let groups = UInt32Array::from(groups);
        let rows = values.project(0..0).with_column(GROUP, Arc::new(groups.clone()));
        let rows = rows.zip(values.clone()).retain(|row| groups.value(row) != NONE)?;
        let rows = match (rows, &mut self.distinct) {
            (Some(rows), Some(distinct)) => distinct.push(rows, ctx).await?,
            (rows, _) => rows,
        };
        let Some(rows) = rows else { return Ok(()) };
        self.accept(rows, ctx).await
    }

    fn reserve(&mut self, bytes: usize, ctx: &EvalContext<'_>) -> SqlResult<()> {
        if !self.is_grouped {
            ctx.memory.check_value(bytes)?;
        }
        self.held.set(bytes)
    }

    async fn accept(&mut self, rows: Batch, ctx: &EvalContext<'_>) -> SqlResult<()> {
        match &mut self.method {
            Method::Hashed(states) => {
                states.add(&rows.project(1..rows.types().len()), groups_of(&rows), ctx)?;
                let bytes = states.bytes();
                self.reserve(bytes, ctx)
            }
            Method::Sorted(input) => {
                input.count(&rows);
                self.held.set(size_of_val(input.counts.as_slice()))?;
                input.sorter.push(rows, ctx).await
            }
        }
    }

    /// Adds the distinct arguments that had spilled.
    pub(super) async fn end_input(&mut self, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let Some(mut distinct) = self.distinct.take() else { return Ok(()) };
        while let Some(rows) = distinct.drain(ctx).await? {
            self.accept(rows, ctx).await?;
        }
        Ok(())
    }

    /// Returns the states, unless the call computes one group at a time.
    pub(super) fn states(&self) -> Option<&dyn GroupStates> {
        if let Method::Hashed(states) = &self.method { Some(&**states) } else { None }
    }

    /// Returns a group's result. Called for every group, in ascending order.
    pub(super) async fn finish(
        &mut self,
        call: &AggregateCall,
        group: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<Datum> {
        match &mut self.method {
            Method::Hashed(states) => {
                let value = states.finish(group, &run.ctx.eval)?;
                self.held.set(states.bytes())?;
                Ok(value)
            }
            Method::Sorted(input) => Box::pin(input.aggregate(call, group, run)).await,
        }
    }
}

impl SortedInput {
    fn count(&mut self, rows: &Batch) {
        let nulls = rows.columns()[self.last_arg].nulls();
        for (row, group) in groups_of(rows).iter().enumerate() {
            let group = *group as usize;
            self.counts.resize(self.counts.len().max(group + 1), 0);
            self.counts[group] += usize::from(nulls.is_none_or(|nulls| nulls.is_valid(row)));
        }
    }

    async fn aggregate(
        &mut self,
        call: &AggregateCall,
        group: usize,
        run: &mut Run<'_>,
    ) -> SqlResult<Datum> {
        let ctx = &run.ctx.eval;
        let mut args = Vec::new();
        let scratch = ctx.memory.scratch();
        if let Some(fold) = &call.fold {
            let mut state = State::start(fold, run).await?;
            while self.read(call, group, &mut args, ctx).await? {
                state.add(fold, &args, run).await?;
                ctx.memory.set_scratch(scratch);
            }
            return state.value(fold, run).await;
        }
        let mut state = constructor(&call.function)?();
        let mut held = ctx.memory.reserve();
        state.expect_values(self.counts.get(group).copied().unwrap_or(0));
        while self.read(call, group, &mut args, ctx).await? {
            state.add(ctx, &args)?;
            ctx.memory.set_scratch(scratch);
            ctx.memory.check_value(state.held())?;
            held.set(state.held())?;
        }
        state.finish(ctx)
    }

    /// Reads the group's next arguments. Returns false at the end of the group.
    async fn read(
        &mut self,
        call: &AggregateCall,
        group: usize,
        args: &mut Vec<Datum>,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<bool> {
        loop {
            if self.rest.as_ref().is_none_or(|(rows, done)| *done == rows.len()) {
                self.rest = Box::pin(self.sorter.next(ctx)).await?.map(|rows| (rows, 0));
            }
            let Some((rows, done)) = &mut self.rest else { return Ok(false) };
            if groups_of(rows)[*done] as usize != group {
                return Ok(false);
            }
            ctx.interrupt.spend(1)?;
            rows.read_into(*done, 1..1 + call.args.len(), args)?;
            *done += 1;
            if !call.function.strict || !args.iter().any(Datum::is_null) {
                return Ok(true);
            }
        }
    }
}

fn groups_of(rows: &Batch) -> &[u32] {
    rows.columns()[0].as_primitive::<UInt32Type>().values()
}
