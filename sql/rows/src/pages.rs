//! Reads whole spans in pages of bounded size.

use bytes::Bytes;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::db::{Access, Db, TxnHandle};
use txn::rows::Rows;

use crate::large::Loader;
use crate::row;
use crate::spans::Spans;

const FIRST_ROWS: usize = 64;
const MAX_ROWS: usize = 4_096;
/// The next page has about this size if its rows resemble those of the last one.
const PAGE_BYTES: usize = 1 << 20;

/// Begins a read-only transaction at `ts`, which the local clock must have reached.
pub fn snapshot(db: &Db, ts: Timestamp) -> TxnHandle {
    db.snapshot(ts)
}

/// The position of an ascending scan.
#[derive(Clone)]
pub struct Pages {
    unread: Spans,
    limit: usize,
    loader: Option<Loader>,
}

impl Pages {
    /// Starts at the beginning of `spans`.
    pub fn new(spans: impl Into<Spans>) -> Self {
        Pages::with_first(spans, FIRST_ROWS)
    }

    /// Like [`Pages::new`], with a first page of `rows` rows.
    pub fn with_first(spans: impl Into<Spans>, rows: usize) -> Self {
        Pages { unread: spans.into(), limit: rows, loader: None }
    }

    /// Makes a scan of rows load their large values.
    pub fn loading(self, loader: Loader) -> Self {
        Pages { loader: Some(loader), ..self }
    }

    /// Returns the key at which the scan continues, unless it is known to have ended.
    pub fn position(&self) -> Option<&Bytes> {
        self.unread.first().map(|span| &span.start)
    }

    /// Returns the next page, or `None` at the end. An error leaves the position unchanged.
    #[txn::boxed]
    pub async fn next(&mut self, txn: &mut TxnHandle) -> SqlResult<Option<Rows>> {
        let mut rows = self.unread.read(txn, self.limit, Access::Plain).await?;
        if let Some(loader) = &self.loader
            && rows.iter().any(|(_, stored)| row::is_partial(stored))
        {
            let count = loader.group(rows.iter().map(|(_, stored)| stored))?;
            rows = loader.load_page(txn, rows.take(count)).await?;
            // The page may have been cut, so it must not pass for the last one.
            self.limit = count;
        }
        Ok(self.pass(rows))
    }

    /// Returns as many stored rows as `loader` should load together, without loading them.
    #[txn::boxed]
    pub async fn next_group(
        &mut self,
        txn: &mut TxnHandle,
        loader: &Loader,
    ) -> SqlResult<Option<Rows>> {
        let mut unread = self.unread.clone();
        let Some(mut rest) = self.next(txn).await? else { return Ok(None) };
        let count = loader.group(rest.iter().map(|(_, stored)| stored))?;
        let group = rest.take(count);
        if let Some((key, _)) = rest.iter().next() {
            unread.skip_to(&Bytes::copy_from_slice(key));
            self.unread = unread;
            self.limit = 2 * count;
        }
        Ok(Some(group))
    }

    /// Moves past a page, and returns it unless it is empty.
    fn pass(&mut self, rows: Rows) -> Option<Rows> {
        let last = rows.last_key()?;
        match rows.len() < self.limit {
            true => self.unread = Spans::default(),
            false => self.unread.skip_to(&row::after(last)),
        }
        self.limit = (PAGE_BYTES * rows.len() / rows.bytes().max(1)).clamp(1, MAX_ROWS);
        Some(rows)
    }
}
