//! Reads spans as of one timestamp, from the cluster or from a chain of backups.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use sql_catalog_store::image::{self, Image};
use sql_rows::OrSql;
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;
use txn::db::{Db, TxnOptions, shared_snapshot};
use txn::rows::{Rows, RowsBuilder};
use txn::{Mutant, Timestamp};

use crate::data_file::Reader;
use crate::encryption::Cipher;
use crate::manifest::{File, FileList, Header, Record};
use crate::repository::{Repository, tuning};
use crate::spans::{self, Span};
use crate::task::{self, Task};

/// Ends a page of large rows early.
const PAGE_BYTES: usize = 4 << 20;
/// The spans of the catalog that are read together.
const IMAGE_SPANS: usize = 256;

/// The state of a cluster at one timestamp.
pub(crate) struct Source<'e> {
    pub(crate) engine: &'e SqlEngine,
    pub(crate) at: Timestamp,
    /// `None` for this cluster.
    chain: Option<Chain>,
}

struct Chain {
    repository: Repository,
    cipher: Cipher,
    backups: Vec<(Header, FileList)>,
}

impl Chain {
    /// Returns a cursor before the files of one backup that have keys in `spans`.
    fn layer(&self, (header, list): &(Header, FileList), spans: &[Span]) -> Layer {
        let files = list.files.iter();
        let files = files.filter(|file| spans::overlap(spans, &file.first_key, &file.last_key));
        Layer {
            repository: self.repository.clone(),
            cipher: self.cipher,
            id: header.id.clone(),
            files: files.cloned().collect(),
            // A long chain must not hold several files for each of its increments.
            read_ahead: if header.ancestors.is_empty() { 2 } else { 0 },
            downloads: VecDeque::new(),
            reader: Reader::default(),
        }
    }
}

impl<'e> Source<'e> {
    pub(crate) async fn cluster(engine: &'e SqlEngine, at: Timestamp) -> Self {
        engine.env.clock.reach(at).await;
        Source { engine, at, chain: None }
    }

    pub(crate) async fn backup(
        engine: &'e SqlEngine,
        repository: Repository,
        cipher: Cipher,
        id: &str,
        at: Timestamp,
    ) -> SqlResult<Self> {
        let mut backups = Vec::new();
        for manifest in repository.chain(id).await? {
            let files = manifest.open(&cipher)?;
            backups.push((manifest.header, files));
        }
        Ok(Source { engine, at, chain: Some(Chain { repository, cipher, backups }) })
    }

    /// Returns whether the source has all the keys of a span.
    pub(crate) fn covers(&self, range: &Range<Bytes>) -> bool {
        let mut backups = self.chain.iter().flat_map(|chain| chain.backups.last());
        backups.all(|(header, _)| spans::cover(&header.spans, range))
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.chain.is_none()
    }

    /// Returns the files with keys in `spans` of the backup that has the most such bytes.
    pub(crate) fn largest_layer(&self, spans: &[Span]) -> Vec<File> {
        let Some(chain) = &self.chain else { return Vec::new() };
        let layers = chain.backups.iter().map(|backup| chain.layer(backup, spans).files);
        let bytes = |files: &VecDeque<File>| files.iter().map(|file| file.bytes).sum::<u64>();
        layers.max_by_key(bytes).unwrap_or_default().into()
    }

    /// Visits the values in `spans` that a chain knows from after the source's time, each key's in
    /// the order of their writes. These are the rest of the last increment, and then the positions
    /// of sequences in its manifest.
    pub(crate) async fn visit_later(
        &self,
        spans: &[Span],
        mut visit: impl FnMut(&[u8], &[u8]) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let Some(chain) = &self.chain else { return Ok(()) };
        let Some(last @ (header, list)) = chain.backups.last() else { return Ok(()) };
        let mut layer = chain.layer(last, spans);
        while header.end() > self.at && (layer.reader.advance()? || layer.next_file().await?) {
            let version = &layer.reader;
            if version.ts > self.at.raw()
                && spans::overlap(spans, &version.key, &version.key)
                && let Some(value) = version.value()
            {
                visit(&version.key, value)?;
            }
        }
        list.sequences.iter().try_for_each(|Record { key, value }| visit(key, value))
    }

    /// Reads the shared part of the catalog, and `more` of it.
    pub(crate) async fn image(&self, more: Vec<Range<Bytes>>) -> SqlResult<Image> {
        let mut scan = self.scan(spans::merged([image::shared_spans(), more].concat())).await?;
        let mut image = Image::default();
        loop {
            let pages = match &mut scan {
                // Each sequence has a span of its own, which is not worth a request.
                Scan::Cluster(scan) => Box::pin(scan.next_pages(IMAGE_SPANS)).await?,
                Scan::Backup(merge) => Vec::from_iter(merge.next_page().await?),
            };
            if pages.is_empty() {
                break;
            }
            image.0.extend(pages.iter().flat_map(Rows::to_vec).map(|row| (row.key, row.value)));
        }
        Ok(image)
    }

