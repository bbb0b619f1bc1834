//! The B-tree of a sequence. All leaves have the same depth, and only the root may be empty.

use super::leaf::{Boundary, Leaf, WEIGHT_MAX};
use super::memory::{Size, allocation_bytes};
use super::reclaim;
use super::record::{External, Reader, Writer};
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// A branch with more children is split. Tests use narrow branches, so that a few leaves make a deep tree.
const CHILDREN_MAX: usize = if cfg!(test) { 8 } else { 32 };
/// The estimate of unshared memory tests this many evenly spaced bytes.
const SAMPLES_MAX: usize = 1_024;

/// The `Packed::sort_prefix` of the items.
pub(super) type PrefixOf = fn(Reader<'_>) -> u64;

#[derive(Clone)]
pub(super) struct Tree(Subtree);

#[derive(Clone)]
pub(super) struct Subtree {
    summary: Summary,
    pub node: Arc<Node>,
}

/// The facts that a parent keeps of each child.
#[derive(Clone, Copy)]
pub(super) struct Summary {
    pub len: usize,
    pub size: Size,
    /// `u64::MAX` if no item expires.
    pub earliest_expiry_ms: u64,
    /// The sort prefix of the first item. That of the root is not used.
    first_prefix: u64,
}

pub(super) enum Node {
    Leaf(Leaf),
    Branch(Vec<Subtree>),
}

impl Clone for Node {
    fn clone(&self) -> Node {
        reclaim::make_room_for(self);
        match self {
            Node::Leaf(leaf) => Node::Leaf(leaf.clone()),
            Node::Branch(children) => Node::Branch(children.clone()),
        }
    }
}

/// Where an edit adds to the sequence. A queue or a load grows at one end, and should leave full leaves behind.
#[derive(Clone, Copy)]
pub(super) enum Growth {
    AtStart,
    Inside,
    AtEnd,
}

/// The start of an item, or the place for a new one. It is valid only until its sequence changes.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    /// The index of the first item of its leaf.
    pub(super) leaf_start: usize,
    pub(super) boundary: Boundary,
}

impl Place {
    pub fn index(self) -> usize {
        self.leaf_start + self.boundary.records
    }
}

impl Tree {
    pub fn of(leaf: Leaf) -> Tree {
        Tree(Subtree::of(Node::Leaf(leaf), |_| 0))
    }

    #[inline]
    pub fn summary(&self) -> &Summary {
        &self.0.summary
    }

    #[inline]
    pub fn as_leaf(&self) -> Option<&Leaf> {
        if let Node::Leaf(leaf) = &*self.0.node { Some(leaf) } else { None }
    }

    pub fn into_root(self) -> Subtree {
        self.0.clone()
    }

    /// Requires: the caller changes no item.
    pub fn root_mut(&mut self) -> &mut Subtree {
        &mut self.0
    }

    /// The last leaf that begins at or before a sort prefix, unless a clone shares it. Requires: the caller changes no item.
    pub fn unshared_leaf(&mut self, prefix: u64) -> Option<&mut Leaf> {
        let mut subtree = &mut self.0;
        loop {
            match Arc::get_mut(&mut subtree.node)? {
                Node::Leaf(leaf) => return Some(leaf),
                Node::Branch(children) => {
                    let (child, _) = choose_child(children, Some(prefix), &|_| true);
                    subtree = &mut children[child];
                }
            }
        }
    }

    /// The leaf that has an index, and the index within it.
    pub fn leaf_at(&self, index: usize) -> (&Leaf, usize) {
        self.0.leaf_at(index)
    }

