//! A list whose versions share their unchanged items.
//!
//! Some lists in descriptors grow with the number of other objects: a table's partitions, the foreign
//! keys that refer to it, the roles, and the privileges of schemas. They are divided into pages. A clone
//! shares all pages, and a change copies only the pages that it touches. A page also remembers its
//! stored form, so a new version of a descriptor encodes and decodes only its new pages.
//!
//! - DESCRIPTOR-LIST-1. No page is empty, and none has more than [`PAGE_ITEMS`] items.
//! - DESCRIPTOR-LIST-2. A page's stored form is that of its present items. Mutable access discards it.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::sync::{Arc, OnceLock};
use std::{fmt, slice, vec};

/// The most items of a page.
pub const PAGE_ITEMS: usize = 32;

/// Consecutive items of a [`List`].
pub struct Page<T> {
    items: Vec<T>,
    stored: OnceLock<Box<[u8]>>,
}

impl<T> Page<T> {
    /// Returns the page that was decoded from `stored`, or `None` if it has too few or too many items.
    pub fn decoded(items: Vec<T>, stored: &[u8]) -> Option<Self> {
        let stored = OnceLock::from(Box::from(stored));
        (1..=PAGE_ITEMS).contains(&items.len()).then_some(Page { items, stored })
    }

    /// Returns the items.
    pub fn items(&self) -> &[T] {
        &self.items
    }

    /// Returns the stored form, which `encode` makes if the page has none yet.
    pub fn stored(&self, encode: impl FnOnce(&[T]) -> Vec<u8>) -> &[u8] {
        self.stored.get_or_init(|| encode(&self.items).into())
    }
}

impl<T: Clone> Clone for Page<T> {
    fn clone(&self) -> Self {
        Page { items: self.items.clone(), stored: OnceLock::new() }
    }
}

/// A page at its position in one list.
struct Slot<T> {
    /// The number of items in this page and those before it.
    end: usize,
    page: Arc<Page<T>>,
}

impl<T> Slot<T> {
    fn start(&self) -> usize {
        self.end - self.page.items.len()
    }
}

impl<T: Clone> Slot<T> {
    /// Keeps DESCRIPTOR-LIST-2.
    fn items_mut(&mut self) -> &mut Vec<T> {
        let page = Arc::make_mut(&mut self.page);
        page.stored.take();
        &mut page.items
    }
}

/// See the module's documentation. The methods behave as those of a `Vec`.
pub struct List<T> {
    slots: Vec<Slot<T>>,
}

impl<T> List<T> {
    /// Returns an empty list.
    pub const fn new() -> Self {
        List { slots: Vec::new() }
    }

    /// Returns the number of items.
    pub fn len(&self) -> usize {
        self.slots.last().map_or(0, |slot| slot.end)
    }

    /// Returns whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the items in their order.
    pub fn iter(&self) -> Iter<'_, T> {
        Iter { front: [].iter(), slots: self.slots.iter(), back: [].iter() }
    }

    /// Returns the item at a position.
    pub fn get(&self, at: usize) -> Option<&T> {
        let slot = self.slots.get(self.slot_of(at))?;
        slot.page.items.get(at - slot.start())
    }

    /// Returns the last item.
    pub fn last(&self) -> Option<&T> {
        self.slots.last()?.page.items.last()
    }

    /// Returns the number of items that satisfy `is_before`, which must precede all others.
    pub fn partition_point(&self, mut is_before: impl FnMut(&T) -> bool) -> usize {
        let whole =
            self.slots.partition_point(|slot| slot.page.items.last().is_some_and(&mut is_before));
        match self.slots.get(whole) {
            Some(slot) => slot.start() + slot.page.items.partition_point(is_before),
            None => self.len(),
        }
    }

    /// Returns the items on the pages that `other` does not share. All other items are in both lists.
    pub fn unshared<'l>(&'l self, other: &List<T>) -> Vec<&'l T> {
        let shared: BTreeSet<_> = other.pages().map(Arc::as_ptr).collect();
        let own = self.pages().filter(|page| !shared.contains(&Arc::as_ptr(page)));
        own.flat_map(|page| &page.items).collect()
    }

    /// Returns the pages in their order.
    pub fn pages(&self) -> impl DoubleEndedIterator<Item = &Arc<Page<T>>> {
        self.slots.iter().map(|slot| &slot.page)
    }

    /// Adds pages before the present items.
    pub fn prepend(&mut self, pages: Vec<Arc<Page<T>>>) {
        self.slots.splice(..0, pages.into_iter().map(|page| Slot { end: 0, page }));
        self.renumber();
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        self.slots.clear();
    }

    /// Returns the slot that has the item `at`, or the number of slots if there is no such item.
    fn slot_of(&self, at: usize) -> usize {
        // No earlier slot can have the item, and this one does if those before it are full.
        let first = (at / PAGE_ITEMS).min(self.slots.len());
        match self.slots.get(first) {
            Some(slot) if at < slot.end => first,
            _ => first + self.slots[first..].partition_point(|slot| slot.end <= at),
        }
    }

    fn add_page(&mut self, at: usize, items: Vec<T>) {
        let page = Arc::new(Page { items, stored: OnceLock::new() });
        let start = at.checked_sub(1).map_or(0, |before| self.slots[before].end);
        self.slots.insert(at, Slot { end: start + page.items.len(), page });
    }

    /// Corrects the slots after their pages have changed, and removes the empty ones.
    fn renumber(&mut self) {
        let mut end = 0;
        self.slots.retain_mut(|slot| {
            debug_assert!(slot.page.items.len() <= PAGE_ITEMS, "DESCRIPTOR-LIST-1");
            end += slot.page.items.len();
            slot.end = end;
            !slot.page.items.is_empty()
        });
    }
}

