//! Describes a join in terms of its build and probe inputs.

use sql_plan::node::JoinMethod;
use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::error::SqlResult;
use sql_values::memory::Pool;

use crate::batch::Batch;
use crate::context::Run;
use crate::key_index::KeyIndex;
use crate::op::parts::Parts;
use crate::spill::pace;

/// Which rows of an input the join emits without a partner.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Alone {
    Never,
    Matched,
    Unmatched,
}

impl Alone {
    pub(super) fn emits(self, is_matched: bool) -> bool {
        self == if is_matched { Alone::Matched } else { Alone::Unmatched }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Build,
    Probe,
}

pub(super) struct Sides<'n> {
    pub(super) node: &'n node::Join,
    pub(super) build: &'n Node,
    pub(super) probe: &'n Node,
    pub(super) condition: Option<&'n Expr>,
    /// False for semi and anti joins.
    pub(super) emits_pairs: bool,
    pub(super) build_alone: Alone,
    pub(super) probe_alone: Alone,
    left: Side,
}

impl<'n> Sides<'n> {
    pub(super) fn of(node: &'n node::Join) -> Self {
        let (emits_pairs, left, right) = match node.kind {
            JoinKind::Inner => (true, Alone::Never, Alone::Never),
            JoinKind::Left => (true, Alone::Unmatched, Alone::Never),
            JoinKind::Full => (true, Alone::Unmatched, Alone::Unmatched),
            JoinKind::Semi => (false, Alone::Matched, Alone::Never),
            JoinKind::Anti => (false, Alone::Unmatched, Alone::Never),
        };
        let left = (&*node.left, left);
        let right = (&*node.right, right);
        let ((build, build_alone), (probe, probe_alone), left) = match node.method {
            JoinMethod::BuildLeft => (left, right, Side::Build),
            _ => (right, left, Side::Probe),
        };
        let condition = node.condition.as_ref();
        Sides { node, build, probe, condition, emits_pairs, build_alone, probe_alone, left }
    }

    pub(super) fn has_keys(&self) -> bool {
        !self.node.equal.is_empty()
    }

    /// Returns the probe slot and the build slot of each key that is a plain column on both sides.
    pub(super) fn key_slots(&self) -> impl Iterator<Item = (usize, usize)> {
        self.node.equal.iter().filter_map(|pair| {
            let (Expr::Slot(left, _), Expr::Slot(right, _)) = pair else { return None };
            Some(if self.left == Side::Probe { (*left, *right) } else { (*right, *left) })
        })
    }

    /// Returns the slots of one input that the join needs, if its consumer reads those of `read`.
    pub(super) fn input_slots(&self, side: Side, read: &[usize]) -> Vec<usize> {
        let width = self.node.left.types().len();
        let is_left = side == self.left;
        let joined = read.iter().copied().chain(self.condition.into_iter().flat_map(Expr::slots));
        let own = joined.filter_map(|at| match is_left {
            true => (at < width).then_some(at),
            false => at.checked_sub(width),
        });
        let keys = self.node.equal.iter().map(|(left, right)| if is_left { left } else { right });
        own.chain(keys.flat_map(Expr::slots)).collect()
    }

    /// Creates an index for the join's keys. In a nested loop, all rows have the same empty key.
    pub(super) fn new_index(&self, pool: &Pool) -> SqlResult<KeyIndex> {
        let types: Vec<_> = self.node.equal.iter().map(|(_, right)| right.ty()).collect();
        KeyIndex::new(&types, pool)
    }

    /// Combines the rows of both inputs in the order of the join's slots.
    pub(super) fn combine(&self, probe: Batch, build: Batch) -> Batch {
        if self.left == Side::Build { build.zip(probe) } else { probe.zip(build) }
    }

    /// Evaluates the keys of a batch in parts, and concatenates what `map` returns for the parts.
    pub(super) async fn map_keys<T>(
        &self,
        side: Side,
        batch: &Batch,
        run: &mut Run<'_>,
        mut map: impl FnMut(&Batch) -> SqlResult<Vec<T>>,
    ) -> SqlResult<Vec<T>> {
        pace(batch.len(), &run.ctx.eval).await?;
        let pairs = self.node.equal.iter();
        let exprs: Vec<&Expr> = pairs.map(|(a, b)| if side == self.left { a } else { b }).collect();
        let mut parts = Parts::new();
        let scratch = run.shared.pool.scratch();
        let mut mapped = Vec::with_capacity(batch.len());
        while let Some(part) = parts.next(batch, mapped.len(), exprs.iter().copied(), run).await? {
            mapped.extend(map(&part.values)?);
            // A key that is kept has its own reservation.
            run.shared.pool.set_scratch(scratch);
        }
        Ok(mapped)
    }
}
