//! The access to a cluster that Redis commands need, beyond that of other operations.

use crate::auth::Action;
use crate::message::{Failure, Manifest, TransactionOutcome};
use crate::object::Publication;
use crate::ops::Backend;
use bytes::Bytes;

/// A [`Backend`] with the rights of one user, and access to large objects.
pub trait RedisBackend: Backend + Clone + 'static {
    /// Fails unless the user may do this.
    fn authorize(&self, action: Action<'_>) -> Result<(), Failure>;

    /// The user's name, for the log.
    fn user(&self) -> &str;

    /// Stores the data of the object `prefix`, if there is one, followed by `data`.
    fn upload(
        &self,
        publication: Publication,
        prefix: Option<Manifest>,
        data: Bytes,
    ) -> impl Future<Output = Result<Uploaded, Failure>>;

    /// Passes an object's data to `visit`, in order, until that returns false.
    fn download(&self, object: Manifest, visit: impl FnMut(&[u8]) -> bool) -> impl Future<Output = Result<(), Failure>>;
}

/// The result of [`RedisBackend::upload`].
#[derive(Debug)]
pub enum Uploaded {
    /// The whole value, which fits an ordinary one. Nothing has been written.
    Small(Bytes),
    /// The outcome of the publication.
    Object(TransactionOutcome),
}
