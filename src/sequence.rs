//! A persistent sequence: a B-tree whose nodes count their items, and are copied on write.
//!
//! A clone takes constant time, and an access by index logarithmic time. Kept sorted, it is an order-statistic tree.

use bytes::Bytes;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// A node is split once it has this many items or children. Tests use narrow nodes, so that a few items make a deep tree.
const WIDTH_MAX: usize = if cfg!(test) { 8 } else { 32 };
/// The approximate cost of an allocation and its reference count.
const ALLOCATION_BYTES: usize = 48;

/// Estimates memory use, in constant time.
pub(crate) trait HeapSize {
    /// The memory that a value owns besides its own size.
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for () {}

impl HeapSize for u64 {}

impl HeapSize for Bytes {
    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.len()
    }
}

impl<A: HeapSize, B: HeapSize> HeapSize for (A, B) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

/// An item of a sequence.
pub(crate) trait Element: Clone + HeapSize {
    /// A number that never falls along a sorted sequence, and that no update changes. Branches keep it, so that a search by it
    /// visits only one leaf.
    fn sort_prefix(&self) -> u64 {
        0
    }
}

impl Element for Bytes {}

impl<A: Clone + HeapSize, B: Clone + HeapSize> Element for (A, B) {}

/// Every method that takes an index panics if it is out of bounds.
#[derive(Clone)]
pub(crate) struct Sequence<T> {
    root: Subtree<T>,
    item_heap_bytes: usize,
}

/// Only the root may be empty. All leaves have the same depth.
#[derive(Clone)]
struct Subtree<T> {
    len: usize,
    /// The sort prefix of its first item.
    first_prefix: u64,
    node: Arc<Node<T>>,
}

#[derive(Clone)]
enum Node<T> {
    Leaf(Vec<T>),
    Branch(Vec<Subtree<T>>),
}

impl<T> Sequence<T> {
    /// The memory of an item, without its heap memory. Nodes have spare capacity.
    pub const SLOT_BYTES: usize = size_of::<T>() * 3 / 2;

    pub fn len(&self) -> usize {
        self.root.len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn at(&self, index: usize) -> &T {
        self.root.at(index)
    }

    pub fn range(&self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        indexes.map(|index| self.at(index))
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        self.range(0..self.len())
    }

    /// The number of leading items for which `is_before` holds.
    pub fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        self.descend(|child| is_before(child.at(0)), &is_before)
    }

    /// Like [`Self::partition_point`], if `is_before` holds for all items with a lower sort prefix than this, and for none with a
    /// higher one.
    pub fn partition_point_at(&self, prefix: u64, is_before: impl Fn(&T) -> bool) -> usize {
        self.descend(|child| child.first_prefix < prefix || (child.first_prefix == prefix && is_before(child.at(0))), &is_before)
    }

    fn descend(&self, starts_before: impl Fn(&Subtree<T>) -> bool, is_before: impl Fn(&T) -> bool) -> usize {
        let mut skipped = 0;
        let mut subtree = &self.root;
        loop {
            match &*subtree.node {
                Node::Leaf(items) => return skipped + items.partition_point(is_before),
                Node::Branch(children) => {
                    let child = children[1..].partition_point(&starts_before);
                    skipped += total_len(&children[..child]);
                    subtree = &children[child];
                }
            }
        }
    }
}

impl<T: Element> Sequence<T> {
    pub fn insert(&mut self, index: usize, item: T) {
        self.item_heap_bytes += item.heap_bytes();
        if let Some(upper) = self.root.insert(index, item) {
            self.root = Subtree::of(Node::Branch(vec![self.root.clone(), upper]));
        }
    }

    pub fn remove(&mut self, index: usize) -> T {
        let item = self.root.remove(index);
        self.item_heap_bytes -= item.heap_bytes();

        while let Node::Branch(children) = &*self.root.node
            && let [only] = &children[..]
        {
            self.root = only.clone();
        }
        item
    }

    pub fn update<R>(&mut self, index: usize, change: impl FnOnce(&mut T) -> R) -> R {
        let item = self.root.at_mut(index);
        self.item_heap_bytes -= item.heap_bytes();
        let result = change(item);
        self.item_heap_bytes += item.heap_bytes();
        result
    }
}

impl<T: Clone> Sequence<T> {
    /// Takes the items in order, and lets go of each node as it is passed.
    pub fn into_items(self) -> impl Iterator<Item = T> {
        let mut unvisited = vec![self.root];
        let leaves = std::iter::from_fn(move || {
            loop {
                match Arc::unwrap_or_clone(unvisited.pop()?.node) {
                    Node::Leaf(items) => return Some(items),
                    Node::Branch(children) => unvisited.extend(children.into_iter().rev()),
                }
            }
        });
        leaves.flatten()
    }
}

impl<T> Subtree<T> {
    fn width(&self) -> usize {
        match &*self.node {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn at(&self, index: usize) -> &T {
        match &*self.node {
            Node::Leaf(items) => &items[index],
            Node::Branch(children) => {
                let (child, offset) = locate(children, index);
                children[child].at(offset)
            }
        }
    }
}

impl<T: Element> Node<T> {
    fn first_prefix(&self) -> u64 {
        match self {
            Node::Leaf(items) => items.first().map_or(0, T::sort_prefix),
            Node::Branch(children) => children.first().map_or(0, |child| child.first_prefix),
        }
    }
}

impl<T: Element> Subtree<T> {
    fn of(node: Node<T>) -> Subtree<T> {
        let len = match &node {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => total_len(children),
        };
        Subtree { len, first_prefix: node.first_prefix(), node: Arc::new(node) }
    }

    fn at_mut(&mut self, index: usize) -> &mut T {
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => &mut items[index],
            Node::Branch(children) => {
                let (child, offset) = locate(children, index);
                children[child].at_mut(offset)
            }
        }
    }

    /// Returns the upper half if the node was split.
    fn insert(&mut self, index: usize, item: T) -> Option<Subtree<T>> {
        self.len += 1;
        if index == 0 {
            self.first_prefix = item.sort_prefix();
        }

        let upper = Subtree::of(match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => Node::Leaf(insert_and_split(items, index, item)?),
            Node::Branch(children) => {
                let (child, offset) = locate(children, index);
                let sibling = children[child].insert(offset, item)?;
                Node::Branch(insert_and_split(children, child + 1, sibling)?)
            }
        });

        self.len -= upper.len;
        Some(upper)
    }