    /// The last leaf whose first record satisfies `is_before`, or else the first leaf, and the number of records before it.
    pub fn search(&self, prefix: Option<u64>, is_before: &dyn Fn(Reader<'_>) -> bool) -> (usize, &Leaf) {
        let mut skipped = 0;
        let mut subtree = &self.0;
        loop {
            match &*subtree.node {
                Node::Leaf(leaf) => return (skipped, leaf),
                Node::Branch(children) => {
                    let (child, items_before) = choose_child(children, prefix, is_before);
                    skipped += items_before;
                    subtree = &children[child];
                }
            }
        }
    }

    pub fn expired(&self, time_ms: u64, count_max: usize) -> Vec<Reader<'_>> {
        let has_expired = |record: &Reader<'_>| record.expiry_ms().is_some_and(|expiry_ms| expiry_ms <= time_ms);
        let mut found = Vec::new();
        let mut unvisited = vec![&self.0];
        while found.len() < count_max
            && let Some(subtree) = unvisited.pop()
        {
            if subtree.summary.earliest_expiry_ms > time_ms {
                continue;
            }
            match &*subtree.node {
                Node::Leaf(leaf) => found.extend(leaf.records().filter(has_expired).take(count_max - found.len())),
                Node::Branch(children) => unvisited.extend(children.iter().rev()),
            }
        }
        found
    }

    pub fn unshared_bytes(&self) -> usize {
        let total = self.summary().size.memory_bytes;
        let samples = total.div_ceil(WEIGHT_MAX).min(SAMPLES_MAX);
        let stride = total / samples;
        stride * (0..samples).filter(|sample| self.0.is_unshared_at(sample * stride + stride / 2)).count()
    }

    pub fn place_of(&self, index: usize) -> Place {
        let (leaf, offset) = self.leaf_at(index);
        Place { leaf_start: index - offset, boundary: leaf.boundary(offset) }
    }

    pub fn insert(&mut self, place: Place, mut records: Writer, prefix_of: PrefixOf) {
        let growth = match place.index() {
            index if index == self.summary().len => Growth::AtEnd,
            0 => Growth::AtStart,
            _ => Growth::Inside,
        };
        self.edit(place.leaf_start, growth, prefix_of, &mut |leaf| leaf.insert(place.boundary, &mut records));
    }

    /// Removes up to `count` records of one leaf, and returns their number.
    pub fn remove(&mut self, place: Place, mut count: usize, prefix_of: PrefixOf) -> usize {
        self.edit(place.leaf_start, Growth::Inside, prefix_of, &mut |leaf| {
            count = count.min(leaf.len() - place.boundary.records);
            leaf.remove(place.boundary, count);
        });
        count
    }

    /// Changes the leaf that has an index, and rebalances the tree.
    pub fn edit(&mut self, index: usize, growth: Growth, prefix_of: PrefixOf, change: &mut dyn FnMut(&mut Leaf)) {
        self.0.edit(index, growth, prefix_of, change);

        while self.0.node.is_overfull() {
            let mut children = vec![self.0.clone()];
            split_if_overfull(&mut children, 0, growth, prefix_of);
            self.0 = Subtree::of(Node::Branch(children), prefix_of);
        }
        while let Node::Branch(children) = &*self.0.node
            && let [only] = &children[..]
        {
            self.0 = only.clone();
        }
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if self.summary().size.memory_bytes >= reclaim::TREE_BYTES_MIN
            && let Some(Node::Branch(children)) = Arc::get_mut(&mut self.0.node)
        {
            reclaim::free(std::mem::take(children));
        }
    }
}

impl Subtree {
    fn of(node: Node, prefix_of: PrefixOf) -> Subtree {
        reclaim::make_room_for(&node);
        Subtree { summary: node.summarize(prefix_of), node: Arc::new(node) }
    }

    fn leaf_at(&self, index: usize) -> (&Leaf, usize) {
        match &*self.node {
            Node::Leaf(leaf) => (leaf, index),
            Node::Branch(children) => {
                let (child, offset) = locate(children, self.summary.len, index);
                children[child].leaf_at(offset)
            }
        }
    }

