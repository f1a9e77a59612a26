//! The global allocator: mimalloc, except for very large buffers.
//!
//! mimalloc grows a buffer by copying it, and keeps the freed copy for about a second. A growing
//! aggregate would thus occupy up to three times the memory that `--sql-memory` counts. The system
//! allocator remaps a large buffer to grow it, and unmaps it when it is freed.
//!
//! This is a separate crate because all others forbid unsafe code.

use std::alloc::{GlobalAlloc, Layout, System};

use libmimalloc_sys as mi;

/// From this size on, glibc gives each allocation a mapping of its own.
const LARGE_BYTES: usize = 32 << 20;

/// The alignment that `malloc` gives to every block of at least this size.
const MALLOC_ALIGNMENT: usize = 16;

/// mimalloc. The `mimalloc` crate always calls the aligned functions, which take twice as long.
struct MiMalloc;

#[inline]
fn malloc_aligns(align: usize, size: usize) -> bool {
    align <= MALLOC_ALIGNMENT && align <= size
}

// SAFETY: mimalloc's functions accept any size, and each branch returns a block with the layout's
// alignment. `mi_free` and the reallocating functions accept a block from any of them.
unsafe impl GlobalAlloc for MiMalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match malloc_aligns(layout.align(), layout.size()) {
            true => unsafe { mi::mi_malloc(layout.size()).cast() },
            false => unsafe { mi::mi_malloc_aligned(layout.size(), layout.align()).cast() },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { mi::mi_zalloc_aligned(layout.size(), layout.align()).cast() }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        unsafe { mi::mi_free(block.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { mi::mi_realloc_aligned(block.cast(), size, layout.align()).cast() }
    }
}

/// Chooses an allocator by the size of the allocation.
pub struct Allocator;

#[inline]
fn for_size(bytes: usize) -> &'static dyn GlobalAlloc {
    if bytes < LARGE_BYTES { &MiMalloc } else { &System }
}

// SAFETY: callers pass a block's current size, so each block returns to the allocator that made it.
// All other requirements pass from the caller to that allocator unchanged.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { for_size(layout.size()).alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { for_size(layout.size()).alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { for_size(layout.size()).dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if (layout.size() < LARGE_BYTES) == (size < LARGE_BYTES) {
            return unsafe { for_size(size).realloc(block, layout, size) };
        }
        // SAFETY: the caller guarantees that `size` is valid for this alignment. The new block is
        // distinct from the old one, and both have room for the copied bytes.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                std::ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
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