    pub(crate) async fn scan(&self, spans: Vec<Span>) -> SqlResult<Scan> {
        let page_rows = tuning(self.engine).page_rows;
        let Some(chain) = &self.chain else {
            let unread = spans.into_iter().map(|span| span.start..span.end).collect();
            let db = self.engine.db.clone();
            return Ok(Scan::Cluster(Box::new(ClusterScan { db, at: self.at, unread, page_rows })));
        };
        let ignores_time = self.engine.env.mutation(Mutant::RestoreIgnoresTime);
        let at = if ignores_time { u64::MAX } else { self.at.raw() };
        let mut merge = Merge { spans, at, page_rows, ..Merge::default() };
        for backup in &chain.backups {
            let mut layer = chain.layer(backup, &merge.spans);
            if layer.next_file().await? {
                merge.heads.insert((layer.reader.key.clone(), merge.layers.len()));
                merge.layers.push(layer);
            }
        }
        Ok(Scan::Backup(Box::new(merge)))
    }
}

/// Returns `as_of`, or else a timestamp that covers every commit acknowledged so far.
pub(crate) async fn snapshot_time(
    engine: &SqlEngine,
    as_of: Option<Timestamp>,
) -> SqlResult<Timestamp> {
    match as_of {
        Some(ts) => Ok(ts),
        None => Box::pin(shared_snapshot::export(&mut engine.db.begin(TxnOptions::default())))
            .await
            .or_sql(),
    }
}

/// Live keys and their values, in ascending order.
pub(crate) enum Scan {
    Cluster(Box<ClusterScan>),
    Backup(Box<Merge>),
}

impl Scan {
    /// Returns the next rows, possibly none, or `None` at the end.
    pub(crate) async fn next_page(&mut self) -> SqlResult<Option<Rows>> {
        match self {
            Scan::Cluster(scan) => Ok(Box::pin(scan.next_pages(1)).await?.pop()),
            Scan::Backup(merge) => merge.next_page().await,
        }
    }
}

pub(crate) struct ClusterScan {
    db: Db,
    at: Timestamp,
    unread: VecDeque<Range<Bytes>>,
    page_rows: usize,
}

impl ClusterScan {
    /// Returns a page of each of the next `count` spans. Only single spans are read in key order.
    async fn next_pages(&mut self, count: usize) -> SqlResult<Vec<Rows>> {
        let spans: Vec<_> = self.unread.drain(..count.min(self.unread.len())).collect();
        if spans.is_empty() {
            return Ok(Vec::new());
        }
        let mut txn = self.db.begin(TxnOptions::default());
        if !txn.gateway().mutation(Mutant::BackupReadsPresent) {
            txn.look_back(self.at).or_sql()?;
        }
        let mut pages = Vec::new();
        for (rows, rest) in txn.scan_spans(&spans, self.page_rows).await.or_sql()? {
            pages.push(rows);
            if let Some(rest) = rest {
                self.unread.push_front(rest);
            }
        }
        Ok(pages)
    }
}

/// A cursor over one backup's files.
struct Layer {
    repository: Repository,
    cipher: Cipher,
    id: String,
    files: VecDeque<File>,
    read_ahead: usize,
    downloads: VecDeque<Task<Reader>>,
    reader: Reader,
}

impl Layer {
    /// Moves to the first version of the next file. Returns false at the end.
    async fn next_file(&mut self) -> SqlResult<bool> {
        loop {
            self.reader = Reader::default();
            while self.downloads.len() <= self.read_ahead
                && let Some(file) = self.files.pop_front()
            {
                let from = self.repository.clone();
                let cipher = self.cipher;
                let id = self.id.clone();
                self.downloads.push_back(task::spawn(&self.repository.env, async move {
                    Reader::decode(&from.read(&id, &file).await?, &cipher, file.path(&id))
                }));
            }
            let Some(download) = self.downloads.pop_front() else { return Ok(false) };
            self.reader = download.await?;
            if self.reader.advance()? {
                return Ok(true);
            }
        }
    }
}

/// Visits a chain's versions by key and then by age, and keeps each key's last one up to `at`.
#[derive(Default)]
pub(crate) struct Merge {
    spans: Vec<Span>,
    at: u64,
    page_rows: usize,
    layers: Vec<Layer>,
    /// The current key and the index of each unfinished layer.
    heads: BTreeSet<(Vec<u8>, usize)>,
    /// The version that is returned unless a later one of its key follows.
    key: Vec<u8>,
    value: Vec<u8>,
    is_live: bool,
}

impl Merge {
    async fn next_page(&mut self) -> SqlResult<Option<Rows>> {
        if self.heads.is_empty() {
            return Ok(None);
        }
        let mut page = RowsBuilder::default();
        let mut visits = 0;
        let mut bytes = 0;
        let mut is_full = false;
        while !is_full && let Some((mut head, index)) = self.heads.pop_first() {
            let layer = &mut self.layers[index];
            let rival = self.heads.first();
            loop {
                let version = &layer.reader;
                if version.ts <= self.at {
                    if self.is_live && version.key != self.key {
                        page.push(&self.key, &self.value);
                        bytes += self.key.len() + self.value.len();
                    }
                    self.key.clone_from(&version.key);
                    version.value().unwrap_or_default().clone_into(&mut self.value);
                    self.is_live = version.value().is_some()
                        && spans::overlap(&self.spans, &self.key, &self.key);
                }
                visits += 1;
                is_full = visits >= self.page_rows || bytes >= PAGE_BYTES;
                if !layer.reader.advance()? && !layer.next_file().await? {
                    break;
                }
                if is_full || rival.is_some_and(|(key, _)| *key <= layer.reader.key) {
                    head.clone_from(&layer.reader.key);
                    self.heads.insert((head, index));
                    break;
                }
            }
        }
        if self.heads.is_empty() && self.is_live {
            page.push(&self.key, &self.value);
        }
        Ok(Some(page.finish()))
    }
}