impl<T: Clone> List<T> {
    /// Adds an item at the end.
    pub fn push(&mut self, item: T) {
        match self.slots.last_mut().filter(|slot| slot.page.items.len() < PAGE_ITEMS) {
            Some(slot) => {
                slot.items_mut().push(item);
                slot.end += 1;
            }
            None => self.add_page(self.slots.len(), vec![item]),
        }
    }

    /// Adds an item before the one at a position.
    ///
    /// # Panics
    /// If the position is above the length.
    pub fn insert(&mut self, at: usize, item: T) {
        if at == self.len() {
            return self.push(item);
        }
        let number = self.slot_of(at);
        let offset = at - self.slots[number].start();
        let items = self.slots[number].items_mut();
        items.insert(offset, item);
        if items.len() > PAGE_ITEMS {
            let half = items.split_off(PAGE_ITEMS / 2);
            self.add_page(number + 1, half);
        }
        self.renumber();
    }

    /// Removes the item at a position.
    ///
    /// # Panics
    /// If there is no such item.
    pub fn remove(&mut self, at: usize) -> T {
        let number = self.slot_of(at);
        let offset = at - self.slots[number].start();
        let item = self.slots[number].items_mut().remove(offset);
        self.renumber();
        item
    }

    /// Removes the items that fail a test.
    pub fn retain(&mut self, mut keeps: impl FnMut(&T) -> bool) {
        for slot in &mut self.slots {
            if let Some(first) = slot.page.items.iter().position(|item| !keeps(item)) {
                let items = slot.items_mut();
                let rest = items.split_off(first).into_iter().skip(1);
                items.extend(rest.filter(&mut keeps));
            }
        }
        self.renumber();
    }

    /// Returns the first item that satisfies a test. Only its page is copied.
    pub fn find_mut(&mut self, is_wanted: impl FnMut(&T) -> bool) -> Option<&mut T> {
        let at = self.iter().position(is_wanted)?;
        Some(&mut self[at])
    }

    /// Returns all items for changing them, which copies all pages.
    pub fn iter_mut(&mut self) -> vec::IntoIter<&mut T> {
        Vec::from_iter(self.slots.iter_mut().flat_map(Slot::items_mut)).into_iter()
    }

    /// Sorts the items, and keeps the order of equal ones.
    pub fn sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        let mut items = Vec::from_iter(std::mem::take(self));
        items.sort_by(compare);
        self.extend(items);
    }
}

impl<T> Default for List<T> {
    fn default() -> Self {
        List::new()
    }
}

impl<T> Clone for List<T> {
    fn clone(&self) -> Self {
        let slots = self.slots.iter().map(|slot| Slot { end: slot.end, page: slot.page.clone() });
        List { slots: slots.collect() }
    }
}

impl<T: fmt::Debug> fmt::Debug for List<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl<T: PartialEq> PartialEq for List<T> {
    fn eq(&self, other: &Self) -> bool {
        let pairs = self.pages().zip(other.pages());
        let shared = pairs.take_while(|(own, other)| Arc::ptr_eq(own, other)).count();
        let [own, others] = [self, other].map(|list| list.slots[shared..].iter());
        self.len() == other.len()
            && own.flat_map(|slot| &slot.page.items).eq(others.flat_map(|slot| &slot.page.items))
    }
}

impl<T: Eq> Eq for List<T> {}

impl<T> Index<usize> for List<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        let slot = &self.slots[self.slot_of(at)];
        &slot.page.items[at - slot.start()]
    }
}

impl<T: Clone> IndexMut<usize> for List<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        let number = self.slot_of(at);
        let offset = at - self.slots[number].start();
        &mut self.slots[number].items_mut()[offset]
    }
}

