//! Short-lived byte strings that share one buffer for each thread.
//!
//! A commit builds several for each key, such as encoded versions and engine keys. On its own, each
//! would cost an allocation, and a second one at its first clone.
//!
//! HAZARD: each result keeps its whole buffer alive. A structure that outlasts the request must
//! store a copy, or hold few of them.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};

const BUFFER_BYTES: usize = 8 << 10;
/// A longer string gets a buffer of its own.
const SHARED_BYTES_MAX: usize = BUFFER_BYTES / 8;

thread_local! {
    /// The unused rest of this thread's buffer.
    static BUFFER: RefCell<BytesMut> = RefCell::default();
}

/// Returns the bytes that `write` appends, which should be at most `len_max`. It must not call this
/// function.
#[inline]
pub fn build(len_max: usize, write: impl FnOnce(&mut BytesMut)) -> Bytes {
    if len_max > SHARED_BYTES_MAX {
        let mut own = BytesMut::with_capacity(len_max);
        write(&mut own);
        return own.freeze();
    }
    BUFFER.with_borrow_mut(|buffer| {
        if buffer.capacity() < len_max {
            *buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        write(buffer);
        buffer.split().freeze()
    })
}

/// Returns the concatenation of `parts`.
#[inline]
pub fn concat(parts: &[&[u8]]) -> Bytes {
    let len = parts.iter().map(|part| part.len()).sum();
    build(len, |out| parts.iter().for_each(|part| out.extend_from_slice(part)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_of_any_length_outlive_their_buffer_unchanged() {
        let expected = |n: usize| vec![n as u8; n * 7 % (2 * SHARED_BYTES_MAX)];
        let built: Vec<Bytes> = (0..1_000).map(|n| concat(&[&expected(n), b"end"])).collect();
        for (n, bytes) in built.iter().enumerate() {
            assert_eq!(bytes.strip_suffix(b"end"), Some(&expected(n)[..]));
        }
    }
}
