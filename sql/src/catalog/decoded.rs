//! Descriptors that a node has decoded.
//!
//! - D1. A descriptor is used again iff it is stored as the same bytes. Whoever reads the whole catalog, as each of the dozen queries of
//!   `\d` does, decodes only what has changed since the last time.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use sql_catalog::descriptor::TableDescriptor;
use sql_values::error::SqlResult;
use txn::rows::Row;

use super::codec;

/// Bytes of descriptors, as they are stored, that are kept at the most. Decoded they take several times as much.
const BYTES_MAX: usize = 32 << 20;

/// A descriptor as it is stored, and what it says.
#[derive(Clone)]
struct Known {
    key: Bytes,
    stored: Bytes,
    table: Arc<TableDescriptor>,
}

/// What was read of the whole catalog when somebody last did, in the order of the keys.
#[derive(Default)]
pub(super) struct Decoded(Mutex<Arc<Vec<Known>>>);

impl Decoded {
    /// Returns the number of descriptors that are kept.
    pub(super) fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// The descriptors that some rows are. The rows are all that the catalog has, in the order of their keys.
    pub(super) fn tables(&self, rows: &[Row]) -> SqlResult<Vec<Arc<TableDescriptor>>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut ahead = known.iter().peekable();
        let same = rows.iter().map(|row| {
            while ahead.next_if(|known| known.key < row.key).is_some() {}
            ahead.next_if(|known| known.key == row.key).filter(|known| known.stored == row.value)
        });
        let same: Vec<Option<&Known>> = same.collect();
        if rows.len() == known.len() && same.iter().all(Option::is_some) {
            return Ok(known.iter().map(|known| known.table.clone()).collect());
        }
        let now = rows.iter().zip(same).map(|(row, same)| match same {
            Some(same) => Ok(same.clone()),
            // Copies: what was read with a row would be held by it.
            None => Ok(Known {
                key: Bytes::copy_from_slice(&row.key),
                stored: Bytes::copy_from_slice(&row.value),
                table: Arc::new(codec::decode_table(&row.value)?),
            }),
        });
        let now = now.collect::<SqlResult<Vec<Known>>>()?;
        let tables = now.iter().map(|known| known.table.clone()).collect();
        let size: usize = rows.iter().map(|row| row.key.len() + row.value.len()).sum();
        let kept = if size <= BYTES_MAX { now } else { Vec::new() };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(kept);
        Ok(tables)
    }
}
