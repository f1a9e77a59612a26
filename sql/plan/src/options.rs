//! The settings and hints that steer the optimizer.

/// A method that the optimizer can be told to avoid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PlanMethod {
    /// Reading a whole table.
    TableScan,
    /// Finding rows by an index.
    IndexScan,
    /// A join that looks its right side up.
    LookupJoin,
    /// A hash join.
    HashJoin,
    /// A merge join.
    MergeJoin,
    /// A sort of all rows.
    Sort,
    /// A sort of the ties of a partly ordered input.
    IncrementalSort,
    /// Joining tables in another order than the written one.
    JoinReordering,
}

/// `plan_cache_mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum PlanCacheMode {
    /// One plan for each class of parameter values.
    #[default]
    Auto,
    /// One plan for all values.
    Generic,
    /// A new plan for each execution.
    Custom,
}

/// The options of one statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanOptions {
    /// Identifies all of the session's planner settings and hints. Zero for the defaults.
    pub stamp: u64,
    /// The time of planning in microseconds since 2000, for estimates of conditions on `now()`.
    pub time: Option<i64>,
    /// Rows satisfy their CHECK constraints. The queries that validate them must not assume that.
    pub trusts_checks: bool,
    /// A wait for a row lock does not fail the transaction merely because the row's index entry has
    /// changed meanwhile. False in a SERIALIZABLE block.
    pub tolerates_stale_entries: bool,
    /// Set by the optimizer if that has decided between two plans.
    pub depends_on_tolerance: bool,
    /// Whether plans depend on parameter values.
    pub mode: PlanCacheMode,
    /// The methods that the session's settings turn off.
    pub disabled: Vec<PlanMethod>,
    /// The methods that the statement's hints turn off.
    pub avoided: Vec<PlanMethod>,
    /// Names of indexes, with true to prefer the index and false to avoid it.
    pub indexes: Vec<(String, bool)>,
    /// The statement's hints as written.
    pub hints: Vec<String>,
}
