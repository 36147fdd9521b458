//! Sums of the first n of many numbers, in logarithmic time, while the numbers change (Fenwick
//! 1994).
//!
//! Node n of the tree has the sum of the last m numbers up to the n-th, where m is the lowest bit
//! of n: node 6 has the sum of two numbers, the 5th and the 6th. The sum of the first 6 is node 6
//! and node 4.

#[derive(Debug, Default)]
pub(super) struct Fenwick {
    /// Node 0 is not used.
    tree: Vec<i64>,
}

impl Fenwick {
    pub(crate) fn new(numbers: &[i64]) -> Self {
        let mut tree = vec![0; numbers.len() + 1];
        for (index, number) in numbers.iter().enumerate() {
            let node = index + 1;
            let parent = node + (node & node.wrapping_neg());
            let sum = tree.get(node).copied().unwrap_or_default() + number;
            if let Some(slot) = tree.get_mut(node) {
                *slot = sum;
            }
            if let Some(slot) = tree.get_mut(parent) {
                *slot += sum;
            }
        }
        Self { tree }
    }

    /// Adds `change` to the number at `index`, counted from 0.
    pub(super) fn add(&mut self, index: usize, change: i64) {
        let mut node = index + 1;
        while let Some(sum) = self.tree.get_mut(node) {
            *sum += change;
            node += node & node.wrapping_neg();
        }
    }

    /// The sum of the first `count` numbers.
    pub(super) fn sum_of_first(&self, count: usize) -> i64 {
        let mut node = count;
        let mut sum = 0;
        while node > 0 {
            sum += self.tree.get(node).copied().unwrap_or_default();
            node &= node - 1;
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sums_are_those_of_the_numbers(
            numbers in proptest::collection::vec(-9i64..9, 0..200),
            changes in proptest::collection::vec((0usize..200, -9i64..9), 0..50),
        ) {
            let mut numbers = numbers;
            let mut tree = Fenwick::new(&numbers);
            for (index, change) in changes {
                if let Some(number) = numbers.get_mut(index) {
                    *number += change;
                    tree.add(index, change);
                }
            }
            for count in 0..=numbers.len() {
                prop_assert_eq!(tree.sum_of_first(count), numbers[..count].iter().sum::<i64>());
            }
        }
    }
}
