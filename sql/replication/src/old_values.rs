//! Reads the values that changes replaced. A feed has only new values, so even an insert differs
//! from an update only by this read.

use std::ops::Range;

use bytes::Bytes;
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Db, TxnOptions};
use txn::feed::Change;
use txn::rows::RowsBuilder;

const FIRST_KEYS: usize = 16;
const MAX_KEYS: usize = 1_024;
/// A read returns about this much if its rows resemble those of the last one.
const READ_BYTES: usize = 4 << 20;

/// The old values of some consecutive changes of a batch.
pub(crate) struct OldValues {
    /// The positions of those changes.
    held: Range<usize>,
    values: Vec<Option<Bytes>>,
    /// The number of changes that the next read covers.
    limit: usize,
}

impl OldValues {
    pub(crate) fn new() -> Self {
        OldValues { held: 0..0, values: Vec::new(), limit: FIRST_KEYS }
    }

    /// Forgets the values of the previous batch.
    pub(crate) fn clear(&mut self) {
        (self.held, self.values) = (0..0, Vec::new());
    }

    /// Returns the old value of the batch's change at a position, if it has been read.
    pub(crate) fn get(&self, at: usize) -> Option<Option<&Bytes>> {
        self.held.contains(&at).then(|| self.values[at - self.held.start].as_ref())
    }

    /// Reads the old values of the change at `start` and of some that follow, in one request for
    /// each range. `changes` are in commit order. `is_first` tells that no row change with the same
    /// timestamp precedes `start`, here or in an earlier batch.
    pub(crate) async fn read(
        &mut self,
        db: &Db,
        changes: &[Change],
        start: usize,
        is_first: bool,
    ) -> SqlResult<()> {
        let (ts, rest) = (changes[start].ts, &changes[start..]);
        let mut chunk = &rest[..rest.len().min(self.limit)];
        if !is_first {
            // Later commits may replace what the earlier part of this one wrote.
            chunk = &chunk[..chunk.partition_point(|change| change.ts == ts)];
        } else if let Some(next) = rest.get(chunk.len()).filter(|next| next.ts != ts) {
            // Ending between two commits lets the next read cover many again.
            chunk = &chunk[..chunk.partition_point(|change| change.ts < next.ts)];
        }
        let mut by_key: Vec<usize> = (0..chunk.len()).collect();
        by_key.sort_by_key(|at| &chunk[*at].key);
        let versions = || by_key.chunk_by(|a, b| chunk[*a].key == chunk[*b].key);
        let mut keys = RowsBuilder::default();
        versions().for_each(|of_key| keys.push(&chunk[of_key[0]].key, &[]));
        let count = keys.len();
        // Unlike a historical transaction, this one reads a local leaseholder without requests.
        let mut txn = db.begin(TxnOptions::default());
        txn.import_snapshot(Timestamp::from_raw(ts - 1)).await.or_sql()?;
        let stored = txn.fetch_rows(keys.finish()).await.or_sql()?;

        let fitting = READ_BYTES * count / stored.bytes().max(1);
        self.limit = fitting.clamp(1, MAX_KEYS).min(self.limit * 4);
        self.values = vec![None; chunk.len()];
        let mut stored = stored.to_vec().into_iter().peekable();
        for of_key in versions() {
            let row = stored.next_if(|row| row.key == chunk[of_key[0]].key);
            let mut previous = row.map(|row| row.value);
            for at in of_key {
                self.values[*at] = std::mem::replace(&mut previous, chunk[*at].value.clone());
            }
        }
        self.held = start..start + chunk.len();
        Ok(())
    }
}
