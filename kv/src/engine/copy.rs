//! Values that end with bytes of another stored value, so that a log entry need not repeat them.
//!
//! - COPY-1. A copy reads its source as the preceding operations of its batch have left it. The
//!   result therefore does not depend on which log entries share a batch.
//! - COPY-2. A copy names the checksum of its bytes. It yields exactly the bytes that its proposer
//!   saw, or it fails.

use std::collections::BTreeMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::EngineError;
use super::bulk::BulkOp;
use crate::keys::{self, Space};

/// The last bytes of a stored value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopySource {
    /// The engine key of the value.
    pub key: Bytes,
    /// The number of bytes.
    pub len: usize,
    /// Their [`CopySource::checksum_of`].
    pub checksum: u32,
}

/// A copy whose source was missing or had other bytes. Its batch deletes the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCopy {
    /// The engine key of the source.
    pub from: Bytes,
    /// The engine key of the destination.
    pub to: Bytes,
}

impl CopySource {
    /// Returns the checksum of copied bytes. It is part of the log's format.
    pub fn checksum_of(bytes: &[u8]) -> u32 {
        xxh3_64(bytes) as u32
    }

    /// Returns `prefix` followed by the copied bytes of `stored`, unless they differ (COPY-2).
    pub fn complete(&self, prefix: &[u8], stored: &Bytes) -> Option<Bytes> {
        let start = stored.len().checked_sub(self.len)?;
        let copied = &stored[start..];
        (Self::checksum_of(copied) == self.checksum).then(|| match prefix.is_empty() {
            true => stored.slice(start..),
            false => [prefix, copied].concat().into(),
        })
    }
}

/// What a batch has written so far to the sources of its copies (COPY-1).
pub(super) struct WrittenSources<'b>(BTreeMap<&'b [u8], Source>);

enum Source {
    Unwritten,
    Written(Option<Bytes>),
}

impl<'b> WrittenSources<'b> {
    pub(super) fn new(sources: impl Iterator<Item = &'b CopySource>) -> Self {
        WrittenSources(sources.map(|source| (&source.key[..], Source::Unwritten)).collect())
    }

    /// Returns the value that the batch has given a source, or else the result of `read`.
    pub(super) fn get(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, EngineError>,
    ) -> Result<Option<Bytes>, EngineError> {
        match self.0.get(key) {
            Some(Source::Written(value)) => Ok(value.clone()),
            Some(Source::Unwritten) | None => read(),
        }
    }

    pub(super) fn note(&mut self, key: &[u8], value: Option<&Bytes>) {
        if let Some(source) = self.0.get_mut(key) {
            *source = Source::Written(value.cloned());
        }
    }

    pub(super) fn note_bulk(&mut self, op: &BulkOp) -> Result<(), EngineError> {
        let span = op.span();
        let mut within =
            self.0.iter_mut().filter(|(key, _)| span.start <= **key && span.end > **key);
        match op {
            BulkOp::Clear { .. } => within.for_each(|(_, source)| *source = Source::Written(None)),
            BulkOp::Ingest { .. } | BulkOp::Change(_) if within.next().is_none() => {}
            BulkOp::Change(changes) => changes.expand(|key, value| {
                if let Some(source) = self.0.get_mut(key) {
                    *source = Source::Written(value.map(Bytes::copy_from_slice));
                }
                Ok(())
            })?,
            BulkOp::Ingest { run, value_prefix } => {
                let mut engine_key = Vec::new();
                run.try_for_each(|key, value| {
                    keys::engine_key_into(Space::Data, key, &mut engine_key);
                    if let Some(source) = self.0.get_mut(&engine_key[..]) {
                        *source = Source::Written(Some([&value_prefix[..], value].concat().into()));
                    }
                    Ok::<_, EngineError>(())
                })?;
            }
        }
        Ok(())
    }
}
