//! Client operations on objects. Each operation reports to the object oracle.

use crate::oracle::Violation;
use crate::request::NativeRequest;
use crate::world::tasks::Task;
use bytes::Bytes;
use henge::message::{
    Body, Condition, Expire, Expiry, Failure, FailureKind, Get, KeyOperation, List, Put, Quorum, Remove, Transaction,
};
use henge::unstable::message::{Manifest, Reply, Request, is_internal_key, manifests_in};
use henge::unstable::object::{Download, Publication, Upload};
use std::ops::Range;
use twox_hash::XxHash3_64;

/// The client id of unprivileged calls.
pub(super) const USER: u64 = 700;

/// The behaviour of an uploading client. Times are in microseconds.
pub(crate) struct UploadSpec {
    pub operation: KeyOperation,
    pub context: Bytes,
    pub expiry: Expiry,
    pub length: u64,
    /// The size of each write, and the pause after it.
    pub piece_bytes: u64,
    pub pause: u64,
    /// A further pause after the last write.
    pub stall: u64,
    /// Whether the client then disconnects.
    pub aborts: bool,
}

/// The behaviour of a downloading client.
pub(crate) struct DownloadSpec {
    pub range: Range<u64>,
    pub prefetch: usize,
    /// The pause after each piece (microseconds).
    pub pause: u64,
}

/// How an upload ended, if not with an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum UploadEnd {
    Stored,
    ConditionFailed,
    Aborted,
}

/// The result of reading a key.
#[derive(Default)]
pub(crate) struct Visible {
    pub manifests: Vec<Manifest>,
    pub context: Bytes,
}

impl UploadSpec {
    /// An unconditional upload at full speed.
    pub fn new(key: Bytes, length: u64) -> UploadSpec {
        let (operation, context) = (KeyOperation::new(key), Bytes::new());
        UploadSpec { operation, context, expiry: Expiry::Never, length, piece_bytes: length, pause: 0, stall: 0, aborts: false }
    }
}

impl DownloadSpec {
    /// The whole object at full speed.
    pub const WHOLE: DownloadSpec = DownloadSpec { range: 0..u64::MAX, prefetch: 2, pause: 0 };
}

impl Task {
    pub(crate) async fn upload(&self, spec: UploadSpec) -> Result<UploadEnd, Failure> {
        let words = std::iter::repeat_with(|| self.rng().next_u64().to_le_bytes());
        let data: Bytes = words.flatten().map(|byte| b'a' + byte % 26).take(spec.length as usize).collect();
        let recorded = data.clone();
        let name = self.query(|world| world.objects.uploads.begin(recorded)).await;
        let result = self.stream(name.clone(), data, spec).await;
        self.note(format!("{name} ends: {result:?}"));
        match &result {
            Ok(UploadEnd::Stored) => self.effect(|world| world.stats.uploads += 1),
            Err(failure) if failure.kind == FailureKind::Unknown => {}
            _ => self.effect(move |world| world.violations.extend(world.objects.uploads.fail(&name))),
        }
        result
    }

    async fn stream(&self, name: String, data: Bytes, spec: UploadSpec) -> Result<UploadEnd, Failure> {
        let UploadSpec { operation, expiry, context, .. } = spec;
        let publication = Publication { step: operation.into(), content_type: name.clone(), expiry, context };
        let Ok(mut upload) = Upload::begin(self.clone(), publication).await? else { return Ok(UploadEnd::ConditionFailed) };
        for piece in data.chunks(spec.piece_bytes as usize) {
            upload.write(data.slice_ref(piece)).await?;
            self.wait(spec.pause).await;
        }
        self.wait(spec.stall).await;
        if spec.aborts {
            return Ok(UploadEnd::Aborted);
        }
        self.effect(move |world| world.objects.uploads.finish(&name));
        let published = upload.finish(Some(XxHash3_64::oneshot(&data))).await?;
        Ok(if published.outcome.succeeded() { UploadEnd::Stored } else { UploadEnd::ConditionFailed })
    }

    pub(crate) async fn read(&self, key: &Bytes, r: Quorum) -> Result<Visible, Failure> {
        let visible = self.read_unchecked(key, r).await?;
        for name in visible.manifests.iter().map(|manifest| manifest.content_type.clone()) {
            self.effect(move |world| world.violations.extend(world.objects.uploads.see(&name)));
        }
        Ok(visible)
    }

    /// Reads a key whose objects may come from another workload.
    pub(super) async fn read_unchecked(&self, key: &Bytes, r: Quorum) -> Result<Visible, Failure> {
        let (key, path, session) = (key.clone(), String::new(), Bytes::new());
        let get = Get { key, path, r, session, last_writer_wins: false, deadline_ms: 0, wants_context: true };
        Ok(match self.request(NativeRequest::Get(get)).await? {
            Reply::Found(found) => Visible { manifests: manifests_in(&found), context: found.context },
            Reply::Missing(missing) => Visible { manifests: Vec::new(), context: missing.context },
            other => unreachable!("a read got the response {other:?}"),
        })
    }

