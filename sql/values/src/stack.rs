//! Stack overflow protection. Client input determines recursion depth, and an overflow kills the
//! process with all its sessions, so recursion must not rely on the thread's stack size.
//!
//! - STACK-1. Depth is limited before a tree is built: the parser counts nesting and operator
//!   chains in the tokens, and the binder counts levels. Exceeding a limit fails with 54001, as
//!   with PostgreSQL's `max_stack_depth`.
//! - STACK-2. Each level of a recursion goes through [`grow_stack`], which switches to a new stack
//!   segment when less than [`RED`] remains. Recursive futures use [`GrowStack`].
//! - STACK-3. Derived and library code (clones, comparisons and drops of trees, and sqlparser's
//!   spans) cannot grow the stack, so it gets all it needs up front: [`RED`] covers the deepest
//!   tree that STACK-1 allows. Trees are therefore owned by [`Tree`] or `Plan`, which drop them
//!   through [`grow_stack`].
//!
//! HAZARD: changing a limit in STACK-1, or greatly enlarging `Expr` or `Node`, changes the space
//! that STACK-3 needs. Parser and plan tests run those operations on the deepest trees.
//!
//! Segments reserve only address space. Only touched pages use memory, and a segment is freed when
//! its call returns.

use std::fmt;
use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;

/// Scale factor for the larger stack frames of debug builds.
const FRAMES: usize = if cfg!(debug_assertions) { 4 } else { 1 };

/// Minimum free stack that [`grow_stack`] guarantees, in bytes.
pub const RED: usize = FRAMES * (32 << 20);

/// Size of a new stack segment.
pub const PIECE: usize = 2 * RED;

/// A thread stack size at which statements rarely need a new segment. On a smaller thread, every
/// outermost [`grow_stack`] maps and unmaps one, so `.cargo/config.toml` gives tests this size.
pub const THREAD: usize = RED + (8 << 20);

/// Calls `run` with at least [`RED`] bytes of free stack.
#[inline]
pub fn grow_stack<T>(run: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(RED, PIECE, run)
}

/// A syntax tree that grows the stack before it is cloned or dropped.
pub struct Tree<T>(Option<Box<T>>);

impl<T> Tree<T> {
    /// Wraps a tree.
    pub fn new(tree: T) -> Self {
        Tree(Some(Box::new(tree)))
    }
}

impl<T> Deref for Tree<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("the tree is present until drop")
    }
}

impl<T: Clone> Clone for Tree<T> {
    fn clone(&self) -> Self {
        grow_stack(|| Tree(self.0.clone()))
    }
}

impl<T: fmt::Debug> fmt::Debug for Tree<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        grow_stack(|| self.deref().fmt(f))
    }
}

impl<T> Drop for Tree<T> {
    fn drop(&mut self) {
        let tree = self.0.take();
        grow_stack(|| drop(tree));
    }
}

/// Like `Box::pin(make())`, which copies the future's whole, mostly uninitialised state. Allocating
/// first lets the compiler build it in place.
#[inline]
pub fn pin_in_place<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}

/// A recursive future that grows the stack before it is polled or dropped.
pub struct GrowStack<'f, T>(Option<BoxFuture<'f, T>>);

impl<'f, T> GrowStack<'f, T> {
    /// Wraps a future.
    pub fn new(future: impl Future<Output = T> + Send + 'f) -> Self {
        GrowStack(Some(Box::pin(future)))
    }

    /// Wraps a large future without copying it ([`pin_in_place`]).
    #[inline]
    pub fn with<F: Future<Output = T> + Send + 'f>(make: impl FnOnce() -> F) -> Self {
        let future = pin_in_place(make);
        GrowStack(Some(future))
    }
}

impl<T> Future for GrowStack<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let future = self.0.as_mut().expect("the future is present until drop");
        grow_stack(|| future.as_mut().poll(cx))
    }
}

impl<T> Drop for GrowStack<'_, T> {
    fn drop(&mut self) {
        let future = self.0.take();
        grow_stack(|| drop(future));
    }
}
