//! Finds the ranges that contain a key (an interval tree).
//!
//! It is an AVL tree, sorted by the start of the ranges. Each node stores the greatest end in its
//! subtree. A change takes logarithmic time, and a query takes logarithmic time for each match.

use std::cmp::Ordering;

use bytes::Bytes;

use super::spec::GroupId;
use crate::KeyRange;

#[derive(Debug, Default)]
pub(super) struct RangeIndex(Option<Box<Node>>);

#[derive(Debug)]
struct Node {
    range: KeyRange,
    id: GroupId,
    left: RangeIndex,
    right: RangeIndex,
    height: u8,
    /// The greatest end in this subtree; `None` if a range has no end.
    greatest_end: Option<Bytes>,
}

impl RangeIndex {
    pub(super) fn add(&mut self, range: KeyRange, id: GroupId) {
        let Some(node) = &mut self.0 else {
            let left = Self::default();
            let right = Self::default();
            let greatest_end = range.end().cloned();
            self.0 = Some(Box::new(Node { range, id, left, right, height: 1, greatest_end }));
            return;
        };
        match (range.start(), id).cmp(&(node.range.start(), node.id)) {
            Ordering::Less => node.left.add(range, id),
            Ordering::Equal | Ordering::Greater => node.right.add(range, id),
        }
        self.balance();
    }

    pub(super) fn remove(&mut self, range: &KeyRange, id: GroupId) {
        let Some(node) = &mut self.0 else { return };
        match (range.start(), id).cmp(&(node.range.start(), node.id)) {
            Ordering::Less => node.left.remove(range, id),
            Ordering::Greater => node.right.remove(range, id),
            Ordering::Equal => match node.right.pop_first() {
                // The next range in the order takes the place of the removed one.
                Some((next_range, next_id)) => {
                    node.range = next_range;
                    node.id = next_id;
                }
                None => self.0 = node.left.0.take(),
            },
        }
        self.balance();
    }

    /// Appends the ids of all ranges that contain `key`.
    pub(super) fn find(&self, key: &[u8], found: &mut Vec<GroupId>) {
        let Some(node) = &self.0 else { return };
        if node.greatest_end.as_ref().is_some_and(|end| end.as_ref() <= key) {
            return;
        }
        node.left.find(key, found);
        if node.range.start().as_ref() <= key {
            if node.range.contains(key) {
                found.push(node.id);
            }
            node.right.find(key, found);
        }
    }

    /// Removes and returns the first range in the order of the tree.
    fn pop_first(&mut self) -> Option<(KeyRange, GroupId)> {
        if let Some(first) = self.0.as_mut()?.left.pop_first() {
            self.balance();
            return Some(first);
        }
        let Node { range, id, right, .. } = *self.0.take()?;
        *self = right;
        Some((range, id))
    }

    fn height(&self) -> u8 {
        self.0.as_ref().map_or(0, |node| node.height)
    }

    /// How much higher the right subtree is than the left one.
    fn skew(&self) -> i16 {
        let skew = |node: &Node| i16::from(node.right.height()) - i16::from(node.left.height());
        self.0.as_deref().map_or(0, skew)
    }

    /// Restores the balance, the height and the greatest end after a change in a subtree.
    fn balance(&mut self) {
        let skew = self.skew();
        let Some(node) = &mut self.0 else { return };
        if skew > 1 {
            if node.right.skew() < 0 {
                node.right.raise_child(left, right);
            }
            self.raise_child(right, left);
        } else if skew < -1 {
            if node.left.skew() > 0 {
                node.left.raise_child(right, left);
            }
            self.raise_child(left, right);
        } else {
            node.update();
        }
    }

    /// Makes the child on the side `rising` the root. `other` must be the opposite side.
    fn raise_child(&mut self, rising: Side, other: Side) {
        let Some(root) = &mut self.0 else { return };
        let Some(mut child) = rising(root).0.take() else { return };
        // The child's inner subtree moves to the old root, which then moves below the child.
        *rising(root) = std::mem::take(other(&mut child));
        root.update();
        *other(&mut child) = std::mem::take(self);
        child.update();
        self.0 = Some(child);
    }
}

/// Selects the left or the right child, so that one function performs both rotations.
type Side = fn(&mut Node) -> &mut RangeIndex;

fn left(node: &mut Node) -> &mut RangeIndex {
    &mut node.left
}

fn right(node: &mut Node) -> &mut RangeIndex {
    &mut node.right
}

impl Node {
    /// Recomputes `height` and `greatest_end` from the children.
    fn update(&mut self) {
        self.height = 1 + self.left.height().max(self.right.height());
        let mut greatest = self.range.end();
        for child in self.left.0.iter().chain(&self.right.0) {
            greatest = match (greatest, &child.greatest_end) {
                (Some(end), Some(child_end)) => Some(end.max(child_end)),
                _ => None,
            };
        }
        if greatest != self.greatest_end.as_ref() {
            self.greatest_end = greatest.cloned();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_height_stays_logarithmic_while_sorted_ranges_come_and_go() {
        let key = |number: usize| Bytes::from(number.to_be_bytes().to_vec());
        let range = |number| KeyRange::between(key(number), Some(key(number + 2)));
        let mut index = RangeIndex::default();
        (0..4096).for_each(|number| index.add(range(number), GroupId(number)));
        assert_eq!(index.height(), 13);
        (0..4090).for_each(|number| index.remove(&range(number), GroupId(number)));
        assert_eq!(index.height(), 3);
        let mut found = Vec::new();
        index.find(&key(4091), &mut found);
        assert_eq!(found, [GroupId(4090), GroupId(4091)]);
    }
}