    /// Requires: this is not the root, which alone may be empty.
    #[inline]
    fn first_record(&self) -> Reader<'_> {
        let mut subtree = self;
        loop {
            match &*subtree.node {
                Node::Leaf(leaf) => return leaf.records().next().expect("the leaf is not empty"),
                Node::Branch(children) => subtree = &children[0],
            }
        }
    }

    /// True if no other tree has the byte at this offset in the subtree's memory.
    fn is_unshared_at(&self, mut offset: usize) -> bool {
        if Arc::strong_count(&self.node) > 1 {
            return false;
        }

        let mut covers_offset = |size: Size| {
            let is_inside = offset < size.memory_bytes;
            if !is_inside {
                offset -= size.memory_bytes;
            }
            is_inside
        };
        match &*self.node {
            Node::Branch(children) => {
                children.iter().find(|child| covers_offset(child.summary.size)).is_none_or(|child| child.is_unshared_at(offset))
            }
            Node::Leaf(leaf) => match leaf.externals.iter().find(|external| covers_offset(external.size())) {
                Some(External::String(string)) => string.is_unique(),
                Some(External::Tree(tree)) => tree.0.is_unshared_at(offset),
                // An index may have the other reference to a name.
                Some(External::Name(_) | External::Alias(_)) | None => true,
            },
        }
    }

    /// Changes the node, which is copied first if it is shared.
    fn modify<R>(&mut self, prefix_of: PrefixOf, change: impl FnOnce(&mut Node) -> R) -> R {
        let result = change(Arc::make_mut(&mut self.node));
        self.summary = self.node.summarize(prefix_of);
        result
    }

    fn edit(&mut self, index: usize, growth: Growth, prefix_of: PrefixOf, change: &mut dyn FnMut(&mut Leaf)) {
        let children = match Arc::make_mut(&mut self.node) {
            Node::Branch(children) => children,
            Node::Leaf(leaf) => {
                change(leaf);
                self.summary = self.node.summarize(prefix_of);
                return;
            }
        };

        let (child, offset) = locate(children, self.summary.len, index);
        let old = children[child].summary;
        let old_weight = children[child].node.weight();
        let old_width = children.len();
        children[child].edit(offset, growth, prefix_of, change);

        let new = children[child].summary;
        if children[child].node.is_overfull() {
            split_if_overfull(children, child, growth, prefix_of);
        } else if children[child].node.weight() < old_weight {
            merge_if_sparse(children, child, prefix_of);
        }

        // Usually the other children need not be read.
        if children.len() == old_width && new.earliest_expiry_ms <= old.earliest_expiry_ms {
            self.summary = Summary {
                len: self.summary.len - old.len + new.len,
                size: self.summary.size - old.size + new.size,
                earliest_expiry_ms: self.summary.earliest_expiry_ms.min(new.earliest_expiry_ms),
                first_prefix: children[0].summary.first_prefix,
            };
        } else {
            self.summary = self.node.summarize(prefix_of);
        }
    }
}

impl Node {
    fn summarize(&self, prefix_of: PrefixOf) -> Summary {
        // An `Arc` has two reference counts.
        let node_bytes = allocation_bytes(2 * size_of::<usize>() + size_of::<Node>());
        match self {
            Node::Leaf(leaf) => {
                let (size, earliest_expiry_ms) = leaf.summarize();
                let first_prefix = leaf.records().next().map_or(0, prefix_of);
                Summary { len: leaf.len(), size: size + Size::overhead(node_bytes), earliest_expiry_ms, first_prefix }
            }
            Node::Branch(children) => {
                let size = Size::overhead(node_bytes + allocation_bytes(size_of_val(&children[..])));
                let first_prefix = children.first().map_or(0, |child| child.summary.first_prefix);
                let mut total = Summary { len: 0, size, earliest_expiry_ms: u64::MAX, first_prefix };
                for Subtree { summary, .. } in children {
                    total.len += summary.len;
                    total.size = total.size + summary.size;
                    total.earliest_expiry_ms = total.earliest_expiry_ms.min(summary.earliest_expiry_ms);
                }
                total
            }
        }
    }