    fn remove(&mut self, index: usize) -> T {
        self.len -= 1;
        let item = match Arc::make_mut(&mut self.node) {
            Node::Leaf(items) => items.remove(index),
            Node::Branch(children) => {
                let (child, offset) = locate(children, index);
                let item = children[child].remove(offset);
                merge_if_sparse(children, child);
                item
            }
        };

        if index == 0 {
            self.first_prefix = self.node.first_prefix();
        }
        item
    }

    fn append(&mut self, sibling: Subtree<T>) {
        self.len += sibling.len;
        match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(sibling.node)) {
            (Node::Leaf(items), Node::Leaf(more)) => items.extend(more),
            (Node::Branch(children), Node::Branch(more)) => children.extend(more),
            _ => unreachable!("siblings have the same height"),
        }
    }
}

fn total_len<T>(children: &[Subtree<T>]) -> usize {
    children.iter().map(|child| child.len).sum()
}

/// The child that has an index, and the index within it. The end belongs to the last child.
fn locate<T>(children: &[Subtree<T>], mut index: usize) -> (usize, usize) {
    let mut child = 0;
    while child + 1 < children.len() && index >= children[child].len {
        index -= children[child].len;
        child += 1;
    }
    (child, index)
}

fn insert_and_split<T>(slots: &mut Vec<T>, index: usize, item: T) -> Option<Vec<T>> {
    slots.insert(index, item);
    if slots.len() < WIDTH_MAX {
        return None;
    }

    let upper = slots.split_off(WIDTH_MAX / 2);
    slots.shrink_to_fit();
    Some(upper)
}

/// Sparse nodes would keep their capacity, and the tree its height.
fn merge_if_sparse<T: Element>(children: &mut Vec<Subtree<T>>, child: usize) {
    if children[child].len == 0 {
        children.remove(child);
        return;
    }

    let left = child.saturating_sub(1);
    if children[child].width() <= WIDTH_MAX / 4
        && children.get(left + 1).is_some_and(|right| children[left].width() + right.width() < WIDTH_MAX)
    {
        let right = children.remove(left + 1);
        children[left].append(right);
    }
}

impl<T> HeapSize for Sequence<T> {
    fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + self.len() * Self::SLOT_BYTES + self.item_heap_bytes
    }
}

impl<T> Default for Sequence<T> {
    fn default() -> Sequence<T> {
        Sequence { root: Subtree { len: 0, first_prefix: 0, node: Arc::new(Node::Leaf(Vec::new())) }, item_heap_bytes: 0 }
    }
}

impl<T: PartialEq> PartialEq for Sequence<T> {
    fn eq(&self, other: &Sequence<T>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: fmt::Debug> fmt::Debug for Sequence<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::ChaCha8Rng;
    use rand::{RngExt, SeedableRng};

    impl Element for u64 {
        fn sort_prefix(&self) -> u64 {
            self / 4
        }
    }

    #[test]
    fn a_search_by_prefix_finds_what_a_plain_one_does() {
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        let mut sequence = Sequence::<u64>::default();

        for step in 0..6_000 {
            let item = rng.random_range(0..2_000);
            let index = sequence.partition_point_at(item.sort_prefix(), |other| *other < item);
            assert_eq!(index, sequence.partition_point(|other| *other < item));

            if rng.random_bool(if step % 3_000 < 1_000 { 0.9 } else { 0.2 }) {
                sequence.insert(index, item);
            } else if index < sequence.len() {
                sequence.remove(index);
            }
        }
    }

    #[test]
    fn a_sequence_equals_a_vector_and_its_clones_never_change() {
        for seed in 0..10 {
            let rng = &mut ChaCha8Rng::seed_from_u64(seed);
            let mut sequence = Sequence::default();
            let mut model: Vec<Bytes> = Vec::new();
            let mut clones = Vec::new();

            for step in 0..2_000 {
                let insert_share = if step < 900 { 0.8 } else { 0.15 };
                if model.is_empty() || rng.random_bool(insert_share) {
                    let item = Bytes::from(rng.random::<u16>().to_string());
                    let index = sequence.partition_point(|other| *other < item);
                    assert_eq!(index, model.partition_point(|other| *other < item));
                    sequence.insert(index, item.clone());
                    model.insert(index, item);
                } else {
                    let index = [0, rng.random_range(0..model.len()), model.len() - 1][seed as usize % 3];
                    sequence.update(index, |item| item.truncate(1));
                    assert_eq!(sequence.remove(index), model.remove(index)[..1]);
                }

                if step % 97 == 0 {
                    clones.push((sequence.clone(), model.clone()));
                }
            }

            for (sequence, model) in clones {
                assert!(sequence.iter().eq(&model));
                assert_eq!(sequence.item_heap_bytes, model.iter().map(Bytes::heap_bytes).sum::<usize>());
                assert!(sequence.into_items().eq(model));
            }
        }
    }
}
