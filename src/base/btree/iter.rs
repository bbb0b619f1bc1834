//! Decodes consecutive items, with one descent for each leaf.

use super::record::{Packed, Reader, Records};
use super::tree::Tree;
use std::marker::PhantomData;
use std::ops::Range;

pub(crate) struct Iter<'a, T> {
    cursor: Cursor<'a>,
    items: PhantomData<fn() -> T>,
}

pub(super) struct Cursor<'a> {
    tree: &'a Tree,
    indexes: Range<usize>,
    /// The records of one leaf from the start of `indexes` on.
    front: Option<Records<'a>>,
    /// The records of one leaf up to the end of `indexes`. A leaf can only be decoded forwards.
    back: Vec<Reader<'a>>,
}

impl<'a> Cursor<'a> {
    pub fn new(tree: &'a Tree, indexes: Range<usize>) -> Cursor<'a> {
        assert!(indexes.end <= tree.summary().len, "the range is within the sequence");
        Cursor { tree, indexes, front: None, back: Vec::new() }
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = Reader<'a>;

    fn next(&mut self) -> Option<Reader<'a>> {
        let index = self.indexes.next()?;
        self.front.as_mut().and_then(Records::next).or_else(|| {
            let (leaf, offset) = self.tree.leaf_at(index);
            self.front.insert(leaf.records_at(offset)).next()
        })
    }
}

impl<'a> DoubleEndedIterator for Cursor<'a> {
    fn next_back(&mut self) -> Option<Reader<'a>> {
        let index = self.indexes.next_back()?;
        if self.back.is_empty() {
            let (leaf, offset) = self.tree.leaf_at(index);
            self.back.reserve(offset + 1);
            self.back.extend(leaf.records().take(offset + 1));
        }
        self.back.pop()
    }
}

impl<'a, T> Iter<'a, T> {
    pub(super) fn new(tree: &'a Tree, indexes: Range<usize>) -> Iter<'a, T> {
        Iter { cursor: Cursor::new(tree, indexes), items: PhantomData }
    }
}

impl<T: Packed> Iterator for Iter<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        Some(self.cursor.next()?.read())
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.cursor.indexes.size_hint()
    }
}

impl<T: Packed> DoubleEndedIterator for Iter<'_, T> {
    fn next_back(&mut self) -> Option<T> {
        Some(self.cursor.next_back()?.read())
    }
}

impl<T: Packed> ExactSizeIterator for Iter<'_, T> {}
