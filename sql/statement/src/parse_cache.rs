//! A node's cache of parsed function bodies and their statements. A parse depends only on the text.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use crossbeam_utils::sync::ShardedLock;
use sql_values::error::SqlResult;

/// The cache is emptied when its texts exceed this size. Syntax trees are much larger.
const MAX_TEXT_BYTES: usize = 256 << 10;
/// Longer texts are not cached.
pub const MAX_ENTRY_BYTES: usize = MAX_TEXT_BYTES / 8;

/// Syntax trees by their text.
pub struct ParseCache<T>(ShardedLock<Entries<T>>);

struct Entries<T> {
    trees: BTreeMap<String, Arc<T>>,
    text_bytes: usize,
}

impl<T> Default for ParseCache<T> {
    fn default() -> Self {
        ParseCache(ShardedLock::new(Entries { trees: BTreeMap::new(), text_bytes: 0 }))
    }
}

impl<T> ParseCache<T> {
    /// Returns the cached tree of `text`, or parses it.
    pub fn get(&self, text: &str, parse: impl FnOnce(&str) -> SqlResult<T>) -> SqlResult<Arc<T>> {
        if let Some(tree) = self.0.read().unwrap_or_else(PoisonError::into_inner).trees.get(text) {
            return Ok(tree.clone());
        }
        let tree = Arc::new(parse(text)?);
        if text.len() <= MAX_ENTRY_BYTES {
            let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
            if entries.text_bytes + text.len() > MAX_TEXT_BYTES {
                *entries = Entries { trees: BTreeMap::new(), text_bytes: 0 };
            }
            entries.text_bytes += text.len();
            entries.trees.insert(text.to_owned(), tree.clone());
        }
        Ok(tree)
    }
}
