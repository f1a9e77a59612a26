//! Byte strings in one buffer.

/// A list of byte strings. It needs no offsets while all have one length.
#[derive(Default)]
pub(super) struct Strings {
    data: Vec<u8>,
    /// Empty if all strings have the length `width`.
    ends: Vec<usize>,
    width: usize,
    len: usize,
}

impl Strings {
    pub(super) fn push(&mut self, string: &[u8]) {
        if self.len == 0 {
            self.width = string.len();
        }
        self.data.extend_from_slice(string);
        if string.len() != self.width || !self.ends.is_empty() {
            let width = self.width;
            self.ends.extend((self.ends.len()..self.len).map(|at| (at + 1) * width));
            self.ends.push(self.data.len());
        }
        self.len += 1;
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.data.shrink_to_fit();
        self.ends.shrink_to_fit();
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the memory that it occupies.
    pub(super) fn bytes(&self) -> usize {
        self.data.capacity() + self.ends.capacity() * size_of::<usize>()
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> &[u8] {
        if self.ends.is_empty() {
            return &self.data[at * self.width..][..self.width];
        }
        &self.data[at.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[at]]
    }
}
