//! Stores the long lists of a descriptor page by page ([`List`]).
//!
//! Protobuf merges concatenated messages, and appends their repeated fields. Each page but a list's
//! last is therefore a message of its own, with only its items. These precede the rest of the
//! descriptor, each behind a field that gives its list and its length:
//!
//! ```text
//! version | mark, page | mark, page | ... | the descriptor, with the last page of each list
//! ```
//!
//! A nested message can have pages in front of it too, as the privileges of each database do.
//!
//! - CODEC-PAGES-1. A reader that ignores the marks, as release 0.3.0 does, finds the same descriptor.
//!   The pages need no gate, and a record without marks needs no migration.
//! - CODEC-PAGES-2. A page that the process has in memory is not decoded again. It stands in only for
//!   equal bytes with values of the same types, so sharing changes no result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::{Buf, BufMut};
use sql_catalog::descriptor::list::{List, Page};
use sql_values::error::SqlResult;
use sql_values::types::SqlType;
use xxhash_rust::xxh3::xxh3_64;

use super::corrupted;

/// The key of field 950 of a descriptor, whose eight bytes are a list's number and a page's length.
const MARK: [u8; 2] = [0xb1, 0x3b];
/// The pages that [`InMemory`] lists before it first looks for freed ones.
const FIRST_SWEEP: usize = 1_024;

/// The decoded pages of one kind of list. It keeps none of them alive.
struct InMemory<T> {
    /// By the hash of their bytes, and then by the OIDs of their values' types.
    pages: BTreeMap<u64, (Vec<u32>, Weak<Page<T>>)>,
    sweep_at: usize,
}

impl<T> InMemory<T> {
    fn insert(&mut self, hash: u64, types: &[u32], page: &Arc<Page<T>>) {
        if self.pages.len() >= self.sweep_at {
            self.pages.retain(|_, (_, page)| page.strong_count() > 0);
            self.sweep_at = FIRST_SWEEP.max(2 * self.pages.len());
        }
        self.pages.insert(hash, (types.to_vec(), Arc::downgrade(page)));
    }
}

/// A kind of list that is stored in pages.
pub(super) struct Paged<T> {
    /// Its stored number, which is never reused.
    number: u32,
    /// Encodes a descriptor that has only these items.
    encode: fn(&[T]) -> Vec<u8>,
    in_memory: Mutex<InMemory<T>>,
}

/// The pages of a stored descriptor, each with the number of its list.
pub(super) struct StoredPages<'b>(Vec<(u32, &'b [u8])>);

impl<'b> StoredPages<'b> {
    /// Takes the pages off the front of a message.
    pub(super) fn take(message: &mut &'b [u8]) -> SqlResult<Self> {
        let mut pages = Vec::new();
        while let Some(mut rest) = message.strip_prefix(&MARK) {
            let number = rest.try_get_u32_le().ok();
            let page = rest.try_get_u32_le().ok().and_then(|it| rest.split_off(..it as usize));
            pages.push(number.zip(page).ok_or_else(|| corrupted("a truncated list"))?);
            *message = rest;
        }
        Ok(StoredPages(pages))
    }

    /// Takes the only page of a list that [`write_page`] has written.
    pub(super) fn take_only(&mut self, number: u32) -> Option<&'b [u8]> {
        let at = self.0.iter().position(|(own, _)| *own == number)?;
        Some(self.0.remove(at).1)
    }

    /// Fails if a page belongs to none of the lists that have been read.
    pub(super) fn finish(self) -> SqlResult<()> {
        if self.0.is_empty() { Ok(()) } else { Err(corrupted("a list of an unknown kind")) }
    }
}

/// Returns the items that are stored in the descriptor's own message.
pub(super) fn last_page<T>(list: &List<T>) -> &[T] {
    list.pages().next_back().map_or(&[], |page| page.items())
}

/// Appends a message behind its mark.
pub(super) fn write_page(number: u32, stored: &[u8], out: &mut Vec<u8>) {
    out.put_slice(&MARK);
    out.put_u32_le(number);
    out.put_u32_le(stored.len() as u32);
    out.put_slice(stored);
}

impl<T> Paged<T> {
    pub(super) const fn new(number: u32, encode: fn(&[T]) -> Vec<u8>) -> Self {
        let in_memory = Mutex::new(InMemory { pages: BTreeMap::new(), sweep_at: FIRST_SWEEP });
        Paged { number, encode, in_memory }
    }

    /// Appends all pages but the [`last_page`].
    pub(super) fn write(&self, list: &List<T>, out: &mut Vec<u8>) {
        let mut pages = list.pages();
        pages.next_back();
        for page in pages {
            write_page(self.number, page.stored(self.encode), out);
        }
    }

    /// Moves the stored pages of this kind to the front of `list`. The result of `decode` may depend
    /// on `types`, but on nothing else.
    pub(super) fn read(
        &self,
        stored: &mut StoredPages<'_>,
        list: &mut List<T>,
        types: &[SqlType],
        decode: impl Fn(&[u8]) -> SqlResult<Vec<T>>,
    ) -> SqlResult<()> {
        if stored.0.is_empty() {
            return Ok(());
        }
        // A value of a user-defined type refers to one version of it.
        let may_share = types.iter().all(|ty| ty.underlying().user_types().is_empty());
        let types: Vec<u32> = types.iter().map(|ty| ty.underlying().oid()).collect();
        let in_memory = || self.in_memory.lock().unwrap_or_else(PoisonError::into_inner);
        let mut pages = Vec::new();
        for (_, bytes) in stored.0.extract_if(.., |(number, _)| *number == self.number) {
            let hash = xxh3_64(bytes);
            let known = match in_memory().pages.get(&hash) {
                Some((of, page)) if may_share && *of == types => page.upgrade(),
                _ => None,
            };
            if let Some(page) = known.filter(|page| page.stored(self.encode) == bytes) {
                pages.push(page);
                continue;
            }
            let page = Page::decoded(decode(bytes)?, bytes);
            let page = Arc::new(page.ok_or_else(|| corrupted("a page of a wrong size"))?);
            if may_share {
                in_memory().insert(hash, &types, &page);
            }
            pages.push(page);
        }
        list.prepend(pages);
        Ok(())
    }
}