impl<T: Clone> Extend<T> for List<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

impl<T> FromIterator<T> for List<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut list = List::new();
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            list.add_page(list.slots.len(), items.by_ref().take(PAGE_ITEMS).collect());
        }
        list
    }
}

impl<T: Clone> IntoIterator for List<T> {
    type Item = T;
    type IntoIter = vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        let pages = self.slots.into_iter().map(|slot| Arc::unwrap_or_clone(slot.page));
        Vec::from_iter(pages.flat_map(|page| page.items)).into_iter()
    }
}

impl<'l, T> IntoIterator for &'l List<T> {
    type Item = &'l T;
    type IntoIter = Iter<'l, T>;

    fn into_iter(self) -> Iter<'l, T> {
        self.iter()
    }
}

impl<'l, T: Clone> IntoIterator for &'l mut List<T> {
    type Item = &'l mut T;
    type IntoIter = vec::IntoIter<&'l mut T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}

/// The items of a [`List`]. With `Flatten` in its place, the compiler cannot prove that a future which
/// holds one is `Send`.
pub struct Iter<'l, T> {
    front: slice::Iter<'l, T>,
    slots: slice::Iter<'l, Slot<T>>,
    back: slice::Iter<'l, T>,
}

impl<T> Clone for Iter<'_, T> {
    fn clone(&self) -> Self {
        Iter { front: self.front.clone(), slots: self.slots.clone(), back: self.back.clone() }
    }
}

impl<'l, T> Iterator for Iter<'l, T> {
    type Item = &'l T;

    fn next(&mut self) -> Option<&'l T> {
        if let Some(item) = self.front.next() {
            return Some(item);
        }
        let Some(slot) = self.slots.next() else { return self.back.next() };
        self.front = slot.page.items.iter();
        self.front.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let slots = self.slots.as_slice();
        let whole = slots.first().zip(slots.last()).map_or(0, |(a, b)| b.end - a.start());
        let count = self.front.len() + whole + self.back.len();
        (count, Some(count))
    }
}

impl<'l, T> DoubleEndedIterator for Iter<'l, T> {
    fn next_back(&mut self) -> Option<&'l T> {
        if let Some(item) = self.back.next_back() {
            return Some(item);
        }
        let Some(slot) = self.slots.next_back() else { return self.front.next_back() };
        self.back = slot.page.items.iter();
        self.back.next_back()
    }
}

impl<T> ExactSizeIterator for Iter<'_, T> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_behaves_as_a_vector_and_leaves_its_clones_alone() {
        let mut list = List::new();
        let mut model = Vec::new();
        for step in 0..2_000_usize {
            let earlier = list.clone();
            let earlier_model = model.clone();
            let at = step * 7_919 % (model.len() + 1);
            match step % 7 {
                0 => {
                    list.push(step);
                    model.push(step);
                }
                1 if at < model.len() => assert_eq!(list.remove(at), model.remove(at)),
                2 if at < model.len() => {
                    list[at] = step;
                    model[at] = step;
                }
                3 if step % 500 < 7 => {
                    list.retain(|item| item % 3 != 0);
                    model.retain(|item| item % 3 != 0);
                }
                _ => {
                    list.insert(at, step);
                    model.insert(at, step);
                }
            }
            assert!(earlier.iter().eq(&earlier_model));
            assert!(list.iter().rev().eq(model.iter().rev()));
            assert_eq!((list.iter().len(), list.get(at)), (model.len(), model.get(at)));
            assert_eq!(list == earlier, model == earlier_model);
        }
        assert_eq!(list, model.iter().copied().collect());
        list.sort_by(Ord::cmp);
        model.sort_unstable();
        for bound in [0, 1, 777, 1_999, 2_000] {
            let is_before = |item: &usize| *item < bound;
            assert_eq!(list.partition_point(is_before), model.partition_point(is_before));
        }
    }

    #[test]
    fn a_change_touches_one_page_and_discards_its_stored_form() {
        let old: List<u8> = (0..200).collect();
        let stored = |list: &List<u8>| -> Vec<u8> {
            list.pages().flat_map(|page| page.stored(<[u8]>::to_vec)).copied().collect()
        };
        assert!(stored(&old).iter().eq(&old));
        let mut new = old.clone();
        for value in [254, 255] {
            new[100] = value;
            assert!(stored(&new).iter().eq(&new));
        }
        new.retain(|item| *item != 101);
        assert!(stored(&new).iter().eq(&new));
        assert_eq!(new.unshared(&old).len(), PAGE_ITEMS - 1);
        assert!(old.unshared(&new).into_iter().copied().eq(96..128));
    }
}
