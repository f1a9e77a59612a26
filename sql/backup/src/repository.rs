//! The backups in one location. Every read checks its file, and names it if it is damaged.
//!
//! A path determines its file's meaning, so a failed upload to a bucket counts as done if the file
//! exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_statement::engine::SqlEngine;
use sql_statement::object_store::{
    Download, FailureKind, Location, ObjectStore, Request, StoreError, Tuning,
};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Env;

use crate::data_file::MAX_FILE_BYTES;
use crate::errors::{damaged, invalid, missing};
use crate::manifest::{
    File, MAX_MANIFEST_BYTES, Manifest, checksum, is_id, manifest_path, upload_target,
};
use crate::retries::{self, Retries, RetryLimit};
use crate::{location, spans};

pub(crate) fn tuning(engine: &SqlEngine) -> Tuning {
    engine.object_stores.get().map(|stores| stores.tuning()).unwrap_or_default()
}

#[derive(Clone)]
pub(crate) struct Repository {
    pub(crate) env: Env,
    /// The location, without credentials.
    pub(crate) name: String,
    pub(crate) is_directory: bool,
    store: Arc<dyn ObjectStore>,
    limit: RetryLimit,
}

impl Repository {
    pub(crate) fn open(engine: &SqlEngine, text: &str, retries: Retries) -> SqlResult<Self> {
        let location = location::parse(text)?;
        let stores = engine.object_stores.get();
        let stores = stores.ok_or_else(|| SqlError::unsupported("backup storage on this node"))?;
        Ok(Repository {
            env: engine.env.clone(),
            name: location::display(&location),
            is_directory: matches!(location, Location::Directory(_)),
            store: stores.open(&location).map_err(|error| invalid(error.message))?,
            limit: RetryLimit::new(retries),
        })
    }

