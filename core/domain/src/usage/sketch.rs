//! Sums of weights by name for a stream in any order, in bounded memory: lossy counting, which
//! drops the lighter half of the names when the table is full.

use std::collections::HashMap;

/// No sum lacks more than 2 / `CAPACITY` of all weight.
pub(super) const CAPACITY: usize = 1024;

/// The true sum is from `counted` to `counted + error`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sum {
    pub counted: u64,
    pub error: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sketch {
    sums: HashMap<Vec<u8>, Sum>,
    /// The largest possible sum of a name that is not in the table.
    dropped: u64,
}

impl Sketch {
    pub(super) fn add(&mut self, name: &[u8], weight: u64) {
        if let Some(sum) = self.sums.get_mut(name) {
            sum.counted += weight;
            return;
        }
        if self.sums.len() == CAPACITY {
            self.drop_lighter_half();
        }
        self.sums.insert(name.to_vec(), Sum { counted: weight, error: self.dropped });
    }

    fn drop_lighter_half(&mut self) {
        let mut bounds: Vec<_> = self.sums.values().map(|it| it.counted + it.error).collect();
        self.dropped = *bounds.select_nth_unstable(CAPACITY / 2).1;
        self.sums.retain(|_, it| it.counted + it.error > self.dropped);
    }

    /// Removes a name, and returns its sum.
    pub(super) fn take(&mut self, name: &[u8]) -> Sum {
        let sum = if self.sums.is_empty() { None } else { self.sums.remove(name) };
        sum.unwrap_or(Sum { counted: 0, error: self.dropped })
    }

    pub(super) fn into_sums(self) -> impl Iterator<Item = (Vec<u8>, Sum)> {
        self.sums.into_iter()
    }
}
