//! A node's caches of parsed statements and function bodies. A parse depends only on the text.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use crossbeam_utils::sync::ShardedLock;
use sql_parse::Script;
use sql_parse::template::{SeenLiterals, SplitText, Template, Variety};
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
    fn cached(&self, text: &str) -> Option<Arc<T>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).trees.get(text).cloned()
    }

    /// Returns the cached tree of `text`, or parses it.
    pub fn get(&self, text: &str, parse: impl FnOnce(&str) -> SqlResult<T>) -> SqlResult<Arc<T>> {
        if let Some(tree) = self.cached(text) {
            return Ok(tree);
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

/// Syntax trees of the texts that clients repeat. A text that comes only once pays for no tree, and
/// displaces none.
pub struct RepeatedTexts<T> {
    seen: ParseCache<()>,
    /// `None` marks a text that has no tree to share.
    trees: ParseCache<Option<T>>,
}

impl<T> Default for RepeatedTexts<T> {
    fn default() -> Self {
        RepeatedTexts { seen: ParseCache::default(), trees: ParseCache::default() }
    }
}

impl<T> RepeatedTexts<T> {
    /// Returns the result of `parse` for a text, unless the text is new.
    pub fn get(&self, text: &str, parse: impl FnOnce() -> Option<T>) -> Option<Arc<Option<T>>> {
        self.trees.cached(text).or_else(|| match self.seen.cached(text) {
            Some(_) => self.trees.get(text, |_| Ok(parse())).ok(),
            None => self.seen.get(text, |_| Ok(())).ok().and(None),
        })
    }
}

/// The templates of simple queries. An outline that comes only once pays for no tree, and displaces
/// no other.
#[derive(Default)]
pub(crate) struct Templates {
    new_outlines: ParseCache<SeenLiterals>,
    repeated_outlines: ParseCache<Arc<SeenLiterals>>,
    /// `None` marks a template that has no tree to share.
    trees: ParseCache<Option<Template>>,
}

impl Templates {
    /// Returns a simple query without parsing it, if an earlier one differed only in literals.
    pub(crate) fn script(&self, text: &str) -> Option<Script> {
        let split = SplitText::new(text)?;
        let outline = split.outline();
        let seen = self.repeated_outlines.cached(outline).or_else(|| {
            match self.new_outlines.cached(outline) {
                Some(seen) => self.repeated_outlines.get(outline, |_| Ok(seen)).ok(),
                None => self.new_outlines.get(outline, |_| Ok(split.first_seen())).ok().and(None),
            }
        })?;
        let keeping = |kept| {
            let instance = split.instance(&seen, kept);
            let template = self.trees.get(instance.template(), |_| Ok(instance.parse())).ok()?;
            Some((instance, template))
        };
        let (mut instance, mut template) = keeping(Variety::One)?;
        if Option::as_ref(&template).is_none_or(Template::is_refused) {
            (instance, template) = keeping(Variety::Few)?;
        }
        Some(instance.into_script(Option::as_ref(&template)?))
    }
}
