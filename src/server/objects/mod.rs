//! The streaming service behind all frontends. It runs `crate::object` against the local peer, and adds what depends on clients:
//! a memory budget, fairness, idle timeouts and lease renewal.

mod backend;
mod budget;
mod download;
mod schedule;
mod source;
mod upload;

pub use download::{DownloadWatch, ObjectStream, limit_unsent};
pub use source::Source;
pub use upload::{Stored, UploadError};

pub(crate) use backend::PeerBackend;
pub(super) use backend::collect_garbage;
pub(crate) use download::FRONTEND_BYTES;
pub(crate) use schedule::DOWNLOAD_IDLE_TIMEOUT;

use super::access::Principal;
use super::ledger::Ledger;
use super::lifecycle::LifecycleWatch;
use super::port::{Port, Query};
use crate::auth::Action;
use crate::message::{Failure, FailureKind, Manifest, ObjectId};
use crate::object::writer::ChunkWriter;
use crate::object::{Download, ObjectBackend, ObjectUsage, Publication, RENEWALS_PER_LEASE, Settings, lease_renewal};
use crate::ops::Backend;
use budget::Budget;
use bytes::Bytes;
use source::ObjectSource;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A stream that has waited this long for one chunk closes its window. From then on it checks its lease at this interval.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(200);

/// Uploads and downloads values of any size. Clones share one memory budget.
#[derive(Clone, Debug)]
pub struct Objects {
    backend: PeerBackend,
    budget: Budget,
    pub(super) lifecycle: LifecycleWatch,
    /// False for uploads whose data has all arrived.
    ends_at_shutdown: bool,
    /// The client on whose behalf streams run. They end when its token is revoked.
    pub(super) principal: Principal,
}

impl Objects {
    pub(super) fn new(
        port: Arc<Port>,
        settings: Settings,
        ledger: Arc<Ledger>,
        lifecycle: LifecycleWatch,
        principal: Principal,
    ) -> Objects {
        Objects {
            backend: PeerBackend::new(port, settings),
            budget: Budget::new(ledger),
            lifecycle,
            ends_at_shutdown: true,
            principal,
        }
    }

    /// Reads a value to its end, and stores it if it is too large for an ordinary one. With such a declared length, the source is
    /// not read until the size, the conditions and the key's owners have been checked. Dropping the future aborts the upload.
    ///
    /// # Errors
    /// The key is unchanged unless the failure's kind is `Unknown`. The source may have unread data.
    pub async fn upload(
        &self,
        publication: Publication,
        declared_length: Option<u64>,
        source: impl Source,
    ) -> Result<Stored, UploadError> {
        self.principal.authorize(Action::Write(&publication.step.key))?;
        upload::run(self, publication, declared_length, source).await
    }

    /// The service for a value that has already arrived. Its upload waits for no client, so a shutdown lets it finish.
    pub(crate) fn for_received_value(self) -> Objects {
        Objects { ends_at_shutdown: false, ..self }
    }

    /// Passes data to a writer that the caller has begun, within the memory budget. It must have `length` bytes, if that is known.
    pub(crate) async fn receive(
        &self,
        writer: &mut ChunkWriter<PeerBackend>,
        length: Option<u64>,
        source: impl Source,
    ) -> Result<(), UploadError> {
        upload::receive(self, writer, length, source).await
    }

    /// The object layer's access to the peer. It bypasses authorization.
    pub(super) fn backend(&self) -> &PeerBackend {
        &self.backend
    }

    /// Streams a range of an object, cut off at its end. The manifest must come from a read of its key, never from a client.
    pub fn download(&self, manifest: Manifest, range: Range<u64>) -> ObjectStream {
        download::start(self, manifest, range)
    }

    /// A range of an object as the source of an upload. Unlike a download, it is covered by that upload's reservation.
    pub(crate) fn source(&self, manifest: Manifest, range: Range<u64>) -> impl Source + use<> {
        let chunk_bytes = manifest.chunk_bytes as usize;
        ObjectSource { download: Download::new(self.backend.clone(), manifest, range), chunk_bytes }
    }

    /// Keeps an object whose download has yet to start, if called at every [`Objects::renewal_interval`].
    pub(crate) fn renew(&self, id: ObjectId) {
        drop(self.backend.transact(lease_renewal(id, self.backend.settings().lease_ms)));
    }

    pub(crate) fn renewal_interval(&self) -> Duration {
        Duration::from_millis(self.backend.settings().lease_ms / RENEWALS_PER_LEASE)
    }

    /// The HTTP address of a live owner of a key, which may be that of a chunk, as a `HOST:PORT` that is safe in a URL. `None` if
    /// this peer should serve the request: it is an owner itself, or no live owner has an HTTP listener.
    pub async fn http_address_of_owner(&self, key: &[u8]) -> Option<String> {
        let key = Bytes::copy_from_slice(key);
        self.backend.port.query(|responder| Query::HttpAddressOfOwner(key, responder)).await?
    }

    /// The result of this peer's last garbage collection pass.
    pub async fn usage(&self) -> ObjectUsage {
        self.backend.port.query(Query::ObjectUsage).await.unwrap_or_default()
    }

    pub(crate) fn ledger(&self) -> &Arc<Ledger> {
        &self.budget.ledger
    }

    /// The number of open streams, and the bytes reserved for them.
    pub(super) fn load(&self) -> (usize, usize) {
        self.budget.load()
    }

    /// See [`Budget::is_refusing`].
    pub(super) fn is_refusing(&self) -> bool {
        self.budget.is_refusing()
    }

    /// See [`Budget::fit`].
    pub(super) fn fit_budget(&self) {
        self.budget.fit(self.backend.port.window_factor());
    }

    /// Runs `work`, or fails when the stream must end.
    async fn unless_interrupted<T, E: From<Failure>>(&self, work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let lifecycle = self.lifecycle.clone();
        let state = tokio::select! {
            biased;
            () = lifecycle.stopping(), if self.ends_at_shutdown => "is stopping",
            () = self.lifecycle.disconnected() => "was paused",
            failure = self.principal.revoked() => return Err(failure.into()),
            result = work => return result,
        };
        Err(Failure::new(FailureKind::Unavailable, format!("this peer {state}; nothing was changed; try another peer")).into())
    }
}

#[cfg(test)]
mod tests;
