//! A node's cache of parsed function bodies and their statements. A parse depends only on the text.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use sql_values::error::SqlResult;

/// The cache is emptied when its texts exceed this size. Syntax trees are much larger.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// Longer texts are not cached.
pub(crate) const ENTRY_BYTES_MAX: usize = TEXT_BYTES_MAX / 8;

pub(crate) struct ParseCache<T>(Mutex<Entries<T>>);

struct Entries<T> {
    trees: BTreeMap<String, Arc<T>>,
    text_bytes: usize,
}

impl<T> Default for ParseCache<T> {
    fn default() -> Self {
        ParseCache(Mutex::new(Entries { trees: BTreeMap::new(), text_bytes: 0 }))
    }
}

impl<T> ParseCache<T> {
    /// Returns the cached tree of `text`, or parses it.
    pub(crate) fn get(
        &self,
        text: &str,
        parse: impl FnOnce(&str) -> SqlResult<T>,
    ) -> SqlResult<Arc<T>> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(tree) = lock().trees.get(text) {
            return Ok(tree.clone());
        }
        let tree = Arc::new(parse(text)?);
        if text.len() <= ENTRY_BYTES_MAX {
            let mut entries = lock();
            if entries.text_bytes + text.len() > TEXT_BYTES_MAX {
                *entries = Entries { trees: BTreeMap::new(), text_bytes: 0 };
            }
            entries.text_bytes += text.len();
            entries.trees.insert(text.to_owned(), tree.clone());
        }
        Ok(tree)
    }
}

#[test]
fn a_text_is_parsed_again_only_after_the_cache_overflows() {
    let cache = ParseCache::default();
    let get = |text: &str, tree: u8| *cache.get(text, |_| Ok(tree)).unwrap();
    assert_eq!([get("a", 1), get("a", 2)], [1, 1]);
    for digit in 0..8 {
        get(&digit.to_string().repeat(ENTRY_BYTES_MAX), 0);
    }
    assert_eq!(get("a", 3), 3);
}
