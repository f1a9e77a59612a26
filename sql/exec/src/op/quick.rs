//! Bentley and McIlroy's quicksort ("Engineering a Sort Function", 1993), with a check for
//! presorted input. PostgreSQL uses the same algorithm, so equal input orders give equal orders of
//! ties.

use std::cmp::Ordering;

/// Shorter slices use insertion sort.
const FEW: usize = 7;
/// Longer slices use a pseudomedian of nine as the pivot.
const MANY: usize = 40;

/// Sorts `rows`. Falls back to the standard library's sort if bad pivots exceed a depth limit.
pub(super) fn sort<T>(rows: &mut [T], order: &mut impl FnMut(&T, &T) -> Ordering) {
    let depth = 4 * (usize::BITS - rows.len().leading_zeros());
    within(rows, order, depth);
}

fn within<T>(mut rows: &mut [T], order: &mut impl FnMut(&T, &T) -> Ordering, mut depth: u32) {
    loop {
        let count = rows.len();
        if count < FEW {
            for new in 1..count {
                let mut at = new;
                while at > 0 && order(&rows[at - 1], &rows[at]).is_gt() {
                    rows.swap(at, at - 1);
                    at -= 1;
                }
            }
            return;
        }
        if rows.windows(2).all(|pair| order(&pair[0], &pair[1]).is_le()) {
            return;
        }
        let Some(less) = depth.checked_sub(1) else {
            return rows.sort_by(|a, b| order(a, b));
        };
        depth = less;
        let pivot = pivot(rows, order);
        rows.swap(0, pivot);
        let (smaller, greater) = parted(rows, order);
        // Recurse into the shorter part and loop on the longer one, to bound the stack.
        let (left, rest) = std::mem::take(&mut rows).split_at_mut(smaller);
        let right = &mut rest[count - smaller - greater..];
        if smaller <= greater {
            within(left, order, depth);
            rows = right;
        } else {
            within(right, order, depth);
            rows = left;
        }
    }
}

/// Returns the index of the median of three rows.
fn median<T>(
    rows: &[T],
    [a, b, c]: [usize; 3],
    order: &mut impl FnMut(&T, &T) -> Ordering,
) -> usize {
    let mut compare = |a: usize, b: usize| order(&rows[a], &rows[b]);
    if compare(a, b).is_lt() {
        match compare(b, c).is_lt() {
            true => b,
            false if compare(a, c).is_lt() => c,
            false => a,
        }
    } else {
        match compare(b, c).is_gt() {
            true => b,
            false if compare(a, c).is_lt() => a,
            false => c,
        }
    }
}

fn pivot<T>(rows: &[T], order: &mut impl FnMut(&T, &T) -> Ordering) -> usize {
    let (first, mut middle, last) = (0, rows.len() / 2, rows.len() - 1);
    if rows.len() == FEW {
        return middle;
    }
    let (mut low, mut high) = (first, last);
    if rows.len() > MANY {
        let step = rows.len() / 8;
        low = median(rows, [low, low + step, low + 2 * step], order);
        middle = median(rows, [middle - step, middle, middle + step], order);
        high = median(rows, [high - 2 * step, high - step, high], order);
    }
    median(rows, [low, middle, high], order)
}

/// Partitions three ways around the first row. Returns the numbers of smaller and greater rows.
fn parted<T>(rows: &mut [T], order: &mut impl FnMut(&T, &T) -> Ordering) -> (usize, usize) {
    let count = rows.len();
    // Rows equal to the pivot collect before `equal_low` and after `equal_high`.
    let (mut equal_low, mut low) = (1, 1);
    let (mut equal_high, mut high) = (count - 1, count - 1);
    loop {
        while low <= high {
            match order(&rows[low], &rows[0]) {
                Ordering::Greater => break,
                Ordering::Equal => {
                    rows.swap(equal_low, low);
                    equal_low += 1;
                }
                Ordering::Less => {}
            }
            low += 1;
        }
        while low <= high {
            match order(&rows[high], &rows[0]) {
                Ordering::Less => break,
                Ordering::Equal => {
                    rows.swap(high, equal_high);
                    equal_high -= 1;
                }
                Ordering::Greater => {}
            }
            high -= 1;
        }
        if low > high {
            break;
        }
        rows.swap(low, high);
        low += 1;
        high -= 1;
    }
    let exchange = |rows: &mut [T], a: usize, b: usize, count: usize| {
        (0..count).for_each(|at| rows.swap(a + at, b + at));
    };
    let (smaller, greater) = (low - equal_low, equal_high - high);
    let moved = equal_low.min(smaller);
    exchange(rows, 0, low - moved, moved);
    let moved = greater.min(count - equal_high - 1);
    exchange(rows, low, count - moved, moved);
    (smaller, greater)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generates pseudorandom keys, paired with their positions.
    fn numbers(count: usize, below: u64) -> Vec<(u64, usize)> {
        let mut state = 1u64;
        let next = |at| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            ((state >> 33) % below, at)
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn all_lengths_are_sorted() {
        for count in 0..200 {
            for below in [1, 2, 10, 1_000] {
                let mut rows = numbers(count, below);
                let mut expected = rows.clone();
                expected.sort_unstable();
                sort(&mut rows, &mut |a, b| a.0.cmp(&b.0));
                assert!(rows.is_sorted_by_key(|row| row.0), "{count} below {below}");
                rows.sort_unstable();
                assert_eq!(rows, expected);
            }
        }
    }

    /// As PostgreSQL 15 gives `select n from (values (2, 0), (0, 1), …) t (k, n) order by k`.
    #[test]
    fn equal_keys_come_in_the_order_that_postgresql_gives_them() {
        let keys = [2, 0, 1, 0, 2, 1, 0, 2, 1, 1];
        let mut rows: Vec<(i32, usize)> = keys.into_iter().zip(0..).collect();
        sort(&mut rows, &mut |a, b| a.0.cmp(&b.0));
        let order: Vec<usize> = rows.iter().map(|row| row.1).collect();
        assert_eq!(order, EXPECTED);
    }

    const EXPECTED: [usize; 10] = [3, 6, 1, 9, 2, 5, 8, 7, 0, 4];
}
