//! Window frames.

use sql_catalog::function::Function;

use crate::Expr;

/// The rows from one bound to another, without those that are excluded.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// ROWS, RANGE or GROUPS.
    pub unit: FrameUnit,
    /// Where it begins.
    pub start: FrameBound,
    /// Where it ends.
    pub end: FrameBound,
    /// The EXCLUDE clause.
    pub exclude: FrameExclusion,
}

/// The unit of a frame offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameUnit {
    /// A number of rows.
    Rows,
    /// A difference in the single ORDER BY value. CURRENT ROW includes its peers.
    Range,
    /// A number of peer groups.
    Groups,
}

/// An end of a frame.
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    /// The start or end of the partition.
    Unbounded,
    /// CURRENT ROW.
    Current,
    /// An offset before the current row.
    Preceding(FrameOffset),
    /// An offset after the current row.
    Following(FrameOffset),
}

/// A frame offset.
#[derive(Clone, Debug, PartialEq)]
pub struct FrameOffset {
    /// The offset, a `bigint` for ROWS and GROUPS. Reads no slots and is evaluated once.
    pub value: Expr,
    /// For [`FrameUnit::Range`], the `in_range` function for the sort key and offset types.
    pub in_range: Option<&'static Function>,
}

/// The rows excluded from a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameExclusion {
    /// Nothing.
    None,
    /// The current row.
    CurrentRow,
    /// The current row and its peers.
    Group,
    /// The current row's peers, but not the row itself.
    Ties,
}

impl Frame {
    /// The default frame: from the partition start through the current row's peers.
    pub const DEFAULT: Frame = Frame {
        unit: FrameUnit::Range,
        start: FrameBound::Unbounded,
        end: FrameBound::Current,
        exclude: FrameExclusion::None,
    };

    /// Returns the offset expressions.
    pub fn offsets_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        [&mut self.start, &mut self.end].into_iter().filter_map(|bound| match bound {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => {
                Some(&mut offset.value)
            }
            FrameBound::Unbounded | FrameBound::Current => None,
        })
    }
}
