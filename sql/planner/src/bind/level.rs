//! A query while it is bound: which clause is under way, and what has been found that is computed apart from its expressions.

use sql_catalog::function::Function;
use sql_plan::{AggregateCall, Expr, Frame, SortKey};
use sql_values::types::SqlType;

use super::scope::Scope;

/// Where an expression stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Clause {
    From,
    On,
    Where,
    GroupBy,
    Select,
    Having,
    OrderBy,
    DistinctOn,
    /// PARTITION BY and ORDER BY of a window.
    Window,
    /// The distance of a frame's end, by its name in errors.
    Frame(&'static str),
    Limit,
    Values,
    /// VALUES of one row that is inserted: functions may make several of it.
    InsertedRow,
    /// Of MERGE.
    When,
    Set,
    Returning,
    Check,
    Default,
    Generated,
    Index,
    PartitionKey,
    /// WHEN of a trigger.
    Trigger,
    Function,
    Execute,
}

impl Clause {
    /// As error messages name it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Clause::From => "FROM",
            Clause::On => "JOIN conditions",
            Clause::Where => "WHERE",
            Clause::GroupBy => "GROUP BY",
            Clause::Select => "SELECT",
            Clause::Having => "HAVING",
            Clause::OrderBy => "ORDER BY",
            Clause::DistinctOn => "DISTINCT ON",
            Clause::Window => "window definitions",
            Clause::Frame(name) => name,
            Clause::Limit => "LIMIT",
            Clause::Values | Clause::InsertedRow => "VALUES",
            Clause::When => "MERGE WHEN conditions",
            Clause::Set => "UPDATE",
            Clause::Returning => "RETURNING",
            Clause::Check => "check constraints",
            Clause::Default => "DEFAULT expressions",
            Clause::Generated => "column generation expressions",
            Clause::Index => "index expressions",
            Clause::PartitionKey => "partition key expressions",
            Clause::Trigger => "trigger WHEN conditions",
            Clause::Function => "functions in FROM",
            Clause::Execute => "EXECUTE parameters",
        }
    }

    /// True iff aggregates may stand there.
    pub(crate) fn aggregates(self) -> bool {
        matches!(
            self,
            Clause::Select | Clause::Having | Clause::OrderBy | Clause::DistinctOn | Clause::Window
        )
    }

    /// True iff an expression there that is also in the select list is that one.
    pub(crate) fn repeats(self) -> bool {
        matches!(self, Clause::OrderBy | Clause::DistinctOn | Clause::GroupBy)
    }
}

/// A query while it is bound.
#[derive(Clone, Debug)]
pub(crate) struct Level {
    pub(crate) scope: Scope,
    pub(crate) clause: Clause,
    /// Its aggregates so far; they stand in expressions as slots from [`AGGREGATES`].
    pub(crate) aggregates: Vec<AggregateCall>,
    /// Where they stand.
    pub(crate) aggregate_places: Vec<Option<u32>>,
    /// Its set-returning functions, as slots from [`SETS`].
    pub(crate) sets: Vec<SetOf>,
    /// Its window functions with their windows, as slots from [`WINDOWS`].
    pub(crate) windows: Vec<(Window, AggregateCall)>,
    /// Windows of its WINDOW clause.
    pub(crate) named_windows: Vec<NamedWindow>,
    /// What aggregates take once for a group: it must follow from what is grouped by.
    pub(crate) direct: Vec<Expr>,
    /// The arguments of its calls of GROUPING, as slots from [`GROUPINGS`].
    pub(crate) groupings: Vec<Vec<(Expr, Option<u32>)>>,
    /// Something of its own is compared within a subquery: the left side of `x < ANY (SELECT …)`.
    pub(crate) reaches_in: bool,
    /// An aggregate's arguments are being bound.
    pub(crate) in_aggregate: bool,
    /// Those of a window function are.
    pub(crate) in_window: bool,
    /// The form whose parts are being bound, if not all of them are evaluated for every row.
    pub(crate) lazy: Option<&'static str>,
    /// Columns read outside of aggregates, for the place of an error.
    pub(crate) reads: Vec<(usize, String, Option<u32>)>,
    /// Names here are not seen further in (a WITH query is bound where it is used).
    pub(crate) closed: bool,
    /// They are those of parts of FROM before a join, which only LATERAL parts see.
    pub(crate) is_before: bool,
}

/// Slots from here on are a query's aggregates, until they have their place.
pub(crate) const AGGREGATES: usize = 1 << 40;
/// Slots from here on are set-returning functions.
pub(crate) const SETS: usize = 1 << 41;
/// Slots from here on are window functions.
pub(crate) const WINDOWS: usize = 1 << 42;
/// Slots from here on are calls of GROUPING.
pub(crate) const GROUPINGS: usize = 1 << 43;

impl Level {
    /// True iff an expression names one of its columns, be it as an argument of an aggregate or the like.
    pub(crate) fn is_read_by(&self, expr: &Expr) -> bool {
        let reads = |expr: &Expr| self.is_read_by(expr);
        let call_reads = |call: &AggregateCall| {
            let keys = call.order.iter().map(|key| &key.expr);
            call.args.iter().chain(&call.filter).chain(keys).any(reads)
        };
        expr.slots().into_iter().any(|slot| match slot {
            AGGREGATES..SETS => self.aggregates.get(slot - AGGREGATES).is_none_or(call_reads),
            SETS..WINDOWS => {
                self.sets.get(slot - SETS).is_none_or(|set| set.args.iter().any(reads))
            }
            WINDOWS..GROUPINGS => {
                self.windows.get(slot - WINDOWS).is_none_or(|(_, call)| call_reads(call))
            }
            _ => true,
        })
    }

    pub(crate) fn new(scope: Scope, clause: Clause) -> Self {
        Level {
            scope,
            clause,
            aggregates: Vec::new(),
            aggregate_places: Vec::new(),
            sets: Vec::new(),
            windows: Vec::new(),
            named_windows: Vec::new(),
            direct: Vec::new(),
            groupings: Vec::new(),
            reaches_in: false,
            in_aggregate: false,
            in_window: false,
            lazy: None,
            reads: Vec::new(),
            closed: false,
            is_before: false,
        }
    }
}

/// A call of such a function, with the type of its rows.
#[derive(Clone, Debug)]
pub(crate) struct SetOf {
    pub(crate) function: &'static Function,
    pub(crate) args: Vec<Expr>,
    pub(crate) ty: SqlType,
    /// Its slot, once it has one.
    pub(crate) place: Option<usize>,
}

/// What OVER or WINDOW says.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Window {
    pub(crate) partition: Vec<Expr>,
    pub(crate) order: Vec<SortKey>,
    pub(crate) frame: Frame,
}

/// A window of the WINDOW clause.
#[derive(Clone, Debug)]
pub(crate) struct NamedWindow {
    pub(crate) name: String,
    pub(crate) window: Window,
    /// Its frame is written.
    pub(crate) has_frame: bool,
}

impl Window {
    /// Its expressions, to change them.
    pub(crate) fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let order = self.order.iter_mut().map(|key| &mut key.expr);
        self.partition.iter_mut().chain(order).chain(self.frame.offsets_mut())
    }

    /// In which order it takes its rows: those of a partition one after the other.
    pub(crate) fn sort_keys(&self) -> Vec<SortKey> {
        let key =
            |expr: &Expr| SortKey { expr: expr.clone(), descending: false, nulls_first: false };
        self.partition.iter().map(key).chain(self.order.iter().cloned()).collect()
    }
}
