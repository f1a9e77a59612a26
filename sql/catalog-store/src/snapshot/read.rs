//! Brings a snapshot in line with stored records. It decodes only those that differ.

use std::future::poll_fn;
use std::ops::Range;
use std::task::Poll;

use bytes::Bytes;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_records::keys;
use sql_rows::OrSql;
use sql_rows::row::{FIRST_USER_TABLE, after};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::TxnHandle;
use txn::version::NodeVersion;

use super::{CommentKey, Snapshot};
use crate::codec;
use crate::comments::SHARED;

/// The records that a scan decodes before it lets other tasks run.
const PAGE_ROWS: usize = 1_000;

/// Stops a scan by failing, if the snapshot has grown too large.
pub(crate) type Admit<'a> = &'a mut (dyn FnMut(&Snapshot) -> SqlResult<()> + Send);

/// The spans from which a database's snapshot is made.
pub(crate) struct Records {
    pub(crate) descriptors: Range<Bytes>,
    own_comments: Range<Bytes>,
    shared_comments: Range<Bytes>,
}

impl Records {
    pub(crate) fn of(database: DatabaseId) -> Self {
        let range = |(start, end)| start..end;
        // The roles precede the first database's objects.
        let first = keys::descriptor(database, FIRST_USER_TABLE);
        Records {
            descriptors: first..keys::descriptors(database).1,
            own_comments: range(keys::comments(database)),
            shared_comments: range(keys::comments(SHARED)),
        }
    }

    pub(crate) fn comments(&self) -> [&Range<Bytes>; 2] {
        [&self.shared_comments, &self.own_comments]
    }

    /// Returns the spans in ascending order.
    pub(crate) fn spans(&self) -> Vec<Range<Bytes>> {
        let mut spans = vec![self.descriptors.clone()];
        spans.extend(self.comments().map(Range::clone));
        spans.sort_by(|a, b| a.start.cmp(&b.start));
        spans.dedup();
        spans
    }

    fn comment_key(&self, key: &[u8]) -> SqlResult<CommentKey> {
        let place = keys::commented_in(key).ok_or_else(malformed)?;
        Ok(CommentKey { place, is_own: contains(&self.own_comments, key) })
    }
}

fn contains(span: &Range<Bytes>, key: &[u8]) -> bool {
    *span.start <= *key && *key < *span.end
}

fn malformed() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "malformed catalog key")
}

async fn let_others_run() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Snapshot {
    /// Takes over the value of one of the `records`. `None` means that it does not exist.
    pub(crate) fn apply(
        &mut self,
        records: &Records,
        key: &[u8],
        value: Option<&[u8]>,
        node: &NodeVersion,
    ) -> SqlResult<()> {
        if !contains(&records.descriptors, key) {
            self.set_comment(records.comment_key(key)?, value.map(codec::decode).transpose()?);
            return Ok(());
        }
        let id = keys::table_of(key).ok_or_else(malformed)?;
        match value {
            None => self.remove(id),
            Some(stored) if self.decoded_from(id, stored).is_some() => {}
            Some(stored) => self.insert_stored(codec::read_table(stored, node)?, stored),
        }
        Ok(())
    }

    /// Makes the descriptors those that `txn` sees, outside its read set. They are from one moment
    /// only if the read timestamp has not moved meanwhile.
    pub(crate) async fn scan_descriptors(
        &mut self,
        txn: &mut TxnHandle,
        records: &Records,
        admit: Admit<'_>,
    ) -> SqlResult<()> {
        let mut found = Vec::new();
        let note = |key: &[u8]| found.extend(keys::table_of(key));
        self.scan(txn, records, &records.descriptors, admit, note).await?;
        if found.len() < self.count() {
            let ids = self.descriptors.keys().copied();
            let gone: Vec<TableId> = ids.filter(|id| found.binary_search(id).is_err()).collect();
            gone.into_iter().for_each(|id| self.remove(id));
        }
        Ok(())
    }

    /// Like [`Snapshot::scan_descriptors`], for the comments.
    pub(crate) async fn scan_comments(
        &mut self,
        txn: &mut TxnHandle,
        records: &Records,
        admit: Admit<'_>,
    ) -> SqlResult<()> {
        let mut found = Vec::new();
        for span in records.comments() {
            let note = |key: &[u8]| found.extend(records.comment_key(key));
            self.scan(txn, records, span, admit, note).await?;
        }
        found.sort_unstable();
        let keys = self.comments.keys().copied();
        let gone: Vec<CommentKey> = keys.filter(|key| found.binary_search(key).is_err()).collect();
        gone.into_iter().for_each(|key| self.set_comment(key, None));
        Ok(())
    }

    async fn scan(
        &mut self,
        txn: &mut TxnHandle,
        records: &Records,
        span: &Range<Bytes>,
        admit: Admit<'_>,
        mut note: impl FnMut(&[u8]),
    ) -> SqlResult<()> {
        let mut start = span.start.clone();
        loop {
            let rows = txn.peek_span((start, span.end.clone()), PAGE_ROWS).await.or_sql()?;
            for (key, value) in rows.iter() {
                self.apply(records, key, Some(value), txn.gateway().version())?;
                note(key);
            }
            admit(self)?;
            match rows.last_key().filter(|_| rows.len() == PAGE_ROWS) {
                Some(last) => start = after(last),
                None => return Ok(()),
            }
            let_others_run().await;
        }
    }
}
