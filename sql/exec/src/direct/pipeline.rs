//! Runs the steps of a short query: a source, the steps that take its rows page by page, a limit
//! that stops it, and the steps that follow.

use sql_plan::Expr;
use sql_values::stack::GrowStack;

use super::frame::{Frame, Step, Stop};
use super::index_read::{Demand, IndexRead};
use super::join::Pairs;
use super::reduce::{Aggregate, Keys};
use super::rows::RowList;

pub(super) enum Source {
    Scan(Box<IndexRead>),
    /// Rows of expressions, and their width.
    Values(Vec<Vec<Expr>>, usize),
}

/// LIMIT and OFFSET.
pub(super) struct Limit {
    pub(super) limit: Option<Expr>,
    pub(super) offset: Option<Expr>,
}

impl Limit {
    /// Returns the numbers of rows to skip and to keep.
    fn counts(&self, frame: &mut Frame<'_>) -> Step<(usize, usize)> {
        let skip = frame.bound(self.offset.as_ref())?.unwrap_or(0);
        Ok((skip, frame.bound(self.limit.as_ref())?.unwrap_or(usize::MAX)))
    }
}

pub(super) enum Stage {
    Filter(Expr),
    Project(Vec<Expr>),
    /// A join that reads an index for all its left rows together.
    Lookup(Pairs, Box<IndexRead>),
    /// A join that runs a pipeline for each left row.
    Apply(Pairs, Box<Pipeline>),
    /// A join with an independent input, and the keys of both sides.
    Join(Pairs, Box<Pipeline>, [Vec<Expr>; 2]),
    /// The keys, and the number of rows to keep.
    Sort(Keys, Option<Expr>),
    Distinct(Keys),
    Aggregate(Aggregate),
    Limit(Limit),
}

impl Stage {
    /// True if it can take its input in several parts.
    pub(super) fn is_paged(&self) -> bool {
        matches!(self, Stage::Filter(_) | Stage::Project(_) | Stage::Lookup(..) | Stage::Apply(..))
    }

    fn is_projection(&self) -> bool {
        matches!(self, Stage::Project(_))
    }

    async fn run(&self, mut rows: RowList, frame: &mut Frame<'_>) -> Step<RowList> {
        match self {
            Stage::Filter(condition) => frame.filter(condition, &mut rows, &mut []).await?,
            Stage::Project(exprs) => return frame.project(exprs, &rows).await,
            Stage::Lookup(pairs, _) | Stage::Apply(pairs, _) | Stage::Join(pairs, ..)
                if rows.is_empty() =>
            {
                return Ok(RowList::with_capacity(pairs.width, 0));
            }
            Stage::Lookup(pairs, read) => return Box::pin(pairs.look_up(&rows, read, frame)).await,
            Stage::Apply(pairs, inner) => return apply(pairs, &rows, inner, frame).await,
            Stage::Join(pairs, right, [left_keys, right_keys]) => {
                let right = right.run_nested(None, frame).await?;
                return pairs.compare((&rows, left_keys), (&right, right_keys), frame).await;
            }
            Stage::Sort(keys, limit) => {
                let limit = frame.bound(limit.as_ref())?.unwrap_or(usize::MAX);
                return keys.sorted(rows, limit, frame).await;
            }
            Stage::Distinct(keys) => return keys.distinct(rows, frame).await,
            Stage::Aggregate(aggregate) => return Box::pin(aggregate.run(&rows, frame)).await,
            Stage::Limit(limit) => {
                let (skip, keep) = limit.counts(frame)?;
                rows.skip(skip);
                rows.truncate(keep);
            }
        }
        Ok(rows)
    }
}

/// Runs `inner` for each left row.
async fn apply(
    pairs: &Pairs,
    left: &RowList,
    inner: &Pipeline,
    frame: &mut Frame<'_>,
) -> Step<RowList> {
    // Each run may be a round trip, and the operators read for many rows in one.
    if left.len() > 1 && !frame.txn.is_on_single_node() {
        return Err(Stop::Many);
    }
    let mut out = RowList::with_capacity(pairs.width, left.len());
    for at in 0..left.len() {
        frame.outer.push(left.row(at).to_vec());
        let right = inner.run_nested(pairs.needs_one().then_some(1), frame).await?;
        frame.outer.pop();
        pairs.add(left.row(at), right.iter(), &mut out, frame)?;
    }
    Ok(out)
}

pub(super) struct Pipeline {
    pub(super) source: Source,
    pub(super) paged: Vec<Stage>,
    pub(super) limit: Option<Limit>,
    pub(super) rest: Vec<Stage>,
}

impl Pipeline {
    /// Returns all rows, or at least the first `wanted`.
    pub(super) async fn run(&self, wanted: Option<usize>, frame: &mut Frame<'_>) -> Step<RowList> {
        frame.step(2).await?;
        let (mut skip, mut keep) = match &self.limit {
            Some(limit) => limit.counts(frame)?,
            None => (0, usize::MAX),
        };
        if let Some(wanted) = wanted.filter(|_| self.rest.iter().all(Stage::is_projection)) {
            keep = keep.min(wanted);
        }
        let (mut rows, mut cursor) = (RowList::with_capacity(0, 0), None);
        while rows.len() < keep {
            let mut page = match (&self.source, &mut cursor) {
                (Source::Scan(read), Some(cursor)) => Box::pin(read.page(cursor, frame)).await?,
                (Source::Scan(read), None) => match read.point_key(frame)? {
                    Some(key) => read.point(key, frame).await?,
                    None => {
                        let demand = match keep {
                            usize::MAX => Demand::All,
                            _ if self.paged.iter().all(Stage::is_projection) => {
                                Demand::First(keep.saturating_add(skip))
                            }
                            _ => Demand::Some,
                        };
                        if cursor.insert(read.open(demand, frame)?).is_done() {
                            break;
                        }
                        continue;
                    }
                },
                (Source::Values(exprs, width), _) => values(exprs, *width, frame)?,
            };
            for stage in &self.paged {
                page = stage.run(page, frame).await?;
            }
            skip -= page.skip(skip);
            page.truncate(keep - rows.len());
            rows.append(page);
            if cursor.as_ref().is_none_or(|cursor| cursor.is_done()) {
                break;
            }
            frame.step(1).await?;
        }
        for stage in &self.rest {
            rows = stage.run(rows, frame).await?;
        }
        Ok(rows)
    }

    fn run_nested<'f>(
        &'f self,
        wanted: Option<usize>,
        frame: &'f mut Frame<'_>,
    ) -> GrowStack<'f, Step<RowList>> {
        GrowStack::new(self.run(wanted, frame))
    }
}

fn values(exprs: &[Vec<Expr>], width: usize, frame: &mut Frame<'_>) -> Step<RowList> {
    frame.charge(exprs.len() * width * size_of::<sql_values::types::Datum>())?;
    let mut rows = RowList::with_capacity(width, exprs.len());
    for exprs in exprs {
        let row = rows.begin_row();
        for expr in exprs {
            row.push(frame.value(expr, &[])?);
        }
    }
    Ok(rows)
}
