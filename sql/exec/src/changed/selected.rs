//! Locks the rows that a scan has selected by its filter, and tests those again that have changed.

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_plan::{Expr, RowLock, node};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::rows::{Row, Rows, RowsBuilder};

use super::outcome::Outcome;
use super::{locking, moves, scan};
use crate::context::Run;

/// The rows of one page of a scan.
pub(crate) struct Selected<'n> {
    scan: &'n node::Scan,
    lock: RowLock,
    /// The last tested value of each key, with the result. A volatile filter runs once per version.
    /// Under a pure filter, a key enters only when it matches.
    tested: BTreeMap<Bytes, (Bytes, bool)>,
    /// Whether the filter is pure, once a row has failed it.
    is_pure: Option<bool>,
}

impl<'n> Selected<'n> {
    pub(crate) fn new(scan: &'n node::Scan, lock: RowLock) -> Self {
        Selected { scan, lock, tested: BTreeMap::new(), is_pure: None }
    }

    /// Locks and reads keys whose rows have matched in a read at `read_ts`.
    pub(crate) async fn lock(
        &mut self,
        keys: Vec<Bytes>,
        read_ts: Timestamp,
        run: &mut Run<'_>,
    ) -> SqlResult<Rows> {
        let batch = moves::begin_batch(self.lock, run);
        let values = locking::seen_keys(&keys, (self.lock, batch), run).await?;
        let tested = |key: &Bytes| self.tested.get(key).map(|(old, _)| old);
        let mut pairs = keys.iter().zip(&values);
        if run.txn.read_ts() == read_ts && pairs.all(|(key, value)| tested(key) == value.as_ref()) {
            return Ok(locking::found(keys, values));
        }
        for (key, value) in keys.iter().zip(&values) {
            run.shared.superseded.note(key, tested(key).map(|old| &old[..]), value.as_deref());
        }
        if let Some(batch) = batch.filter(|_| !run.txn.reads().has_snapshot) {
            let unused = self.unmatched(&keys, &values, run).await?;
            Box::pin(moves::free_unused(unused, batch, run)).await?;
        }
        if moves::may_match(self.scan) {
            moves::check_keys(&keys, &values, self.lock, run).await.or_sql()?;
        }
        Ok(locking::found(keys, values))
    }

    /// Returns the versions that the statement uses of the rows that [`Self::lock`] has returned.
    pub(crate) async fn used(&mut self, locked: &Rows, run: &mut Run<'_>) -> SqlResult<Rows> {
        let mut rows = RowsBuilder::default();
        for row in locked.to_vec() {
            let seen = self.tested.get(&row.key).map_or(&row.value, |(old, _)| old).clone();
            let table = &self.scan.table;
            let outcome = Outcome::of(table, Some(self.lock), Some(&seen), &row.value, run)?;
            if (matches!(outcome, Outcome::Kept(_)) || self.matches(&row, run).await?)
                && let Some(version) =
                    scan::used_version(self.scan, outcome, &row.value, run).await?
            {
                rows.push(&row.key, version);
            }
        }
        Ok(rows.finish())
    }

    /// Returns the keys that have no row, or one that fails the filter.
    async fn unmatched(
        &mut self,
        keys: &[Bytes],
        values: &[Option<Bytes>],
        run: &mut Run<'_>,
    ) -> SqlResult<Vec<Bytes>> {
        let mut found = Vec::new();
        for (key, value) in keys.iter().zip(values) {
            let matches = match value.clone() {
                Some(value) => self.matches(&Row { key: key.clone(), value }, run).await?,
                None => false,
            };
            found.extend((!matches).then(|| key.clone()));
        }
        Ok(found)
    }

    /// True if a version of a row satisfies the filter.
    pub(crate) async fn matches(&mut self, row: &Row, run: &mut Run<'_>) -> SqlResult<bool> {
        let earlier = self.tested.get(&row.key);
        if let Some((_, matches)) = earlier.filter(|(old, _)| *old == row.value) {
            return Ok(*matches);
        }
        let is_listed = earlier.is_some();
        run.step().await?;
        let node::Scan { table, columns, filter, .. } = self.scan;
        let matches = match filter {
            Some(filter) => {
                let values = run.decode_for(filter, (table, columns), &row.value).await?;
                run.holds(filter, &values).await?
            }
            None => true,
        };
        let is_pure = || filter.as_ref().is_some_and(Expr::is_pure);
        if matches || is_listed || !*self.is_pure.get_or_insert_with(is_pure) {
            self.tested.insert(row.key.clone(), (row.value.clone(), matches));
        }
        Ok(matches)
    }
}
