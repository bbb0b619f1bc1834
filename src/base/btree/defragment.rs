//! Moves the allocations of a tree, so that the allocator can release the pages that only a few of them keep resident.
//!
//! The allocator does not say which pages are sparse, so a pass moves everything. That works because it fills one page before it
//! takes the next: the first pages become dense, and the others lose their last allocations. A pass changes no item and no size.

use super::buffer;
use super::record::External;
use super::tree::{Node, Subtree, Tree};
use bytes::Bytes;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

/// The allocator gives a longer string pages of its own.
const STRING_BYTES_MAX: usize = 512 << 10;
/// Visiting a node or a string takes about as long as copying this many bytes.
const VISIT_BYTES: usize = 256;

/// The progress of a pass. The tree may change between its steps, which then skip or repeat a few allocations.
#[derive(Default)]
pub(crate) struct Pass {
    /// For each node from the root down, the index of the child or external that is being visited.
    path: Vec<usize>,
}

struct Step<'a> {
    path: &'a mut Vec<usize>,
    remaining_bytes: usize,
    /// The sort prefix of a name in an index.
    prefix_of_name: fn(&[u8]) -> u64,
}

impl Pass {
    /// Returns true once the pass has ended. See [`super::Sequence::defragment`].
    pub(super) fn advance(&mut self, tree: &mut Tree, bytes_max: usize, prefix_of_name: fn(&[u8]) -> u64) -> bool {
        let mut step = Step { path: &mut self.path, remaining_bytes: bytes_max, prefix_of_name };
        let has_ended = step.visit(tree.root_mut(), 0, None).is_continue();
        if has_ended {
            self.path.clear();
        }
        has_ended
    }
}

impl Step<'_> {
    /// `index` is the tree that may have aliases of the names in this one.
    fn visit(&mut self, subtree: &mut Subtree, depth: usize, mut index: Option<&mut Tree>) -> ControlFlow<()> {
        self.spend(VISIT_BYTES);
        if self.path.len() == depth {
            self.move_node(subtree);
            self.path.push(0);
        }

        // A clone, such as a snapshot, would keep the old allocations beside the new ones.
        let Some(node) = Arc::get_mut(&mut subtree.node) else { return Continue(()) };
        loop {
            let at = self.path[depth];
            match node {
                _ if self.remaining_bytes == 0 => return Break(()),
                Node::Branch(children) if at < children.len() => self.visit(&mut children[at], depth + 1, index.as_deref_mut())?,
                Node::Leaf(leaf) if at < leaf.externals.len() => {
                    self.visit_first(&mut leaf.externals[at..], depth + 1, index.as_deref_mut())?;
                }
                _ => return Continue(()),
            }
            self.path.truncate(depth + 1);
            self.path[depth] += 1;
        }
    }

    fn visit_first(&mut self, externals: &mut [External], depth: usize, index: Option<&mut Tree>) -> ControlFlow<()> {
        self.spend(VISIT_BYTES);
        match externals {
            // An index follows the sequence that it belongs to.
            [External::Tree(tree), External::Tree(next), ..] => return self.visit(tree.root_mut(), depth, Some(next)),
            [External::Tree(tree), ..] => return self.visit(tree.root_mut(), depth, None),
            [External::Name(name), ..] => self.move_name(name, index),
            [External::String(string), ..] => self.move_string(string),
            [External::Alias(_), ..] | [] => {}
        }
        Continue(())
    }

    fn move_node(&mut self, subtree: &mut Subtree) {
        let Some(node) = Arc::get_mut(&mut subtree.node) else { return };
        let moved = match node {
            Node::Branch(children) => Node::Branch(buffer::moved(children)),
            Node::Leaf(leaf) => {
                self.spend(leaf.bytes().len());
                Node::Leaf(std::mem::take(leaf).into_moved())
            }
        };
        subtree.node = Arc::new(moved);
    }

    fn move_name(&mut self, name: &mut Bytes, index: Option<&mut Tree>) {
        if name.is_unique() {
            return self.move_string(name);
        }

        self.spend(name.len());
        let Some(leaf) = index.and_then(|index| index.unshared_leaf((self.prefix_of_name)(name))) else { return };
        for external in &mut leaf.externals {
            if let External::Alias(alias) = external
                && alias.as_ptr() == name.as_ptr()
            {
                *alias = Bytes::new();
                self.move_string(name);
                *alias = name.clone();
                return;
            }
        }
    }

    fn move_string(&mut self, string: &mut Bytes) {
        if string.len() <= STRING_BYTES_MAX && string.is_unique() {
            self.spend(string.len());
            *string = Bytes::copy_from_slice(string);
        }
    }

    fn spend(&mut self, bytes: usize) {
        self.remaining_bytes = self.remaining_bytes.saturating_sub(bytes);
    }
}
