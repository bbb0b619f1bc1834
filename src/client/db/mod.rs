//! The high-level client. It is exported from the crate root only, so that its names cannot collide with others in programs that
//! import `client::*` or `message::*`.

pub mod builder;
mod changes;
mod conditional;
mod connect;
mod delete_prefix;
mod error;
mod get_stream;
mod put_stream;
mod read;
mod scan;
mod siblings;
mod swap;
mod value_reader;
mod write;

pub use changes::{ChangeEvent, ChangePage, Changes};
pub use conditional::Committed;
pub use connect::connect;
pub use delete_prefix::PrefixDeleted;
pub use error::Error;
pub use put_stream::Uploaded;
pub use read::Versioned;
pub use scan::{Scan, ScanEntries, ScanEntry};
pub use siblings::{CausalContext, Siblings};
pub use swap::Swapped;
pub use value_reader::ValueReader;

use super::Client;
use crate::message::{Body, KeyOperation, Transaction};
use crate::ops::Change;
use builder::{
    DeleteBuilder, GetBuilder, GetStreamBuilder, PutStreamBuilder, SwapBuilder, TransactionBuilder, UpdateBuilder, WriteBuilder,
};
use bytes::Bytes;
use put_stream::Source;
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, pin::Pin, time::Duration};
use tokio::io::{AsyncRead, AsyncSeek};

/// A handle to a cluster, created by [`connect()`]. Clones are cheap and share their connections.
///
/// Each operation returns a [`builder`]: chain any options, then `.await` it. Keys are strings or bytes.
#[derive(Clone)]
#[non_exhaustive]
pub struct Db {
    client: Client,
}

impl Db {
    /// Reads a key; `None` if it does not exist. Documents, counters and sets are returned as JSON text.
    ///
    /// Needs a majority of the key's owners, unless it is [`sloppy`](GetBuilder::sloppy). Fails with [`Error::Conflict`] if
    /// concurrent writes left siblings. A value above 1 MiB needs [`get_stream`](Db::get_stream).
    pub fn get(&self, key: impl AsRef<[u8]>) -> GetBuilder<Bytes> {
        GetBuilder::new(self, copy(key), Ok)
    }

    /// Like [`get`](Db::get), but deserializes the value. Fails with [`Error::Json`] if it is not a `T`.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let city: Option<String> = db.get_json("user:ada").path("address.city").await?;
    /// # Ok(()) }
    /// ```
    pub fn get_json<T: DeserializeOwned>(&self, key: impl AsRef<[u8]>) -> GetBuilder<T> {
        GetBuilder::new(self, copy(key), |json| Ok(serde_json::from_slice(&json)?))
    }

    /// Writes opaque bytes, replacing the key's value and expiry. A value above 1 MiB needs [`put_stream`](Db::put_stream).
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// db.put("session:7", "ada").ttl(std::time::Duration::from_secs(60)).await?;
    /// # Ok(()) }
    /// ```
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> WriteBuilder {
        WriteBuilder::new(self, copy(key), Ok(Change::Put(Body::Bytes(copy(value)))))
    }

