//! Frees a large tree in steps, so that the other tasks of its thread go on meanwhile.
//!
//! A clone may outlive the command that has deleted its data, so this is part of dropping a tree. It changes nothing but the time
//! at which memory is freed. A thread without a [`Reclaimer`] frees each tree at once.
//!
//! Steps alone could fall behind a writer that replaces a large tree in every batch. So, as in an incremental garbage collector,
//! each new node first frees more of the backlog than it takes.

use super::record::External;
use super::tree::{Node, Subtree};
use std::cell::RefCell;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// A smaller tree is freed at once.
pub(super) const TREE_BYTES_MIN: usize = 1 << 20;
/// The nodes and long strings that one step frees, which takes about a millisecond.
const STEP_ALLOCATIONS: usize = if cfg!(test) { 64 } else { 4_096 };

thread_local! {
    static BACKLOG: RefCell<Option<Backlog>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Backlog {
    subtrees: Vec<Subtree>,
    reclaimer: Option<Waker>,
}

/// While this exists, its thread frees only a part of each large tree, and leaves the rest to [`Reclaimer::poll_step`].
pub(crate) struct Reclaimer(());

impl Reclaimer {
    pub fn for_this_thread() -> Reclaimer {
        BACKLOG.set(Some(Backlog::default()));
        Reclaimer(())
    }

    /// Frees a part of the backlog, once there is one.
    pub fn poll_step(&self, context: &mut Context<'_>) -> Poll<()> {
        let waiting = Backlog { subtrees: Vec::new(), reclaimer: Some(context.waker().clone()) };
        let Backlog { subtrees, .. } = BACKLOG.replace(Some(waiting)).unwrap_or_default();
        if subtrees.is_empty() {
            return Poll::Pending;
        }
        free(subtrees);
        Poll::Ready(())
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        BACKLOG.take();
    }
}

/// Frees twice as many allocations of the backlog as this node has. Call it for each new node.
pub(super) fn make_room_for(node: &Node) {
    let take = |backlog: &RefCell<Option<Backlog>>| Some(std::mem::take(&mut backlog.borrow_mut().as_mut()?.subtrees));
    if let Ok(Some(subtrees)) = BACKLOG.try_with(take)
        && !subtrees.is_empty()
    {
        let externals = if let Node::Leaf(leaf) = node { leaf.externals.len() } else { 0 };
        free_at_most(subtrees, 2 * (1 + externals));
    }
}

/// Frees these subtrees, as far as one step does.
pub(super) fn free(subtrees: Vec<Subtree>) {
    free_at_most(subtrees, STEP_ALLOCATIONS);
}

fn free_at_most(mut subtrees: Vec<Subtree>, allocations_max: usize) {
    let mut allocations = 0;
    while allocations < allocations_max {
        let Some(subtree) = subtrees.pop() else { return };
        match Arc::into_inner(subtree.node) {
            None => continue,
            Some(Node::Branch(children)) => subtrees.extend(children),
            Some(Node::Leaf(leaf)) => {
                for external in leaf.externals {
                    match external {
                        External::Tree(tree) => subtrees.push(tree.into_root()),
                        External::String(string) | External::Name(string) | External::Alias(string) => {
                            allocations += usize::from(string.is_unique())
                        }
                    }
                }
            }
        }
        allocations += 1;
    }

    // A thread that is ending may have no backlog any more.
    _ = BACKLOG.try_with(|backlog| {
        if let Some(backlog) = &mut *backlog.borrow_mut() {
            subtrees.append(&mut backlog.subtrees);
            backlog.subtrees = subtrees;
            backlog.reclaimer.take().into_iter().for_each(Waker::wake);
        }
    });
}
