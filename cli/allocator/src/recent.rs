//! Keeps the small blocks that a thread has freed last, and hands them out again first.
//!
//! mimalloc reuses a freed block only after all other free blocks of its page. A statement's
//! short-lived allocations would thus walk through whole pages, and evict the statement's code and
//! data from the processor's caches. A thread keeps at most 800 KiB here, until it exits.

use std::alloc::Layout;
use std::cell::Cell;
use std::ptr::null_mut;

use libmimalloc_sys as mi;

/// The size of the smallest class, which must hold a pointer.
const TINY_BYTES: usize = 8;
/// The step between small classes, and the alignment of all classes but the smallest.
const SMALL_STEP: usize = 16;
const SMALL_BYTES: usize = 1 << 10;
const SMALL_CLASSES: usize = SMALL_BYTES / SMALL_STEP;
/// No step is larger than that of mimalloc's own size classes, so rounding up wastes nothing.
const MEDIUM_STEP: usize = 256;
const MEDIUM_BYTES: usize = 8 << 10;
const CLASSES: usize = 1 + SMALL_CLASSES + (MEDIUM_BYTES - SMALL_BYTES) / MEDIUM_STEP;
/// Blocks that are kept of each small class, and of each medium one.
const SMALL_KEPT: u8 = 16;
const MEDIUM_KEPT: u8 = 2;

/// A stack of free blocks for each class. A block starts with the address of the next one.
struct Stacks {
    tops: [Cell<*mut u8>; CLASSES],
    depths: [Cell<u8>; CLASSES],
}

thread_local! {
    static STACKS: Stacks = const {
        Stacks {
            tops: [const { Cell::new(null_mut()) }; CLASSES],
            depths: [const { Cell::new(0) }; CLASSES],
        }
    };
}

impl Stacks {
    #[inline]
    fn pop(&self, Class(at): Class) -> Option<*mut u8> {
        let block = self.tops[at].get();
        if block.is_null() {
            return None;
        }
        // SAFETY: `Class::give_back` wrote this pointer, and nothing else refers to the block.
        self.tops[at].set(unsafe { block.cast::<*mut u8>().read() });
        self.depths[at].set(self.depths[at].get() - 1);
        Some(block)
    }
}

impl Drop for Stacks {
    fn drop(&mut self) {
        for class in (0..CLASSES).map(Class) {
            while let Some(block) = self.pop(class) {
                // SAFETY: the block came from `mi_malloc` and is unused.
                unsafe { mi::mi_free(block.cast()) };
            }
        }
    }
}

/// Layouts whose blocks are interchangeable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Class(usize);

impl Class {
    /// Returns `None` for a large size or alignment.
    #[inline]
    pub(crate) fn of(layout: Layout) -> Option<Class> {
        // `malloc` aligns a block to its size or to 16 bytes, whichever is less.
        let bytes = layout.size().max(layout.align());
        if layout.align() > SMALL_STEP || bytes > MEDIUM_BYTES {
            return None;
        }
        Some(Class(match bytes {
            ..=TINY_BYTES => 0,
            _ if bytes <= SMALL_BYTES => bytes.div_ceil(SMALL_STEP),
            _ => SMALL_CLASSES + (bytes - SMALL_BYTES).div_ceil(MEDIUM_STEP),
        }))
    }

    /// The size of the class's blocks.
    #[inline]
    fn bytes(self) -> usize {
        match self.0 {
            0 => TINY_BYTES,
            at if at <= SMALL_CLASSES => at * SMALL_STEP,
            at => SMALL_BYTES + (at - SMALL_CLASSES) * MEDIUM_STEP,
        }
    }

    /// Allocates a block. Returns null if memory is exhausted.
    #[inline]
    pub(crate) fn take(self) -> *mut u8 {
        // The destructors of other thread-local values may run after that of the stacks.
        let kept = STACKS.try_with(|stacks| stacks.pop(self)).ok().flatten();
        // SAFETY: `mi_malloc` accepts any size.
        kept.unwrap_or_else(|| unsafe { mi::mi_malloc(self.bytes()).cast() })
    }

    /// Frees a block.
    ///
    /// # Safety
    ///
    /// The block must come from [`Class::take`] of this class, on any thread, and is not used again.
    #[inline]
    pub(crate) unsafe fn give_back(self, block: *mut u8) {
        let Class(at) = self;
        let limit = if at <= SMALL_CLASSES { SMALL_KEPT } else { MEDIUM_KEPT };
        let is_kept = STACKS.try_with(|stacks| {
            let depth = stacks.depths[at].get();
            if depth < limit {
                // SAFETY: every class has the size and the alignment of a pointer.
                unsafe { block.cast::<*mut u8>().write(stacks.tops[at].replace(block)) };
                stacks.depths[at].set(depth + 1);
            }
            depth < limit
        });
        if !is_kept.unwrap_or(false) {
            unsafe { mi::mi_free(block.cast()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_gets_the_smallest_class_that_holds_it() {
        for size in 1..=MEDIUM_BYTES {
            let class = Class::of(Layout::from_size_align(size, 1).unwrap()).unwrap();
            assert!(class.0 < CLASSES && class.bytes() >= size, "{size}");
            assert!(class.0 == 0 || Class(class.0 - 1).bytes() < size, "{size}");
        }
        assert_eq!(Class::of(Layout::new::<[u8; MEDIUM_BYTES + 1]>()), None);
    }

    #[test]
    fn a_thread_keeps_few_blocks_and_reuses_the_last_one_first() {
        let class = Class(CLASSES - 1);
        let blocks = [(); 5].map(|()| class.take());
        blocks.iter().for_each(|block| unsafe { class.give_back(*block) });
        assert_eq!(STACKS.with(|stacks| stacks.depths[class.0].get()), MEDIUM_KEPT);
        let again = [(); 2].map(|()| class.take());
        assert_eq!(again, [blocks[1], blocks[0]]);
        again.iter().for_each(|block| unsafe { class.give_back(*block) });
    }
}
