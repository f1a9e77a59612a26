//! The joins of a short query. All keep the order of their left rows, and then that of the right.

use sql_plan::{Expr, JoinKind};
use sql_values::memory::row_bytes;
use sql_values::types::Datum;

use super::frame::{Frame, Step, Stop};
use super::index_read::IndexRead;
use super::rows::RowList;

/// The most pairs that a join without an index compares.
const MAX_PAIRS: usize = 2_048;

/// Turns the candidate pairs of any join but a full one into its rows.
pub(super) struct Pairs {
    pub(super) kind: JoinKind,
    /// Over the left slots followed by the right.
    pub(super) condition: Option<Expr>,
    /// The number of slots in the result.
    pub(super) width: usize,
}

impl Pairs {
    /// True if any one candidate decides about a left row.
    pub(super) fn needs_one(&self) -> bool {
        matches!(self.kind, JoinKind::Semi | JoinKind::Anti) && self.condition.is_none()
    }

    /// Appends the results for one left row.
    pub(super) fn add<'r>(
        &self,
        left: &[Datum],
        candidates: impl Iterator<Item = &'r [Datum]>,
        out: &mut RowList,
        frame: &mut Frame<'_>,
    ) -> Step<()> {
        let keeps_pairs = matches!(self.kind, JoinKind::Inner | JoinKind::Left);
        let mut is_matched = false;
        for right in candidates {
            let len = out.len();
            let values = out.begin_row();
            let start = values.len();
            values.extend_from_slice(left);
            values.extend_from_slice(right);
            frame.spend(1)?;
            let holds = match &self.condition {
                Some(condition) => frame.holds(condition, &values[start..])?,
                None => true,
            };
            is_matched |= holds;
            if holds && keeps_pairs {
                frame.charge(row_bytes(&values[start..]))?;
                continue;
            }
            out.truncate(len);
            if holds {
                break;
            }
        }
        if let (JoinKind::Semi, true) | (JoinKind::Left | JoinKind::Anti, false) =
            (self.kind, is_matched)
        {
            frame.charge(self.width * size_of::<Datum>())?;
            let values = out.begin_row();
            values.extend_from_slice(left);
            values.resize(values.len() + self.width - left.len(), Datum::Null);
        }
        Ok(())
    }

    /// Joins rows to those that an index has for them.
    pub(super) async fn look_up(
        &self,
        left: &RowList,
        read: &IndexRead,
        frame: &mut Frame<'_>,
    ) -> Step<RowList> {
        let (right, owners) = read.look_up(left, self.needs_one(), frame).await?;
        let (mut out, mut first) = (RowList::with_capacity(self.width, left.len()), 0);
        for at in 0..left.len() {
            frame.step(1).await?;
            let end = first + owners[first..].partition_point(|owner| *owner == at);
            self.add(left.row(at), right.slice(first..end), &mut out, frame)?;
            first = end;
        }
        Ok(out)
    }

    /// Joins the rows whose keys are equal and not NULL. Each side comes with its key expressions.
    pub(super) async fn compare(
        &self,
        (left, left_keys): (&RowList, &[Expr]),
        (right, right_keys): (&RowList, &[Expr]),
        frame: &mut Frame<'_>,
    ) -> Step<RowList> {
        if left.len() * right.len() > MAX_PAIRS {
            return Err(Stop::Many);
        }
        let types: Vec<_> = left_keys.iter().map(Expr::ty).collect();
        let probes = frame.project(left_keys, left).await?;
        let keys = frame.project(right_keys, right).await?;
        let mut out = RowList::with_capacity(self.width, left.len());
        for at in 0..left.len() {
            frame.step(right.len()).await?;
            let is_equal = |other: &usize| {
                let mut sides = probes.row(at).iter().zip(keys.row(*other)).zip(&types);
                sides.all(|((a, b), ty)| !a.is_null() && !b.is_null() && ty.compare(a, b).is_eq())
            };
            let candidates = (0..right.len()).filter(is_equal).map(|other| right.row(other));
            self.add(left.row(at), candidates, &mut out, frame)?;
        }
        Ok(out)
    }
}
