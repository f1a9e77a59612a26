//! Per-query binder state: the current clause, and the aggregate, window and set-returning calls
//! found so far.

use std::ops::{Deref, DerefMut};

use sql_catalog::function::FunctionRef;
use sql_plan::{AggregateCall, Expr, Frame, SortKey};
use sql_values::types::SqlType;

use super::scope::Scope;

/// The clause that contains an expression.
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
    /// A frame offset, with its name for errors.
    Frame(&'static str),
    Limit,
    Values,
    /// Single-row INSERT VALUES, which allows set-returning functions.
    InsertedRow,
    /// A MERGE WHEN condition.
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
    /// Returns the name used in error messages.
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

    /// Returns whether the clause allows aggregates.
    pub(crate) fn aggregates(self) -> bool {
        matches!(
            self,
            Clause::Select | Clause::Having | Clause::OrderBy | Clause::DistinctOn | Clause::Window
        )
    }

    /// Returns whether the clause reuses equal select list expressions.
    pub(crate) fn repeats(self) -> bool {
        matches!(self, Clause::OrderBy | Clause::DistinctOn | Clause::GroupBy)
    }
}

/// The state of one query level during binding.
#[derive(Clone, Debug)]
pub(crate) struct Level {
    pub(crate) scope: Scope,
    pub(crate) clause: Clause,
    /// Aggregates found so far, referenced by placeholder slots from [`AGGREGATES`].
    pub(crate) aggregates: Vec<AggregateCall>,
    /// The aggregates' source positions.
    pub(crate) aggregate_places: Vec<Option<u32>>,
    /// Hashes of the aggregates, which rule out most comparisons between them.
    pub(crate) aggregate_hashes: Vec<u64>,
    /// Its set-returning functions, as slots from [`SETS`].
    pub(crate) sets: Vec<SetOf>,
    /// Its window functions with their windows, as slots from [`WINDOWS`].
    pub(crate) windows: Vec<(Window, AggregateCall)>,
    /// Windows of its WINDOW clause.
    pub(crate) named_windows: Vec<NamedWindow>,
    /// Direct arguments of ordered-set aggregates, which may depend only on group keys.
    pub(crate) direct: Vec<Expr>,
    /// The arguments of its calls of GROUPING, as slots from [`GROUPINGS`].
    pub(crate) groupings: Vec<Vec<(Expr, Option<u32>)>>,
    /// True if the left side of `x < ANY (SELECT …)` was moved into its subquery.
    pub(crate) reaches_in: bool,
    /// An aggregate's arguments are being bound.
    pub(crate) in_aggregate: bool,
    /// A window function's arguments are being bound.
    pub(crate) in_window: bool,
    /// The enclosing lazily evaluated construct, such as CASE.
    pub(crate) lazy: Option<&'static str>,
    /// Columns read outside aggregates, with positions for grouping errors.
    pub(crate) reads: Vec<(usize, String, Option<u32>)>,
    /// Hides this level's names from inner levels, as when a CTE is bound at its reference.
    pub(crate) closed: bool,
    /// The scope holds the FROM items preceding a join, visible only to LATERAL items.
    pub(crate) is_before: bool,
    /// The clauses of a SELECT, which expands its virtual columns after it has checked the grouping.
    pub(crate) may_group: bool,
}

/// The queries that are being bound, with the innermost last.
#[derive(Clone, Default)]
pub(crate) struct Levels(Vec<Level>);

impl Levels {
    /// Counts the calls whose result a later, equal call shares.
    pub(super) fn shared_calls(&self) -> usize {
        let count = |level: &Level| {
            level.aggregates.len() + level.windows.len() + level.sets.len() + level.groupings.len()
        };
        self.iter().map(count).sum()
    }
}

impl Deref for Levels {
    type Target = Vec<Level>;

    fn deref(&self) -> &Vec<Level> {
        &self.0
    }
}

impl DerefMut for Levels {
    fn deref_mut(&mut self) -> &mut Vec<Level> {
        &mut self.0
    }
}

/// The first placeholder slot for aggregates.
pub(crate) const AGGREGATES: usize = 1 << 40;
/// The first placeholder slot for set-returning calls.
pub(crate) const SETS: usize = 1 << 41;
/// The first placeholder slot for window calls.
pub(crate) const WINDOWS: usize = 1 << 42;
/// The first placeholder slot for GROUPING calls.
pub(crate) const GROUPINGS: usize = 1 << 43;
/// The first placeholder slot for volatile direct arguments. It occurs only within aggregates.
pub(crate) const DIRECT_ARGUMENTS: usize = 1 << 44;

impl Level {
    /// Returns whether `expr` reads a column of this level, including through placeholder calls.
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
            aggregate_hashes: Vec::new(),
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
            may_group: false,
        }
    }
}

/// A set-returning call and its result type.
#[derive(Clone, Debug)]
pub(crate) struct SetOf {
    pub(crate) function: FunctionRef,
    pub(crate) args: Vec<Expr>,
    pub(crate) ty: SqlType,
    /// Its slot, once it has one.
    pub(crate) place: Option<usize>,
}

/// A bound window definition.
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
    /// True if it has an explicit frame clause.
    pub(crate) has_frame: bool,
}

impl Window {
    /// Returns mutable references to the window's expressions.
    pub(crate) fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let order = self.order.iter_mut().map(|key| &mut key.expr);
        self.partition.iter_mut().chain(order).chain(self.frame.offsets_mut())
    }

    /// Returns the required input order: partition keys, then ORDER BY keys.
    pub(crate) fn sort_keys(&self) -> Vec<SortKey> {
        let key = |expr: &Expr| SortKey::of(expr.clone(), false);
        self.partition.iter().map(key).chain(self.order.iter().cloned()).collect()
    }
}
