//! Connects the operations of a task to its peer.

use crate::world::tasks::Task;
use bytes::Bytes;
use henge::auth::Action;
use henge::message::{Failure, Manifest, Reply, Request, Transaction, TransactionReply};
use henge::object::{Download, Publication, Upload};
use henge::unstable::redis::{RedisBackend, Uploaded};
use henge::unstable::{Backend, Runtime};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The client id of the calls.
const CLIENT: u64 = 750;
/// The chunks that a download fetches ahead.
const PREFETCH: usize = 2;

/// The backend of a frontend that runs in a peer's process, for a user with all rights.
#[derive(Clone)]
pub(crate) struct Frontend {
    pub task: Task,
    pub(super) fallbacks: Rc<Fallbacks>,
}

/// Whether fallback nodes have counted towards a quorum, which Redis replies do not show.
#[derive(Default)]
pub(super) struct Fallbacks {
    pub in_read: Cell<bool>,
    pub in_write: Cell<bool>,
}

impl Frontend {
    pub fn new(task: Task) -> Frontend {
        Frontend { task, fallbacks: Rc::default() }
    }
}

impl Backend for Frontend {
    type Runtime = Frontend;

    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        let reply = self.task.request_as(CLIENT, request);
        async move {
            let reply = reply.await;
            match &reply {
                Reply::Found(found) if found.stood_in > 0 => self.fallbacks.in_read.set(true),
                Reply::Written(receipt) if !receipt.stood_in.is_empty() => self.fallbacks.in_write.set(true),
                _ => {}
            }
            reply
        }
    }

    fn transact(&self, transaction: Transaction) -> impl Future<Output = TransactionReply> {
        self.task.transact_as(CLIENT, transaction)
    }

    fn runtime(&self) -> &Frontend {
        self
    }
}

impl Runtime for Frontend {
    fn wall_ms(&self) -> u64 {
        self.task.now().wall_ms
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.task.now().monotonic_ms)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.task.wait(duration.as_micros() as u64)
    }

    fn yield_now(&self) -> impl Future<Output = ()> {
        self.task.query(|_| ())
    }

    fn random_fraction(&self) -> f64 {
        self.task.rng().unit()
    }
}

impl RedisBackend for Frontend {
    fn authorize(&self, _: Action<'_>) -> Result<(), Failure> {
        Ok(())
    }

    fn user(&self) -> &str {
        "default"
    }

    /// Stores even a small value as an object.
    async fn upload(&self, publication: Publication, prefix: Option<Manifest>, data: Bytes) -> Result<Uploaded, Failure> {
        let mut upload = match Upload::begin(self.task.clone(), publication).await? {
            Ok(upload) => upload,
            Err(condition_failed) => return Ok(Uploaded::Object(condition_failed)),
        };
        if let Some(prefix) = prefix {
            let mut download = Download::new(self.task.clone(), prefix, 0..u64::MAX);
            while let Some(piece) = download.next(PREFETCH).await? {
                upload.write(piece).await?;
            }
        }
        upload.write(data).await?;
        Ok(Uploaded::Object(upload.finish(None).await?.outcome))
    }

    async fn download(&self, object: Manifest, mut visit: impl FnMut(&[u8]) -> bool) -> Result<(), Failure> {
        let mut download = Download::new(self.task.clone(), object, 0..u64::MAX);
        while download.next(PREFETCH).await?.is_some_and(|piece| visit(&piece)) {}
        Ok(())
    }
}
