//! Stable sorts for code that runs rarely.
//!
//! The standard library compiles its whole sort again for each type and closure. These functions
//! share one copy, which sorts indices. That costs an allocation, and a dynamic call per comparison.

use std::cmp::Ordering;
use std::mem;

/// Like [`slice::sort_by`].
pub(crate) fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let order = sorted_indices(items.len(), &|one, other| compare(&items[one], &items[other]));
    permute(order, &mut |one, other| items.swap(one, other));
}

/// Like [`slice::sort_by_key`].
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    sort_by(items, |one, other| key(one).cmp(&key(other)));
}

/// Returns the index of the item that belongs in each position, or nothing if all are in place.
fn sorted_indices(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..len).all(|index| compare(index - 1, index).is_le()) {
        return Vec::new();
    }

    let mut order: Vec<_> = (0..len).collect();
    // Unlike an unstable sort with a tiebreak, this is fast for sorted runs and few distinct keys.
    order.sort_by(|one, other| compare(*one, *other));
    order
}

/// Moves the item at `order[position]` to each position, one cycle at a time.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut position = start;
        loop {
            let source = mem::replace(&mut order[position], position);
            if source == start || source == position {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::sort_by_key;

    #[test]
    fn every_short_list_gets_the_order_of_a_stable_sort() {
        for len in 0..=6 {
            for number in 0..4_u32.pow(len) {
                let digits = (0..len).map(|place| (number / 4_u32.pow(place) % 4, place));
                let mut sorted: Vec<_> = digits.collect();
                let mut expected = sorted.clone();

                sort_by_key(&mut sorted, |(digit, _)| *digit);
                expected.sort_by_key(|(digit, _)| *digit);
                assert_eq!(sorted, expected);
            }
        }
    }
}
