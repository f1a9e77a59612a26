//! The global allocator: mimalloc, except for very large buffers and recently freed small blocks.
//!
//! mimalloc grows a buffer by copying it, and keeps the freed copy for about a second. A growing
//! aggregate would thus occupy up to three times the memory that `--sql-memory` counts. The system
//! allocator remaps a large buffer to grow it, and unmaps it when it is freed.
//!
//! This is a separate crate because all others forbid unsafe code. For the same reason, it also asks
//! for huge pages for the program's code.

pub mod counting;
#[cfg(target_os = "linux")]
pub mod huge_pages;
mod recent;

use std::alloc::{GlobalAlloc, Layout, System};

use libmimalloc_sys as mi;

use crate::recent::Class;

/// From this size on, glibc gives each allocation a mapping of its own.
const LARGE_BYTES: usize = 32 << 20;

/// mimalloc, with each thread's recently freed blocks in front of it.
struct MiMalloc;

/// Reallocates by copying.
///
/// # Safety
///
/// As for [`GlobalAlloc::realloc`].
#[inline]
unsafe fn moved(from: &impl GlobalAlloc, block: *mut u8, old: Layout, new: Layout) -> *mut u8 {
    // SAFETY: the new block is distinct from the old one, and both have room for the copied bytes.
    unsafe {
        let moved = from.alloc(new);
        if !moved.is_null() {
            std::ptr::copy_nonoverlapping(block, moved, old.size().min(new.size()));
            from.dealloc(block, old);
        }
        moved
    }
}

// SAFETY: a block whose layout has a class always comes from `Class::take`, and keeps that class
// until it is freed. mimalloc's aligned functions accept every other layout, and `mi_free` accepts
// a block from any of them.
unsafe impl GlobalAlloc for MiMalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match Class::of(layout) {
            Some(class) => class.take(),
            None => unsafe { mi::mi_malloc_aligned(layout.size(), layout.align()).cast() },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let Some(class) = Class::of(layout) else {
            return unsafe { mi::mi_zalloc_aligned(layout.size(), layout.align()).cast() };
        };
        let block = class.take();
        if !block.is_null() {
            unsafe { block.write_bytes(0, layout.size()) };
        }
        block
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match Class::of(layout) {
            Some(class) => unsafe { class.give_back(block) },
            None => unsafe { mi::mi_free(block.cast()) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `size` is valid for this alignment.
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (Class::of(layout), Class::of(new)) {
            (None, None) => unsafe {
                mi::mi_realloc_aligned(block.cast(), size, layout.align()).cast()
            },
            (before, after) if before == after => block,
            _ => unsafe { moved(self, block, layout, new) },
        }
    }
}

/// Chooses an allocator by the size of the allocation.
///
/// Debug builds do not inline its methods, which an unoptimized binary would compile unoptimized.
pub struct Allocator;

#[inline]
fn for_size(bytes: usize) -> &'static dyn GlobalAlloc {
    if bytes < LARGE_BYTES { &MiMalloc } else { &System }
}

// SAFETY: callers pass a block's current size, so each block returns to the allocator that made it.
// All other requirements pass from the caller to that allocator unchanged.
unsafe impl GlobalAlloc for Allocator {
    #[cfg_attr(not(debug_assertions), inline)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { for_size(layout.size()).alloc(layout) }
    }

    #[cfg_attr(not(debug_assertions), inline)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { for_size(layout.size()).alloc_zeroed(layout) }
    }

    #[cfg_attr(not(debug_assertions), inline)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { for_size(layout.size()).dealloc(block, layout) }
    }

    #[cfg_attr(not(debug_assertions), inline)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if (layout.size() < LARGE_BYTES) == (size < LARGE_BYTES) {
            return unsafe { for_size(size).realloc(block, layout, size) };
        }
        // SAFETY: the caller guarantees that `size` is valid for this alignment.
        unsafe {
            moved(self, block, layout, Layout::from_size_align_unchecked(size, layout.align()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    #[test]
    fn every_block_has_its_alignment() {
        for align in [1, 2, 4, 8, 16, 32, 64, 4096] {
            for size in (1..300).chain([1000, 5000, 70_000]) {
                let layout = Layout::from_size_align(size, align).unwrap();
                // Neighbouring blocks of one size class differ in their low address bits.
                let blocks = [(); 4].map(|()| unsafe { ALLOCATOR.alloc(layout) });
                for block in blocks {
                    assert!(!block.is_null() && block.addr() % align == 0, "{layout:?}");
                    unsafe { ALLOCATOR.dealloc(block, layout) };
                }
            }
        }
    }

    #[test]
    fn buffers_that_grow_and_shrink_never_overlap() {
        let sizes = || (1..9_000).step_by(7).chain((1..9_000).rev().step_by(11));
        let mut buffers = [Vec::new(), Vec::new(), Vec::new()];
        for size in sizes() {
            for (buffer, byte) in buffers.iter_mut().zip(1u8..) {
                buffer.reserve_exact(size - buffer.len().min(size));
                buffer.resize(size, byte);
                buffer.shrink_to_fit();
            }
            for (buffer, byte) in buffers.iter().zip(1u8..) {
                assert_eq!(*buffer, vec![byte; size]);
            }
        }
    }

    #[test]
    fn a_reused_block_is_zeroed_on_request() {
        for size in [1, 8, 9, 100, 1_025, 8_192, 8_193] {
            drop(std::hint::black_box(vec![0xffu8; size]));
            assert!(std::hint::black_box(vec![0u8; size]).iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn contents_survive_moves_between_the_allocators() {
        let mut bytes: Vec<u8> = (0..=255).collect();
        for size in [LARGE_BYTES - 1, LARGE_BYTES, 2 * LARGE_BYTES, LARGE_BYTES, 256] {
            bytes.reserve_exact(size - bytes.len());
            bytes.shrink_to(size);
            assert_eq!(bytes.capacity(), size);
            assert!(bytes.iter().copied().eq(0..=255));
        }
    }
}
