//! Locks and reads keys before they are written, individually or in prefetch batches.

use bytes::Bytes;
use sql_rows::{OrSql, row};
use sql_values::error::SqlResult;
use txn::Mutant;
use txn::mvcc::Order;

use crate::context::Run;

/// Keys per prefetch. Bounded because values are charged to the pool only after they arrive.
const PREFETCHED_KEYS: usize = 1_000;
/// Minimum number of keys for which one span read replaces per-key locking reads.
const ABSENT_KEYS: usize = 32;

/// True if `count` sorted keys from `first` to `last` end in consecutive integers.
fn is_dense(count: usize, first: &[u8], last: &[u8]) -> bool {
    row::steps(first, last) == Some(count as u64 - 1)
}

impl Run<'_> {
    /// Records which of the rows about to be updated or deleted were written by an earlier flush.
    pub(super) async fn find_written(&mut self, keys: &[Bytes]) -> SqlResult<()> {
        if self.shared.pending.has_written_through() && !keys.is_empty() {
            let written = self.txn.written_since_pin(keys).await.or_sql()?;
            self.shared.pending.know_written(written);
        }
        Ok(())
    }

    /// Locks and reads keys, including the statement's flushed writes.
    async fn lock_newest(&mut self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
        if self.txn.mutation(Mutant::UniqueKeyUnlocked) {
            return self.txn.get_many(keys).await.or_sql();
        }
        if !self.shared.pending.has_written_through() {
            let values = match keys {
                [key] => self.txn.get_for_update(key.clone()).await.map(|value| vec![value]),
                keys => self.txn.get_many_for_update(keys).await,
            };
            return values.or_sql();
        }
        let newest = self.txn.get_many_newest_for_update(keys).await;
        let (values, written) = newest.or_sql()?;
        self.shared.pending.know_written(written);
        Ok(values)
    }

    /// Locks a key that is about to be written and returns its current value.
    pub(super) async fn locked(&mut self, key: &Bytes) -> SqlResult<Option<Bytes>> {
        let value = match self.shared.pending.known(key) {
            Some(value) => value.clone(),
            None => self.lock_newest(std::slice::from_ref(key)).await?.pop().flatten(),
        };
        if value.is_some() {
            self.shared.found_key = (!self.shared.pending.contains(key)).then(|| key.clone());
        }
        Ok(value)
    }

    /// True if one span read proves that none of the keys exists. Applies to dense, sorted keys, as
    /// in a bulk load, and takes no locks. If another transaction writes one of them, this one gets
    /// a serialization failure and takes the locks on retry.
    async fn are_absent(&mut self, keys: &[Bytes]) -> SqlResult<bool> {
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok(false) };
        if !self.ctx.may_repeat
            || keys.len() < ABSENT_KEYS
            || self.shared.pending.has_written_through()
            || !is_dense(keys.len(), first, last)
        {
            return Ok(false);
        }
        let span = (first.clone(), row::after(last));
        let before = self.txn.rely(true);
        let found = self.txn.scan_rows(span, Order::Ascending, 1, None).await;
        self.txn.rely(before);
        Ok(found.or_sql()?.is_empty())
    }

    /// Locks and reads keys in batches, so that [`Run::locked`] needs no request per key.
    pub(super) async fn prefetch(&mut self, mut keys: Vec<Bytes>) -> SqlResult<()> {
        keys.retain(|key| self.shared.pending.known(key).is_none());
        // A single key is read on demand.
        if keys.len() < 2 {
            return Ok(());
        }
        keys.sort_unstable();
        keys.dedup();
        for keys in keys.chunks(PREFETCHED_KEYS) {
            let values = match self.are_absent(keys).await? {
                true => vec![None; keys.len()],
                false => self.lock_newest(keys).await?,
            };
            for (key, value) in keys.iter().zip(values) {
                self.shared.pending.know(key, value)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use sql_values::types::{Datum, SqlType};

    use super::is_dense;
    use sql_rows::row;

    #[test]
    fn keys_are_dense_if_no_other_could_be_between_them() {
        let key = |head: &str, tail: i64| {
            let mut key = head.as_bytes().to_vec();
            row::encode_key_datum(&mut key, SqlType::Int8, &Datum::Int8(tail), false).unwrap();
            key
        };
        assert!(is_dense(3, &key("t", 254), &key("t", 256)));
        assert!(is_dense(1_001, &key("t", 1_000), &key("t", 2_000)));
        assert!(!is_dense(3, &key("t", 254), &key("t", 257)));
        assert!(!is_dense(3, &key("t", 254), &key("u", 256)));
        assert!(!is_dense(3, &key("t", 254), &key("tt", 256)));
        assert!(!is_dense(3, &key("t", 191), &key("t", 193)), "of other lengths");
    }
}
