//! The joins of a program. All keep the order of their left rows, and then that of the right.

use sql_plan::{Expr, JoinKind, Node, node};
use sql_values::memory::row_bytes;
use sql_values::types::Datum;

use super::compile::Note;
use super::frame::{Demand, Frame, Sink, Step, Stop};
use super::index_read::IndexRead;
use super::rows::RowList;

/// The most pairs that a join without an index compares.
const MAX_PAIRS: usize = 2_048;

/// Turns the candidate pairs of any join but a full one into its rows.
struct Pairs<'p> {
    kind: JoinKind,
    /// Over the left slots followed by the right.
    condition: Option<&'p Expr>,
}

impl Pairs<'_> {
    /// Appends the results for one left row.
    fn add<'r>(
        &self,
        left: &[Datum],
        candidates: impl Iterator<Item = &'r [Datum]>,
        out: &mut RowList,
        frame: &mut Frame<'_>,
    ) -> Step<()> {
        let keeps_pairs = matches!(self.kind, JoinKind::Inner | JoinKind::Left);
        let mut is_matched = false;
        let width = out.width();
        for right in candidates {
            let len = out.len();
            let values = out.begin_row();
            let start = values.len();
            values.extend_from_slice(left);
            values.extend_from_slice(right);
            frame.spend(1)?;
            let holds = self.condition.map_or(Ok(true), |it| frame.holds(it, &values[start..]));
            match holds {
                Ok(true) if keeps_pairs => frame.charge(row_bytes(&values[start..]))?,
                _ => out.truncate(len),
            }
            is_matched |= holds?;
            if is_matched && !keeps_pairs {
                break;
            }
        }
        if let (JoinKind::Semi, true) | (JoinKind::Left | JoinKind::Anti, false) =
            (self.kind, is_matched)
        {
            frame.charge(width * size_of::<Datum>())?;
            let values = out.begin_row();
            values.extend_from_slice(left);
            values.resize(values.len() + width - left.len(), Datum::Null);
        }
        Ok(())
    }

    /// Returns the left rows that are needed for `demand` results.
    fn left_demand(&self, demand: Demand) -> Demand {
        if self.kind == JoinKind::Left { demand } else { demand.before_filter() }
    }
}

/// Returns the inner rows that an Apply needs for each of its rows.
pub(super) fn inner_demand(apply: &node::Apply) -> Demand {
    match (apply.kind, &apply.condition) {
        (JoinKind::Semi | JoinKind::Anti, None) => Demand::First(1),
        _ => Demand::All,
    }
}

impl Frame<'_> {
    fn join_output(&self, node: &Node, rows: usize) -> Step<RowList> {
        let Some(Note::Width(width)) = self.note(node) else { return Err(Stop::Unevaluated) };
        Ok(RowList::with_capacity(*width, rows))
    }

    /// Runs the inner plan for each left row.
    pub(super) fn apply(
        &mut self,
        node: &Node,
        apply: &node::Apply,
        demand: Demand,
        sink: Sink<'_>,
    ) -> Step<bool> {
        let pairs = Pairs { kind: apply.kind, condition: apply.condition.as_ref() };
        let read = IndexRead::of(&apply.inner, self).filter(|_| self.row_counts.is_none());
        self.rows(&apply.input, pairs.left_demand(demand), &mut |left, frame| {
            let mut out = frame.join_output(node, left.len())?;
            let mut found = read.as_ref().map_or(Ok(None), |read| read.look_up(&left, frame))?;
            frame.each(left.len(), |at, frame| {
                let right = frame.with_outer(left.row(at), |frame| match (&read, &mut found) {
                    (Some(read), Some(found)) => read.row(&[], found[at].take(), frame),
                    _ => frame.collect(&apply.inner, inner_demand(apply)),
                })?;
                pairs.add(left.row(at), right.iter(), &mut out, frame)
            })?;
            sink(out, frame)
        })
    }

    /// Joins the rows whose keys are equal and not NULL.
    pub(super) fn join(
        &mut self,
        node: &Node,
        join: &node::Join,
        demand: Demand,
        sink: Sink<'_>,
    ) -> Step<bool> {
        let pairs = Pairs { kind: join.kind, condition: join.condition.as_ref() };
        let mut built = None;
        let mut compared = 0;
        let mut has_left = false;
        let more = self.rows(&join.left, pairs.left_demand(demand), &mut |left, frame| {
            has_left = true;
            if built.is_none() {
                let right = frame.collect(&join.right, Demand::All)?;
                built = Some((frame.project(join.equal.iter().map(|it| &it.1), &right)?, right));
            }
            let (keys, right) = built.as_ref().ok_or(Stop::Unevaluated)?;
            compared += left.len() * right.len();
            if compared > MAX_PAIRS {
                return Err(Stop::Many);
            }
            let probes = frame.project(join.equal.iter().map(|it| &it.0), &left)?;
            let mut out = frame.join_output(node, left.len())?;
            frame.each(left.len(), |at, frame| {
                frame.spend(right.len())?;
                let is_equal = |other: &usize| {
                    let mut sides = probes.row(at).iter().zip(keys.row(*other)).zip(&join.equal);
                    sides.all(|((a, b), (key, _))| {
                        !a.is_null() && !b.is_null() && key.ty().compare(a, b).is_eq()
                    })
                };
                let candidates = (0..right.len()).filter(is_equal).map(|other| right.row(other));
                pairs.add(left.row(at), candidates, &mut out, frame)
            })?;
            sink(out, frame)
        });
        // The right side does not depend on the left, so their reads share a round.
        if matches!(more, Err(Stop::Blocked)) && !has_left {
            self.collect(&join.right, Demand::All)?;
        }
        more
    }
}
