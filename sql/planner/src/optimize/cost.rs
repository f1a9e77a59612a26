//! The cost model. One unit is roughly a microsecond; only the ratios matter.

use sql_plan::JoinKind;

/// One request to a leaseholder, which may be on another node.
pub(super) const ROUND_TRIP: f64 = 50.0;
/// Positioning an iterator at the start of a span.
pub(super) const SEEK: f64 = 15.0;
/// Reading one key by a batched point lookup.
pub(super) const FETCH: f64 = 5.0;
/// Reading the next row of a primary index, including its share of a page's round trip.
pub(super) const SCAN_ROW: f64 = 0.7;
/// Reading the next entry of a secondary index.
pub(super) const SCAN_ENTRY: f64 = 0.6;
/// Reading a row of a long scan, which the column cache usually has.
pub(super) const CACHED_ROW: f64 = 0.03;
/// Added for reading a whole index, which conflicts with every writer and grows with the table.
pub(super) const FULL_SCAN: f64 = 2_500.0;
/// Added for locking the rows of a scan that a join's keys could have narrowed. It pays for a batch
/// of lookups, because a client's list is often larger than its estimate.
pub(super) const LOCKING_SCAN: f64 = 10_000.0;
/// Added instead if that scan is open-ended, or is joined to rows claimed from a queue. It pays for
/// any practical number of lookups.
pub(super) const OPEN_LOCKING_SCAN: f64 = 1e9;
/// Added for a method that a setting or a hint turns off.
pub(super) const DISABLED: f64 = 1e10;
/// Generating one object's rows of a system table.
pub(super) const CATALOG_LOOKUP: f64 = 20.0;
/// Evaluating one operator, comparing two rows, or passing a row on.
pub(super) const OPERATION: f64 = 0.02;
/// Adding a row to a hash table.
pub(super) const HASH_ROW: f64 = 0.15;
/// Searching a hash table.
const PROBE_ROW: f64 = 0.03;
/// Starting an inner plan for one outer row.
const RESTART: f64 = 5.0;
/// The number of lookups that typically share a request.
const LOOKUPS_PER_REQUEST: f64 = 100.0;
/// Matching rows are rarely spread evenly, so a plan that stops early is assumed to read this many
/// times its proportional share.
pub(super) const EARLY_STOP_MARGIN: f64 = 2.0;
/// Keeps products of estimates finite.
const MAX_ESTIMATE: f64 = 1e30;

/// Keeps a row count finite and at least one. With zero rows, all plans above would look free.
pub(super) fn clamp_rows(rows: f64) -> f64 {
    if rows >= 1.0 { rows.min(MAX_ESTIMATE) } else { 1.0 }
}

/// Returns the part of a plan with `rows` rows that runs before it has produced `wanted` of them.
pub(super) fn fraction(wanted: Option<f64>, rows: f64) -> f64 {
    wanted.map_or(1.0, |wanted| (EARLY_STOP_MARGIN * wanted / rows).min(1.0))
}

/// The row count and cost of one execution of a plan.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) rows: f64,
    /// The cost before the first row.
    pub(super) startup: f64,
    /// The further cost of all rows.
    pub(super) run: f64,
}

impl Cost {
    pub(super) fn new(rows: f64, startup: f64, run: f64) -> Cost {
        let startup = startup.min(MAX_ESTIMATE);
        let run = run.min(MAX_ESTIMATE);
        Cost { rows: clamp_rows(rows), startup, run }
    }

    pub(super) fn total(self) -> f64 {
        self.up_to(1.0)
    }

    /// Returns the cost of a fraction of the rows.
    pub(super) fn up_to(self, fraction: f64) -> f64 {
        self.startup + self.run * fraction
    }

    /// Adds an operator that streams its input and yields `rows`.
    pub(super) fn streaming(self, per_row: f64, rows: f64) -> Cost {
        Cost::new(rows, self.startup, self.run + self.rows * per_row)
    }

    /// Adds an operator that reads its whole input before it yields `rows`.
    pub(super) fn blocking(self, per_row: f64, rows: f64) -> Cost {
        Cost::new(rows, self.total() + self.rows * per_row, rows * OPERATION)
    }

    /// Adds a sort that keeps the first `limit` rows.
    pub(super) fn sorted(self, limit: Option<f64>) -> Cost {
        let kept = limit.map_or(self.rows, |limit| limit.min(self.rows));
        self.blocking(OPERATION * (kept + 1.0).log2(), self.rows)
    }

    /// Adds a join that buffers `build` and streams this input.
    pub(super) fn hash_join(self, build: Cost, has_keys: bool, rows: f64) -> Cost {
        let per_row = if has_keys { PROBE_ROW } else { build.rows * PROBE_ROW };
        let startup = self.startup + build.total() + build.rows * HASH_ROW;
        Cost::new(rows, startup, self.run + self.rows * per_row + rows * OPERATION)
    }

    /// Adds a left, semi or anti join that buffers this input and streams `right`.
    pub(super) fn build_left_join(self, right: Cost, rows: f64) -> Cost {
        right.hash_join(self, true, rows).blocking(0.0, rows)
    }

    pub(super) fn merge_join(self, right: Cost, rows: f64) -> Cost {
        let run = self.run + right.run + (self.rows + right.rows + rows) * OPERATION;
        Cost::new(rows, self.startup + right.startup, run)
    }

    /// Adds a join that runs `inner` for each row.
    pub(super) fn apply(self, kind: JoinKind, inner: Cost, is_batched: bool, rows: f64) -> Cost {
        let wanted = matches!(kind, JoinKind::Semi | JoinKind::Anti).then_some(1.0);
        let reading = (inner.run * fraction(wanted, inner.rows)).max(inner.run.min(SEEK));
        let starting = match is_batched {
            true => inner.startup / LOOKUPS_PER_REQUEST,
            false => inner.startup + RESTART,
        };
        let run = self.run + self.rows * (starting + reading) + rows * OPERATION;
        Cost::new(rows, self.startup + inner.startup, run)
    }
}
