//! Lets tests assert how often code allocates.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use crate::Allocator;

/// What a thread has allocated. A reallocation counts as an allocation of the new size.
#[derive(Clone, Copy, Debug)]
pub struct Allocated {
    /// The number of allocations.
    pub count: u64,
    /// Their total size.
    pub bytes: u64,
}

thread_local! {
    // Constant, and without a destructor, so using it never allocates.
    static ALLOCATED: Cell<Allocated> = const { Cell::new(Allocated { count: 0, bytes: 0 }) };
}

/// Returns what this thread has allocated so far, if [`Counting`] is the global allocator.
pub fn allocated() -> Allocated {
    ALLOCATED.get()
}

fn count(size: usize) {
    let Allocated { count, bytes } = ALLOCATED.get();
    ALLOCATED.set(Allocated { count: count + 1, bytes: bytes.wrapping_add(size as u64) });
}

/// [`Allocator`], with counters for each thread.
pub struct Counting;

// SAFETY: every call passes to `Allocator` unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { Allocator.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { Allocator.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { Allocator.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        unsafe { Allocator.realloc(block, layout, size) }
    }
}
