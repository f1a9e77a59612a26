//! Keeps the entries with the lowest estimated distances.

use std::cmp::Ordering;

/// An entry, with the interval that holds the score of its row.
pub(crate) struct Neighbour<K> {
    pub(crate) low: f64,
    pub(crate) high: f64,
    pub(crate) key: K,
}

impl<K: Ord> Neighbour<K> {
    fn order(&self, other: &Self) -> Ordering {
        self.high.total_cmp(&other.high).then_with(|| self.key.cmp(&other.key))
    }
}

/// The entries with the lowest upper ends. It ignores those whose score is NaN.
pub(crate) struct Closest<K> {
    pub(crate) kept: Vec<Neighbour<K>>,
    /// The lowest score that a dropped entry may have.
    pub(crate) dropped: f64,
    capacity: usize,
    /// An entry that ends here or later is dropped.
    cutoff: f64,
}

impl<K: Ord> Closest<K> {
    pub(crate) fn new(capacity: usize) -> Self {
        Closest { kept: Vec::new(), dropped: f64::INFINITY, capacity, cutoff: f64::INFINITY }
    }

    #[inline]
    pub(crate) fn offer(&mut self, (low, high): (f64, f64), key: impl FnOnce() -> K) {
        if high < self.cutoff {
            self.kept.push(Neighbour { low, high, key: key() });
            if self.kept.len() / 2 >= self.capacity {
                self.trim();
            }
        } else if low < self.dropped {
            self.dropped = low;
        }
    }

    /// Drops the entries beyond the capacity.
    pub(super) fn trim(&mut self) {
        if self.kept.len() > self.capacity {
            self.kept.select_nth_unstable_by(self.capacity, Neighbour::order);
        }
        for gone in self.kept.drain(self.capacity.min(self.kept.len())..) {
            self.cutoff = self.cutoff.min(gone.high);
            self.dropped = self.dropped.min(gone.low);
        }
    }

    /// Trims the entries, and orders them by their upper ends.
    pub(crate) fn sort(&mut self) {
        self.trim();
        self.kept.sort_unstable_by(Neighbour::order);
    }
}
