//! Stores the function libraries of the serial port.
//!
//! Libraries belong to no database, so they are in [two internal keys](LibraryKey) outside the journals. One transaction changes
//! both. Any token may read them. A function runs with its caller's rights, so only a token that may write all keys may change them.

use super::{Backend, Consistency, Part, Read, unexpected_reply};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::library_key::LibraryKey;
use crate::message::operation::Edit;
use crate::message::{Body, Condition, Detail, Expiry, Failure, FailureKind, KeyStep, Quorum, TransactionRequest, Value};
use crate::serial;
use bytes::Bytes;
use std::collections::BTreeMap;
use twox_hash::XxHash3_64;

/// The size of all libraries with their names. They are one value, so that any change of them is atomic.
pub(crate) const LIBRARIES_BYTES_MAX: usize = VALUE_BYTES_MAX;

/// All function libraries of a cluster.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Libraries {
    /// The whole source of each library, by its name.
    pub sources: BTreeMap<String, Bytes>,
}

/// Identifies a set of libraries. The default is that of a cluster in which none has ever been written.
///
/// It is a digest, because a counter would repeat with other sources after the loss of a majority.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct LibrariesVersion(Option<Bytes>);

impl Libraries {
    /// Decodes the value of [`LibraryKey::Sources`].
    pub fn decode(stored: &Bytes) -> Result<Libraries, Failure> {
        serial::decode(stored).map(|sources| Libraries { sources }).map_err(|error| {
            let message = format!("the function libraries are unreadable: {error}; delete them with FUNCTION FLUSH");
            Failure::new(FailureKind::Storage, message)
        })
    }

    /// The value of [`LibraryKey::Sources`]. Fails above [`LIBRARIES_BYTES_MAX`].
    pub fn encode(&self) -> Result<Bytes, Failure> {
        let encoded = serial::encode(&self.sources);
        if encoded.len() > LIBRARIES_BYTES_MAX {
            let bytes = encoded.len();
            let message =
                format!("the function libraries would take {bytes} bytes, and all together may take {LIBRARIES_BYTES_MAX}");
            return Err(Failure::new(FailureKind::BadRequest, message));
        }
        Ok(encoded)
    }
}

/// The version after every acknowledged change. This is a plain read of a majority, so it needs no sync.
pub(crate) async fn current_version(backend: &impl Backend) -> Result<LibrariesVersion, Failure> {
    read_plain(backend, LibraryKey::Version, Quorum::Default).await.map(LibrariesVersion)
}

/// The libraries according to `r` owners, for a reader that needs no version and may have to do without a majority.
#[cfg(feature = "cli")]
pub(crate) async fn read_from(backend: &impl Backend, r: Quorum) -> Result<Libraries, Failure> {
    let sources = read_plain(backend, LibraryKey::Sources, r).await?;
    Ok(sources.as_ref().map(Libraries::decode).transpose()?.unwrap_or_default())
}

async fn read_plain(backend: &impl Backend, key: LibraryKey, r: Quorum) -> Result<Option<Bytes>, Failure> {
    let read = Read { r, consistency: Consistency::Strict, ..Read::of(key.to_bytes()) };
    Ok(read.send(backend).await?.into_found().and_then(|found| bytes_of(found.value)))
}

/// The libraries and their version, as of one instant during the call.
pub(crate) async fn read(backend: &impl Backend) -> Result<(LibrariesVersion, Libraries), Failure> {
    // A plain read spares a cluster without libraries the consensus round.
    if current_version(backend).await? == LibrariesVersion::default() {
        return Ok(Default::default());
    }

    let steps = [LibraryKey::Version, LibraryKey::Sources].map(|key| KeyStep::on(key.to_bytes(), Part::Whole).returning_value());
    let outcome = backend.transact(TransactionRequest::new(steps).with_detail(Detail::Values)).await?;
    let mut values = outcome.results.into_iter().map(|result| result.previous.and_then(|previous| bytes_of(previous.value)));
    let (version, sources) = values.next().zip(values.next()).ok_or_else(unexpected_reply)?;

    let libraries = sources.as_ref().map(Libraries::decode).transpose()?;
    Ok((LibrariesVersion(version), libraries.unwrap_or_default()))
}

/// Replaces all libraries. Returns false, and changes nothing, if their version is no longer `expected`.
pub(crate) async fn swap(backend: &impl Backend, expected: &LibrariesVersion, new: &Libraries) -> Result<bool, Failure> {
    let sources = new.encode()?;
    let version = Bytes::copy_from_slice(&XxHash3_64::oneshot(&sources).to_be_bytes());
    let is_unchanged = expected.0.clone().map_or(Condition::Absent, Condition::Equals);

    let put = |key: LibraryKey, value| KeyStep::on(key.to_bytes(), Part::Whole).then(Edit::put(Body::Bytes(value), Expiry::Never));
    let steps = [put(LibraryKey::Version, version).when(is_unchanged), put(LibraryKey::Sources, sources)];
    let transaction = TransactionRequest::new(steps).accepting_abridged().with_detail(Detail::Values);
    Ok(backend.transact(transaction).await?.succeeded())
}

fn bytes_of(value: Option<Value>) -> Option<Bytes> {
    if let Some(Value::Bytes(bytes)) = value { Some(bytes) } else { None }
}
