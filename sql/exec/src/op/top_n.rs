//! Top-N selection with a max-heap.

use std::cmp::Ordering;

/// Inserts a row into the heap.
fn insert<T>(heap: &mut Vec<T>, row: T, order: &mut impl FnMut(&T, &T) -> Ordering) {
    let mut at = heap.len();
    heap.push(row);
    while at > 0 {
        let above = (at - 1) / 2;
        if order(&heap[at], &heap[above]).is_le() {
            break;
        }
        heap.swap(at, above);
        at = above;
    }
}

/// Sifts the root down.
fn sink<T>(heap: &mut [T], order: &mut impl FnMut(&T, &T) -> Ordering) {
    let mut at = 0;
    loop {
        let mut below = 2 * at + 1;
        if below >= heap.len() {
            return;
        }
        if below + 1 < heap.len() && order(&heap[below], &heap[below + 1]).is_lt() {
            below += 1;
        }
        if order(&heap[at], &heap[below]).is_ge() {
            return;
        }
        heap.swap(at, below);
        at = below;
    }
}

/// True if `row` sorts before the heap's greatest row. Otherwise it can be discarded.
pub(super) fn is_before<T>(
    heap: &[T],
    row: &T,
    order: &mut impl FnMut(&T, &T) -> Ordering,
) -> bool {
    heap.first().is_some_and(|last| order(row, last).is_lt())
}

/// Replaces the greatest row with the smaller `row` and returns the evicted row.
pub(super) fn replace<T>(
    heap: &mut [T],
    row: T,
    order: &mut impl FnMut(&T, &T) -> Ordering,
) -> Option<T> {
    let last = std::mem::replace(heap.first_mut()?, row);
    sink(heap, order);
    Some(last)
}

/// Returns a heap of the `limit` smallest rows, and the remaining rows.
pub(super) fn gather<T>(
    rows: Vec<T>,
    limit: usize,
    order: &mut impl FnMut(&T, &T) -> Ordering,
) -> (Vec<T>, Vec<T>) {
    let (mut heap, mut others) = (Vec::with_capacity(limit), Vec::new());
    for row in rows {
        if heap.len() < limit {
            insert(&mut heap, row, order);
        } else if is_before(&heap, &row, order) {
            others.extend(replace(&mut heap, row, order));
        } else {
            others.push(row);
        }
    }
    (heap, others)
}

/// Returns the heap's rows in sorted order.
pub(super) fn sorted<T>(mut heap: Vec<T>, order: &mut impl FnMut(&T, &T) -> Ordering) -> Vec<T> {
    for end in (1..heap.len()).rev() {
        heap.swap(0, end);
        sink(&mut heap[..end], order);
    }
    heap
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rows_are_those_of_a_sort() {
        let mut order = |a: &(u32, u32), b: &(u32, u32)| a.0.cmp(&b.0);
        for limit in 1..20 {
            let rows: Vec<(u32, u32)> = (0..100).map(|at| (at * 37 % 23, at)).collect();
            let (heap, others) = gather(rows.clone(), limit, &mut order);
            assert_eq!(heap.len() + others.len(), rows.len());
            let first: Vec<u32> = sorted(heap, &mut order).iter().map(|row| row.0).collect();
            let mut all: Vec<u32> = rows.iter().map(|row| row.0).collect();
            all.sort_unstable();
            assert_eq!(first, all[..limit]);
        }
    }
}
