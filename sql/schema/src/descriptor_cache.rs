//! A node's cache of decoded descriptors.
//!
//! - DESCRIPTOR-CACHE-1. A descriptor is reused exactly if its stored bytes are unchanged. A full
//!   catalog read, as in each of the dozen queries of `\d`, decodes only changed descriptors.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use sql_catalog::descriptor::Descriptor;
use sql_values::error::SqlResult;
use txn::rows::Row;
use txn::version::NodeVersion;

use crate::codec;

/// Cache limit in encoded bytes. Decoded descriptors are several times larger.
const MAX_BYTES: usize = 32 << 20;

/// A descriptor in encoded and decoded form.
#[derive(Clone)]
struct Entry {
    key: Bytes,
    stored: Bytes,
    table: Descriptor,
}

/// The result of the last full catalog read, in key order.
#[derive(Default)]
pub(crate) struct DescriptorCache(Mutex<Arc<Vec<Entry>>>);

impl DescriptorCache {
    /// Returns the number of descriptors that are kept.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Decodes one descriptor, without keeping it.
    pub(crate) fn table(
        &self,
        key: &Bytes,
        stored: &Bytes,
        node: &NodeVersion,
    ) -> SqlResult<Descriptor> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match known.binary_search_by(|entry| entry.key.cmp(key)) {
            Ok(at) if known[at].stored == *stored => Ok(known[at].table.clone()),
            _ => codec::read_table(stored, node),
        }
    }

    /// Decodes `rows`, which must be all of the catalog's descriptors in key order.
    pub(crate) fn tables(&self, rows: &[Row], node: &NodeVersion) -> SqlResult<Vec<Descriptor>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut ahead = known.iter().peekable();
        let same = rows.iter().map(|row| {
            while ahead.next_if(|known| known.key < row.key).is_some() {}
            ahead.next_if(|known| known.key == row.key).filter(|known| known.stored == row.value)
        });
        let same: Vec<Option<&Entry>> = same.collect();
        if rows.len() == known.len() && same.iter().all(Option::is_some) {
            return Ok(known.iter().map(|known| known.table.clone()).collect());
        }
        let now = rows.iter().zip(same).map(|(row, same)| match same {
            Some(same) => Ok(same.clone()),
            // Copy the bytes to avoid retaining the whole read buffer.
            None => Ok(Entry {
                key: Bytes::copy_from_slice(&row.key),
                stored: Bytes::copy_from_slice(&row.value),
                table: codec::read_table(&row.value, node)?,
            }),
        });
        let now = now.collect::<SqlResult<Vec<Entry>>>()?;
        let tables = now.iter().map(|known| known.table.clone()).collect();
        let size: usize = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
        let kept = if size <= MAX_BYTES { now } else { Vec::new() };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(kept);
        Ok(tables)
    }
}