    async fn retry<'a, T>(
        &self,
        action: (&str, &str),
        send: impl Fn() -> Request<'a, T>,
    ) -> SqlResult<T> {
        self.repeat(Duration::MAX, send).await.map_err(|error| self.failure(action, &error))
    }

    fn failure(&self, (verb, path): (&str, &str), error: &StoreError) -> SqlError {
        let text = format!("cannot {verb} \"{path}\" in {}: {}", self.name, error.message);
        SqlError::new(SqlState::IO_ERROR, text)
    }

    /// Repeats a request within the limit, or for only `unless_busy` if the store is not busy.
    async fn repeat<'a, T>(
        &self,
        unless_busy: Duration,
        send: impl Fn() -> Request<'a, T>,
    ) -> Result<T, StoreError> {
        let clock = &self.env.clock;
        let begun = clock.monotonic();
        let mut pause = Duration::from_millis(50);
        loop {
            let result = send().await;
            self.limit.observe(&result);
            let error = match result {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            let cap = if error.kind == FailureKind::Busy { Duration::MAX } else { unless_busy };
            let waited = clock.monotonic().saturating_sub(begun);
            if error.is_permanent() || waited >= self.limit.get().min(cap) {
                return Err(error);
            }
            clock.sleep(pause).await;
            pause = (2 * pause).min(Duration::from_secs(10));
        }
    }

    /// Writes a file whose path determines its meaning, so an existing one need not be replaced.
    pub(crate) async fn put(&self, path: &str, contents: Bytes) -> SqlResult<()> {
        self.retry(("write", path), || Box::pin(self.try_put(path, contents.clone()))).await
    }

    async fn try_put(&self, path: &str, contents: Bytes) -> Result<(), StoreError> {
        let error = match self.store.put(path, contents).await {
            Err(error) if !self.is_directory => error,
            // In a directory, a file can exist without being durable.
            result => return result,
        };
        // A write-once bucket refuses to repeat a write that has taken effect.
        match self.store.get(path, 0).await {
            Ok(Download::Missing) => Err(error),
            Ok(_) => Ok(()),
            // The write may be such a repetition, so its refusal is not final yet.
            Err(other) if !other.is_permanent() && error.is_permanent() => Err(other),
            Err(_) => Err(error),
        }
    }

    async fn get(&self, path: &str, max_bytes: u64) -> SqlResult<Download> {
        self.retry(("read", path), || self.store.get(path, max_bytes)).await
    }

    pub(crate) async fn exists(&self, path: &str) -> SqlResult<bool> {
        Ok(self.get(path, 0).await? != Download::Missing)
    }

    /// Gives up soon on a store that still serves reads and is not busy, because some servers refuse
    /// a deletion with a generic error.
    pub(crate) async fn delete(&self, path: &str) -> SqlResult<()> {
        let send = || self.store.delete(path);
        let mut result = self.repeat(retries::SHORT, send).await;
        // The read waits for the end of an outage.
        if result.as_ref().is_err_and(|error| error.kind == FailureKind::Transient)
            && self.exists(path).await.is_ok()
        {
            result = self.repeat(retries::SHORT, send).await;
        }
        result.map_err(|error| self.failure(("delete", path), &error))
    }

    /// Lists the backup IDs in a directory, and ignores all other names.
    pub(crate) async fn ids_in(&self, directory: &str) -> SqlResult<BTreeSet<String>> {
        let entries = self.retry(("list", directory), || self.store.list(directory)).await?;
        Ok(entries.into_iter().map(|(name, _)| name).filter(|name| is_id(name)).collect())
    }

    /// Lists the paths and sizes of the data files that exist for a backup.
    async fn data_files(&self, id: &str) -> SqlResult<BTreeMap<String, u64>> {
        let directory = format!("data/{id}");
        let entries = self.retry(("list", &directory), || self.store.list(&directory)).await?;
        let files = entries.into_iter().filter(|(name, _)| name.ends_with(".data"));
        Ok(files.filter_map(|(name, size)| Some((format!("{directory}/{name}"), size?))).collect())
    }

    /// Lists the finished backups, oldest first. One whose manifest was lost is among them, so that
    /// a restore does not silently fall back to an older one.
    pub(crate) async fn backups(&self) -> SqlResult<Vec<String>> {
        // In this order, a backup that starts or ends meanwhile is not taken for a damaged one.
        let with_data = self.ids_in("data").await?;
        let pending = self.ids_in("pending").await?;
        let mut ids = self.ids_in("manifests").await?;
        for id in with_data.difference(&pending) {
            if !ids.contains(id) && !self.data_files(id).await?.is_empty() {
                ids.insert(id.clone());
            }
        }
        Ok(ids.into_iter().collect())
    }

    /// Returns the backup that a statement names, or else all. Fails if there is none.
    pub(crate) async fn named_or_all(&self, id: Option<&str>) -> SqlResult<Vec<String>> {
        let mut ids = self.backups().await?;
        ids.retain(|known| id.is_none_or(|id| id == known));
        if !ids.is_empty() {
            return Ok(ids);
        }
        let which = if id.is_some() { "no backup with this ID" } else { "no backup" };
        let error = SqlError::new(SqlState::UNDEFINED_OBJECT, format!("{which} in {}", self.name));
        Err(match self.is_directory {
            true => error.hint("A directory is read by the node that you are connected to."),
            false => error,
        })
    }

    pub(crate) async fn manifest(&self, id: &str) -> SqlResult<Manifest> {
        let path = manifest_path(id);
        match self.get(&path, MAX_MANIFEST_BYTES).await? {
            Download::Contents(bytes) => Manifest::decode(id, &bytes),
            Download::TooLarge(size) => Err(too_large(&path, size, MAX_MANIFEST_BYTES)),
            Download::Missing => Err(missing(&path)),
        }
    }

    /// Returns a backup's ancestors and itself, and checks that they leave no gap.
    pub(crate) async fn chain(&self, id: &str) -> SqlResult<Vec<Manifest>> {
        let last = self.manifest(id).await?;
        let mut chain = Vec::new();
        for ancestor in &last.header.ancestors {
            chain.push(self.manifest(ancestor).await?);
        }
        chain.push(last);
        let mut reached = 0;
        for Manifest { header, .. } in &chain {
            // The increment that closes a chain may add spans.
            let has_spans =
                chain[0].header.spans.iter().all(|span| spans::cover(&header.spans, &span.range()));
            if header.start != reached || !has_spans {
                return Err(damaged(&manifest_path(&header.id), "does not continue its chain"));
            }
            reached = header.end;
        }
        Ok(chain)
    }

    /// Checks that files exist and have their sizes, without reading them.
    pub(crate) async fn check_sizes(&self, id: &str, files: &[File]) -> SqlResult<()> {
        let sizes = self.data_files(id).await?;
        files.iter().try_for_each(|file| check_size(id, file, sizes.get(&file.path(id)).copied()))
    }

    /// Applies [`Self::check_sizes`] to a backup and its ancestors.
    pub(crate) async fn check_chain(&self, id: &str) -> SqlResult<()> {
        for manifest in self.chain(id).await? {
            self.check_sizes(&manifest.header.id, manifest.files()).await?;
        }
        Ok(())
    }

    pub(crate) async fn read(&self, id: &str, file: &File) -> SqlResult<Bytes> {
        let path = file.path(id);
        let bytes = match self.get(&path, file.bytes.min(MAX_FILE_BYTES)).await? {
            Download::Contents(bytes) => bytes,
            Download::TooLarge(size) => {
                check_size(id, file, Some(size))?;
                return Err(too_large(&path, size, MAX_FILE_BYTES));
            }
            Download::Missing => return Err(missing(&path)),
        };
        check_size(id, file, Some(bytes.len() as u64))?;
        if file.checksum != checksum(&bytes) {
            return Err(damaged(&path, "is altered: wrong checksum"));
        }
        Ok(bytes)
    }

    pub(crate) async fn delete_data(&self, id: &str, except: &[File]) -> SqlResult<()> {
        let mut dropped = self.data_files(id).await?;
        for file in except {
            dropped.remove(&file.path(id));
        }
        for path in dropped.keys() {
            self.delete(path).await?;
        }
        self.delete_data_uploads(id).await
    }

    /// Deletes the unfinished uploads of the backups that nobody writes any more.
    pub(crate) async fn delete_uploads(
        &self,
        has_ended: &(dyn Fn(&str) -> bool + Sync),
    ) -> SqlResult<()> {
        // A bucket keeps nothing of a failed upload.
        if !self.is_directory {
            return Ok(());
        }
        for directory in ["manifests", "pending"] {
            self.delete_uploads_in(directory, &|file| is_id(file) && has_ended(file)).await?;
        }
        for id in self.ids_in("data").await? {
            if has_ended(&id) {
                self.delete_data_uploads(&id).await?;
            }
        }
        Ok(())
    }

    async fn delete_data_uploads(&self, id: &str) -> SqlResult<()> {
        if !self.is_directory {
            return Ok(());
        }
        self.delete_uploads_in(&format!("data/{id}"), &|file| file.ends_with(".data")).await
    }

    async fn delete_uploads_in(
        &self,
        directory: &str,
        is_unwanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> SqlResult<()> {
        for (name, size) in self.retry(("list", directory), || self.store.list(directory)).await? {
            if size.is_some() && upload_target(&name).is_some_and(is_unwanted) {
                self.delete(&format!("{directory}/{name}")).await?;
            }
        }
        Ok(())
    }
}

fn too_large(path: &str, size: u64, limit: u64) -> SqlError {
    damaged(path, &format!("is altered: {size} bytes exceed the limit of {limit}"))
}

fn check_size(id: &str, file: &File, found: Option<u64>) -> SqlResult<()> {
    let found = found.ok_or_else(|| missing(&file.path(id)))?;
    if found == file.bytes {
        return Ok(());
    }
    let problem = if found < file.bytes { "truncated" } else { "altered" };
    Err(damaged(&file.path(id), &format!("is {problem}: {found} bytes instead of {}", file.bytes)))
}