    /// How full the node is, out of [`WEIGHT_MAX`].
    fn weight(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.weight(),
            Node::Branch(children) => children.len() * (WEIGHT_MAX / CHILDREN_MAX),
        }
    }

    fn is_overfull(&self) -> bool {
        self.weight() > WEIGHT_MAX && !matches!(self, Node::Leaf(leaf) if leaf.len() == 1)
    }

    /// Removes and returns the upper part.
    fn split(&mut self, growth: Growth) -> Node {
        match self {
            Node::Leaf(leaf) => {
                let index = match growth {
                    Growth::AtStart => leaf.len() - leaf.count_trailing(WEIGHT_MAX),
                    Growth::Inside => leaf.count_leading(uneven_half(leaf)),
                    Growth::AtEnd => leaf.count_leading(WEIGHT_MAX),
                };
                Node::Leaf(leaf.split_off(index.clamp(1, leaf.len() - 1)))
            }
            Node::Branch(children) => {
                let upper = children.split_off(children.len() / 2);
                children.shrink_to_fit();
                Node::Branch(upper)
            }
        }
    }

    fn append(&mut self, sibling: Node) {
        match (self, sibling) {
            (Node::Leaf(leaf), Node::Leaf(next)) => leaf.append(next),
            (Node::Branch(children), Node::Branch(more)) => {
                children.reserve_exact(more.len());
                children.extend(more);
            }
            _ => unreachable!("siblings have the same height"),
        }
    }
}

/// A pseudorandom weight around half of a leaf's. Under evenly spread inserts, equal halves would grow through the allocator's size
/// classes in step, and leave the pages of each class nearly empty.
fn uneven_half(leaf: &Leaf) -> usize {
    leaf.weight() / 4 + XxHash3_64::oneshot(leaf.bytes()) as usize % (leaf.weight() / 2)
}

/// The last child whose first record satisfies `is_before`, or else the first child, and the number of items before it.
fn choose_child(children: &[Subtree], prefix: Option<u64>, is_before: &dyn Fn(Reader<'_>) -> bool) -> (usize, usize) {
    let mut child = 0;
    let mut items_before = 0;
    let mut undecided = &children[1..];
    if let Some(prefix) = prefix {
        // The cache misses of a scan overlap, unlike those of a binary search.
        while let [next, rest @ ..] = undecided
            && next.summary.first_prefix < prefix
        {
            items_before += children[child].summary.len;
            child += 1;
            undecided = rest;
        }
        undecided = &undecided[..undecided.iter().take_while(|next| next.summary.first_prefix == prefix).count()];
    }

    let chosen = child + undecided.partition_point(|next| is_before(next.first_record()));
    items_before += children[child..chosen].iter().map(|passed| passed.summary.len).sum::<usize>();
    (chosen, items_before)
}

/// The child that has an index, and the index within it. The end belongs to the last child.
///
/// The children have `len` items together. The scan begins at the nearer end, since that is where a queue changes.
#[inline]
fn locate(children: &[Subtree], len: usize, index: usize) -> (usize, usize) {
    if index < len / 2 {
        let mut offset = index;
        for (child, Subtree { summary, .. }) in children.iter().enumerate() {
            if offset < summary.len {
                return (child, offset);
            }
            offset -= summary.len;
        }
    } else {
        let mut start = len;
        for (child, Subtree { summary, .. }) in children.iter().enumerate().rev() {
            start -= summary.len;
            if start <= index {
                return (child, index - start);
            }
        }
    }
    unreachable!("a branch has the items of its children")
}

fn split_if_overfull(children: &mut Vec<Subtree>, child: usize, growth: Growth, prefix_of: PrefixOf) {
    while children[child].node.is_overfull() {
        let upper = children[child].modify(prefix_of, |node| node.split(growth));
        children.reserve_exact(1);
        children.insert(child + 1, Subtree::of(upper, prefix_of));
        split_if_overfull(children, child + 1, growth, prefix_of);
    }
}

/// Each node has a fixed cost, so one that is less than half full joins a neighbour that has room to spare.
fn merge_if_sparse(children: &mut Vec<Subtree>, child: usize, prefix_of: PrefixOf) {
    if children[child].summary.len == 0 {
        children.remove(child);
        return;
    }
    if children[child].node.weight() >= WEIGHT_MAX / 2 {
        return;
    }

    let fits_with_next = |left: &usize| {
        children.get(left + 1).is_some_and(|right| children[*left].node.weight() + right.node.weight() <= WEIGHT_MAX / 8 * 7)
    };
    if let Some(left) = (child.saturating_sub(1)..=child).find(fits_with_next) {
        let right = Arc::unwrap_or_clone(children.remove(left + 1).node);
        children[left].modify(prefix_of, |node| node.append(right));
    }
}
