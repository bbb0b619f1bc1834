//! The S3 workload, which runs the real operations of `henge::unstable::s3` as tasks in the simulated peers.

mod audit;
mod backend;
mod client;
mod lifecycle;
mod multipart;
mod random;

pub(crate) use backend::Data;
pub(crate) use client::Client;
pub(crate) use multipart::Multipart;

use crate::linearizability::register::History;
use crate::rng::SimRng;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) const BUCKET: &str = "bucket";
/// The prefix of the keys that list uploads. They are the only ones with plain writes.
pub(super) const UPLOADS_PREFIX: &str = ".uploads/";

/// The state of the workload.
#[derive(Default)]
pub(super) struct S3 {
    /// The RNG of each client, until it stops.
    clients: Vec<Option<SimRng>>,
    /// The random operations that have begun.
    operations: u64,
    records: Rc<RefCell<Records>>,
}

/// Everything that all clients have sent and received.
#[derive(Default)]
struct Records {
    /// By the name of the object.
    histories: BTreeMap<String, History>,
    /// The bytes of every write, by ETag.
    contents: BTreeMap<String, Bytes>,
    last_stamp: u64,
    uploads: Vec<Rc<Multipart>>,
}

/// The key of an object.
pub(crate) fn key_of(name: &str) -> Bytes {
    format!("{BUCKET}/{name}").into()
}