    /// Like [`put`](Db::put), for a value of up to 1 TiB. The key changes only once all of `source` is stored, so an error or a
    /// cancellation before its end leaves the old value. It fails if its peer stops meanwhile, unlike
    /// [`put_seekable`](Db::put_seekable).
    pub fn put_stream<'a>(&self, key: impl AsRef<[u8]>, source: impl AsyncRead + Send + 'a) -> PutStreamBuilder<'a> {
        PutStreamBuilder::new(self, copy(key), Source::Once(Box::pin(source)))
    }

    /// Like [`put_stream`](Db::put_stream), for a source that can be read again, such as a file. The value starts at its current
    /// position. If a peer stops during the upload, it starts over at another one, up to ten times.
    pub fn put_seekable<'a>(&self, key: impl AsRef<[u8]>, source: impl AsyncRead + AsyncSeek + Send + 'a) -> PutStreamBuilder<'a> {
        PutStreamBuilder::new(self, copy(key), Source::Seekable(Box::pin(source)))
    }

    /// Like [`get`](Db::get), for a value of any size.
    pub fn get_stream(&self, key: impl AsRef<[u8]>) -> GetStreamBuilder {
        GetStreamBuilder { read: self.get(key), range: 0..u64::MAX }
    }

    /// Writes a document, replacing the key's value and expiry. Its fields are versioned independently.
    pub fn put_json(&self, key: impl AsRef<[u8]>, value: &(impl Serialize + ?Sized)) -> WriteBuilder {
        WriteBuilder::new(self, copy(key), to_json(value).map(|json| Change::Put(Body::Json(json))))
    }

    /// Sets one dotted path of a document, creating missing parents and leaving other fields unchanged.
    pub fn patch(&self, key: impl AsRef<[u8]>, path: &str, value: &(impl Serialize + ?Sized)) -> WriteBuilder {
        WriteBuilder::new(self, copy(key), to_json(value).map(|json| Change::Set { path: path.into(), json }))
    }

    /// Adds to a counter, which starts at 0. Concurrent increments all count. Read the total with [`get_json`](Db::get_json).
    ///
    /// It also adds to an integer that was written whole, which keeps its type. That takes a transaction, and so a majority of the
    /// key's owners, whatever the quorum. Any other value is refused, and nothing is written.
    pub fn increment(&self, key: impl AsRef<[u8]>, amount: i64) -> WriteBuilder {
        WriteBuilder::new(self, copy(key), Ok(Change::Increment { path: String::new(), amount }))
    }

    /// Appends an element to the array at a dotted path, or creates that array. Concurrent appends all count, in one order.
    ///
    /// It needs a majority of the key's owners, and takes no quorum or context. An array with siblings is refused.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let ticket: serde_json::Value = db.append("ticket:7", "comments", "On it").when(r#"status="open""#).returning().await?;
    /// # Ok(()) }
    /// ```
    pub fn append(&self, key: impl AsRef<[u8]>, path: &str, element: &(impl Serialize + ?Sized)) -> WriteBuilder {
        WriteBuilder::appending(self, copy(key), path, to_json(&[element]))
    }

    /// Deletes a key. Succeeds even if it does not exist.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> DeleteBuilder {
        DeleteBuilder::new(self, copy(key))
    }

    /// Reads a key's siblings, calls `resolve` once, then writes and returns its result. A missing key has no siblings.
    ///
    /// This is not [`compare_and_swap`](Db::compare_and_swap). The write supersedes only the versions read; a concurrent write
    /// survives as a sibling for the next update to resolve. The value keeps its content type and its expiry.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let latest = db.update("last-login", |dates| dates.into_iter().max().unwrap_or_default()).await?;
    /// # Ok(()) }
    /// ```
    pub fn update<'a, V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        resolve: impl FnOnce(Vec<Bytes>) -> V + Send + 'a,
    ) -> UpdateBuilder<'a, Bytes> {
        UpdateBuilder::new(self.get(key), |values| copy(resolve(values)), |value| Ok(Body::Bytes(value.clone())))
    }

    /// Like [`update`](Db::update), for documents. [`Siblings::values`] describes the input of `resolve`.
    ///
    /// Fields that `T` ignores are dropped. The others keep their expiries, and unchanged counters and sets stay what they are. If
    /// a sibling is not a `T`, the call fails with [`Error::Json`] and writes nothing.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let best = db.update_json("high-score", |scores| scores.into_iter().fold(420, u32::max)).await?;
    /// # Ok(()) }
    /// ```
    pub fn update_json<'a, T: Serialize + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
        resolve: impl FnOnce(Vec<T>) -> T + Send + 'a,
    ) -> UpdateBuilder<'a, T> {
        UpdateBuilder::new(self.get_json(key), resolve, |value| to_json(value).map(Body::Json))
    }

    /// Reads a key, calls `change`, and writes its result if the key is unchanged. Otherwise it backs off and starts again.
    ///
    /// `change` gets `None` for a missing key. If it returns `None`, so does this call, and nothing is written. The value keeps its
    /// content type and its latest expiry. Only a failed condition is retried, so a change takes effect at most once.
    pub fn compare_and_swap<'a, V: AsRef<[u8]>>(
        &self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(Option<Bytes>) -> Option<V> + Send + 'a,
    ) -> SwapBuilder<'a, Bytes> {
        SwapBuilder::new(self.get(key), move |value| change(value).map(copy), |value| Ok(Body::Bytes(value.clone())))
    }

    /// Like [`compare_and_swap`](Db::compare_and_swap), for documents. Fields that `T` ignores are dropped.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let is_booked = db.compare_and_swap_json("seats", |seats: Option<u32>| seats?.checked_sub(1)).await?.is_some();
    /// # Ok(()) }
    /// ```
    pub fn compare_and_swap_json<'a, T: Serialize + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnMut(Option<T>) -> Option<T> + Send + 'a,
    ) -> SwapBuilder<'a, T> {
        SwapBuilder::new(self.get_json(key), change, |value| to_json(value).map(Body::Json))
    }

    /// Runs operations on keys that share a `{hash tag}` as one [`Transaction`]. If a condition is false, nothing is written and
    /// the call fails with [`Error::ConditionFailed`].
    pub fn transact(&self, operations: impl IntoIterator<Item = KeyOperation>) -> TransactionBuilder {
        TransactionBuilder { db: self.clone(), transaction: Transaction::new(operations) }
    }

    /// Lists the keys that start with `prefix`, in byte order, fetching pages on demand. A [`Scan`] can also return and filter values.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let mut keys = db.scan("user:");
    /// while let Some(key) = keys.next().await? {
    ///     println!("{key:?}");
    /// }
    /// # Ok(()) }
    /// ```
    pub fn scan(&self, prefix: impl AsRef<[u8]>) -> Scan {
        Scan::new(self, copy(prefix))
    }

    /// The protocol-level client, for sets, merge patches, content types, expiry changes and cluster administration.
    pub fn client(&self) -> &Client {
        &self.client
    }
}

impl From<Client> for Db {
    fn from(client: Client) -> Db {
        Db { client }
    }
}

impl fmt::Debug for Db {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Db").finish_non_exhaustive()
    }
}

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

fn to_json(value: &(impl Serialize + ?Sized)) -> Result<Bytes, Error> {
    Ok(serde_json::to_vec(value)?.into())
}

/// At least 1, because 0 selects the default timeout.
fn timeout_ms(timeout: Duration) -> u32 {
    timeout.as_millis().clamp(1, crate::limits::REQUEST_DEADLINE_MS_MAX.into()) as u32
}