    /// Downloads every object under a key, and returns their number.
    pub(crate) async fn download_all(&self, key: &Bytes, r: Quorum, spec: DownloadSpec) -> Result<usize, Failure> {
        let manifests = self.read(key, r).await?.manifests;
        for manifest in &manifests {
            self.download(key, manifest, &spec).await?;
        }
        Ok(manifests.len())
    }

    async fn download(&self, key: &Bytes, manifest: &Manifest, spec: &DownloadSpec) -> Result<(), Failure> {
        let (name, range) = (manifest.content_type.clone(), spec.range.clone());
        let (mut download, mut received) = (Download::new(self.clone(), manifest.clone(), range.clone()), Vec::new());
        let result = loop {
            match download.next(spec.prefetch).await {
                Ok(Some(piece)) => received.extend_from_slice(&piece),
                end => break end.map(drop),
            }
            self.wait(spec.pause).await;
        };
        self.note(format!("the download of {name} ({}) ends: {result:?}", manifest.id));
        let is_complete = result.is_ok();
        self.effect(move |world| {
            world.stats.downloads += u64::from(is_complete);
            world.violations.extend(world.objects.uploads.check_download(&name, range, &received, is_complete));
        });
        if let Err(failure) = &result {
            self.check_failed_download(key, manifest, failure).await;
        }
        result
    }

    /// Chunks may be unreachable, but never wrong, and missing only once their manifest is gone for good.
    pub(in crate::world) async fn check_failed_download(&self, key: &Bytes, manifest: &Manifest, failure: &Failure) {
        let unnamed = Transaction::new([KeyOperation::new(key.clone()).when(Condition::LacksObject(manifest.id))]);
        let is_lost = failure.message.contains("is gone")
            && self.transact_as(USER, unnamed).await.is_ok_and(|outcome| !outcome.succeeded())
            // A peer on a rolled-back disk counts towards quorums until it contacts another peer.
            && self.query(|world| !world.disk_rolled_back || world.is_recovered).await;
        if is_lost || failure.message.contains("checksum") {
            self.violate(format!("{} is visible, but {failure}", manifest.content_type));
        }
    }

    pub(crate) async fn delete(&self, key: Bytes, context: Bytes, w: Quorum) -> Result<(), Failure> {
        let remove = Remove { key, path: String::new(), context, w, deadline_ms: 0, retry: None, strict: false };
        self.request(NativeRequest::Remove(remove)).await.map(drop)
    }

    pub(super) async fn put_small(&self, key: Bytes, context: Bytes, w: Quorum) -> Result<(), Failure> {
        let body = Body::Bytes("small".into());
        let put = Put { key, body, context, w, deadline_ms: 0, retry: None, strict: false, ttl_ms: 0, wants_context: false };
        self.request(NativeRequest::Put(put)).await.map(drop)
    }

    /// Sets the TTL of a key with a plain request, or clears it.
    pub(crate) async fn expire(&self, key: Bytes, ttl_ms: Option<u64>) -> Result<(), Failure> {
        let n = self.node;
        let wall_ms = self.query(move |world| world.nodes[n].now(world.time).wall_ms).await;
        self.request(NativeRequest::Expire(Expire::of(key, ttl_ms.map_or(0, |ttl_ms| wall_ms + ttl_ms)))).await.map(drop)
    }

    /// Scans from the workload's keys to the end, where the internal keys are.
    pub(super) async fn scan(&self) -> Result<(), Failure> {
        let mut list = List { prefix: Bytes::new(), after: super::KEY_PREFIX.into(), limit: 5, r: Quorum::Default, deadline_ms: 0 };
        while let Reply::Listed(page) = self.request(NativeRequest::List(list.clone())).await? {
            if page.keys.iter().chain([&page.resume_after]).any(|key| is_internal_key(key)) {
                self.violate(format!("a scan shows an internal key: {page:?}"));
            }
            if !page.more {
                break;
            }
            list.after = page.resume_after;
        }
        Ok(())
    }

    pub(crate) async fn request(&self, request: impl Into<Request>) -> Result<Reply, Failure> {
        match self.request_as(USER, request.into()).await {
            Reply::Failed(failure) => Err(failure),
            reply => Ok(reply),
        }
    }

    pub(in crate::world) fn violate(&self, what: String) {
        self.effect(|world| world.violations.push(Violation::new("object", what)));
    }

    pub(in crate::world) fn note(&self, what: String) {
        self.effect(move |world| world.trace.event(world.time, format_args!("object"), || what));
    }
}
