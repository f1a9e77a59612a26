//! Boxes large futures on the path of every statement.

use std::pin::Pin;

/// Like `Box::pin(make())`, which copies the future's whole, mostly uninitialised state. Allocating
/// first lets the compiler build it in place.
#[inline]
pub fn pin_in_place<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
