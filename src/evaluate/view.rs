//! A key as an operation sees it, and the types that each group of commands accepts.

use super::condition::Current;
use crate::message::operation::OperationError;
use crate::vclock::{Contents, Entry, ExpiresAt, KeyType, Outline, Path};
use bytes::Bytes;

/// A key at one instant, with conflicts resolved by last-writer-wins. It may lack the members that the operation does not name.
#[derive(Clone, Copy)]
pub(crate) struct KeyView<'a> {
    /// `None` if the key is missing.
    pub(super) outline: Option<&'a Outline>,
    source: Source<'a>,
    /// Unix milliseconds.
    pub(super) wall_ms: u64,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    /// Nothing is known.
    Unread,
    /// A quorum read. It shows no values, since they may change before the write.
    Quorum,
    /// The edit is committed only to exactly these versions.
    Versions { entry: &'a Entry, last_writer_wins: bool },
}

impl<'a> KeyView<'a> {
    /// For an operation whose edit does not depend on the key.
    #[inline]
    pub fn unread(wall_ms: u64) -> KeyView<'a> {
        KeyView { outline: None, source: Source::Unread, wall_ms }
    }

    /// The view of a lock's holder.
    pub fn of_read(outline: Option<&'a Outline>, wall_ms: u64) -> KeyView<'a> {
        KeyView { outline, source: Source::Quorum, wall_ms }
    }

    /// The view of a proposer or a block. `outline` is [that of the key](Outline::of_key). Only a native transaction may do without
    /// `last_writer_wins`.
    pub fn of_versions(entry: &'a Entry, outline: Option<&'a Outline>, wall_ms: u64, last_writer_wins: bool) -> KeyView<'a> {
        KeyView { outline, source: Source::Versions { entry, last_writer_wins }, wall_ms }
    }

    /// The expiry that a write keeps. `None` if the key is missing.
    pub fn expires_at(&self) -> Option<ExpiresAt> {
        match self.outline {
            Some(outline) => Some(outline.expires_at),
            None => self.whole().ok()?.expires_at(),
        }
    }

    /// The write of an unread key finds out for itself.
    pub(super) fn may_exist(&self) -> bool {
        self.outline.is_some() || matches!(self.source, Source::Unread)
    }

    pub(super) fn has_versions(&self) -> bool {
        matches!(self.source, Source::Versions { .. })
    }

    pub(super) fn contents(&self) -> Option<&'a Contents> {
        self.outline.map(|outline| &outline.contents)
    }

    /// The value at a path.
    pub(super) fn at(&self, path: &Path) -> Result<Current<'a>, OperationError> {
        let Source::Versions { entry, .. } = self.source else { return Err(OperationError::NeedsTransaction) };
        Ok(Current::of_winners(entry, path, self.wall_ms))
    }

    /// The whole value as a native transaction sees it. For that, the sibling of an expired winner may still exist.
    pub(super) fn whole(&self) -> Result<Current<'a>, OperationError> {
        let Source::Versions { entry, last_writer_wins } = self.source else { return Err(OperationError::NeedsTransaction) };
        Ok(Current::at(entry, &Path::ROOT, self.wall_ms, last_writer_wins))
    }

    /// The value of a string.
    pub(super) fn string(&self) -> Result<Current<'a>, OperationError> {
        self.members_if(KeyType::is_string)?;
        self.at(&Path::ROOT)
    }

    /// The members of a set.
    pub(super) fn members(&self) -> Result<&'a [Bytes], OperationError> {
        self.members_if(|key_type| key_type == KeyType::Set)
    }

    /// The fields of a hash, or of any other object but a sorted set.
    pub(super) fn fields(&self) -> Result<&'a [Bytes], OperationError> {
        self.members_if(KeyType::has_fields)
    }

    /// The members of a sorted set.
    pub(super) fn scored(&self) -> Result<&'a [Bytes], OperationError> {
        self.members_if(KeyType::has_scores)
    }

    /// A missing key is of every type.
    fn members_if(&self, accepts: fn(KeyType) -> bool) -> Result<&'a [Bytes], OperationError> {
        match self.contents() {
            Some(contents) if !accepts(contents.key_type()) => Err(OperationError::WrongType),
            Some(Contents::Set(names) | Contents::Map { names, .. }) => Ok(names),
            _ => Ok(&[]),
        }
    }
}
