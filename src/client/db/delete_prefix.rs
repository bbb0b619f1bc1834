//! Deletes of all keys that have a prefix.

use super::{Db, Error};
use crate::message::DatabaseId;
use crate::ops::{PrefixDelete, Walk, invalid};

/// The result of [`Db::delete_prefix`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct PrefixDeleted {
    /// The number of keys that were deleted.
    pub deleted: usize,
    /// The number of keys that were listed but left, because they belong to S3 buckets. Most of a large bucket is not listed.
    pub skipped: usize,
}

impl Db {
    /// Deletes the keys that start with `prefix`, which must not be empty, except for those of S3 buckets.
    ///
    /// This is not atomic. Stop the writers of those keys first, and repeat the call after an error.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<PrefixDeleted, Error> {
        if prefix.as_ref().is_empty() {
            return Err(invalid("an empty prefix would delete all keys").into());
        }

        let mut total = PrefixDeleted::default();
        let mut walk = Walk::of(PrefixDelete::of(DatabaseId::DEFAULT, prefix.as_ref())?.scan);
        while let Some(page) = walk.delete(&self.client).await? {
            total.deleted += page.deleted;
            total.skipped += page.skipped;
        }
        Ok(total)
    }
}
