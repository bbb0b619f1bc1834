//! The service without a peer. `tests/` covers publication.

use super::schedule::Direction;
use super::*;
use crate::limits::{OBJECT_BYTES_MAX, OBJECT_CHUNK_BYTES, VALUE_BYTES_MAX};
use crate::message::{Expiry, Found, InternalKey, KeyStep, ObjectId, Reply, Request, Value};
use crate::peer::{Call, Response};
use crate::server::lifecycle::Lifecycle;
use crate::server::port::{Admitted, Batch, Completion, Work};
use twox_hash::XxHash3_64;

const CHUNK_BYTES: usize = OBJECT_CHUNK_BYTES as usize;

fn data(length: usize) -> Bytes {
    (0..length).map(|index| (index % 251) as u8).collect()
}

fn publication() -> Publication {
    Publication { step: KeyStep::new("k"), content_type: String::new(), expiry: Expiry::Never, context: Bytes::new() }
}

/// A service with memory for one stream. Its backend serves the chunks of `object`, and fails all other calls.
fn service(lifecycle: &Lifecycle, object: Bytes) -> (Objects, Manifest) {
    let port = Arc::new(Port::default());
    let objects =
        Objects::new(port.clone(), Settings::default(), Ledger::new(6 * CHUNK_BYTES), lifecycle.watch(), Principal::unrestricted());
    let (id, length, checksum) = (ObjectId::new(b"k", 0), object.len() as u64, XxHash3_64::oneshot(&object));
    tokio::spawn(port.clone().relay());
    tokio::spawn(async move {
        let mut batch = Batch::default();
        loop {
            std::future::poll_fn(|context| port.poll_batch(context, &mut batch)).await;
            batch.queries.clear();
            for Admitted { id, work, .. } in batch.calls.drain(..) {
                let Work::Objects(call) = work else { panic!("{work:?} is not of the object layer") };
                let complete = |response| port.complete(&mut vec![(id, Completion::Response(Box::new(response)))]);
                let Call::Request(Request::Read(read)) = &*call else {
                    complete(call.fail(Failure::new(FailureKind::Unavailable, "there is no peer")));
                    continue;
                };
                let Some(InternalKey::Chunk(_, index)) = InternalKey::parse(&read.key) else {
                    panic!("{read:?} is not for a chunk")
                };
                let value = object.chunks(CHUNK_BYTES).nth(index as usize).map(|chunk| Value::Bytes(object.slice_ref(chunk)));
                let (conflicts, context, dots) = Default::default();
                let found = Found { value, conflicts, hidden: 0, context, answered: 1, agreed: 1, dots, stood_in: 0, expiry_ms: 0 };
                complete(Response::Request(Reply::Found(found)));
            }
        }
    });
    (objects, Manifest { length, checksum, content_type: String::new(), ..Manifest::empty(id, OBJECT_CHUNK_BYTES, 2) })
}

async fn read_all(mut stream: ObjectStream) -> Vec<u8> {
    let mut data = Vec::new();
    while let Some(piece) = stream.next().await {
        data.extend_from_slice(&piece.unwrap());
    }
    data
}

#[tokio::test]
async fn a_small_value_is_handed_back_if_it_has_its_declared_length() {
    let lifecycle = Lifecycle::default();
    let (objects, _) = service(&lifecycle, Bytes::new());
    for value in [0, 1, CHUNK_BYTES + 1, VALUE_BYTES_MAX].map(data) {
        let stored = objects.upload(publication(), None, value.clone()).await;
        assert!(matches!(&stored, Ok(Stored::Small(small, _)) if *small == value));
        assert!(objects.load().1 > value.len());
    }
    for declared in [9, 11] {
        assert!(matches!(objects.upload(publication(), Some(declared), data(10)).await, Err(UploadError::Source(_))));
    }
    assert_eq!(objects.load(), (0, 0));
}

#[tokio::test]
async fn a_declared_large_value_is_refused_before_its_data() {
    let lifecycle = Lifecycle::default();
    let (objects, _) = service(&lifecycle, Bytes::new());
    for (declared, kind) in [(OBJECT_BYTES_MAX + 1, FailureKind::TooLarge), (VALUE_BYTES_MAX as u64 + 1, FailureKind::Unavailable)]
    {
        let mut source = data(10);
        let error = objects.upload(publication(), Some(declared), &mut source).await.unwrap_err();
        assert_eq!((Failure::from(error).kind, source.len()), (kind, 10));
    }
}

#[tokio::test]
async fn an_upload_is_not_read_until_another_has_left_its_memory_but_waits_for_no_download() {
    let (lifecycle, object) = (Lifecycle::default(), data(2 * CHUNK_BYTES + 9));
    let (objects, manifest) = service(&lifecycle, object.clone());
    let (mut download, mut source) = (objects.download(manifest, 5..u64::MAX), data(10));
    let first = download.next().await.unwrap().unwrap();
    assert!(objects.load().1 > CHUNK_BYTES + first.len());
    let earlier = objects.upload(publication(), None, data(1)).await.unwrap();
    assert!(tokio::time::timeout(Duration::ZERO, objects.upload(publication(), None, &mut source)).await.is_err());
    assert_eq!(source.len(), 10);
    drop(earlier);
    let (stored, rest) = tokio::join!(objects.upload(publication(), None, source), read_all(download));
    assert!(stored.is_ok() && [first.to_vec(), rest].concat() == object[5..]);
}

#[tokio::test]
async fn an_upload_from_an_object_needs_one_admission() {
    let (lifecycle, object) = (Lifecycle::default(), data(CHUNK_BYTES + 9));
    let (objects, manifest) = service(&lifecycle, object.clone());
    let stored = objects.upload(publication(), None, objects.source(manifest, 0..u64::MAX)).await;
    assert!(matches!(stored, Ok(Stored::Small(copy, _)) if copy == object));
}

#[tokio::test]
async fn streams_stay_within_their_limit_in_the_ledger() {
    for (free_mib, limit_mib) in [(0, 16), (120, 36)] {
        let ledger = Ledger::new(256 << 20);
        ledger.fit_pool(free_mib << 20, crate::server::ledger::Headroom::Ample);
        let (budget, mut admitted) = (Budget::new(ledger.clone()), Vec::new());
        while let Ok(reservation) = tokio::time::timeout(Duration::ZERO, budget.reserve(Direction::Download, CHUNK_BYTES)).await {
            admitted.push(reservation.unwrap());
        }
        assert!(admitted.len() > 8 && (admitted.len() * CHUNK_BYTES..=limit_mib << 20).contains(&ledger.total()));
        drop(admitted);
        assert_eq!(ledger.total(), 0);
    }
}

#[tokio::test]
async fn shutdown_fails_a_download_that_is_not_being_read() {
    let lifecycle = Lifecycle::default();
    let (objects, manifest) = service(&lifecycle, data(CHUNK_BYTES));
    let mut stream = objects.download(manifest, 0..u64::MAX);
    stream.next().await.unwrap().unwrap();
    lifecycle.stop();
    stream.watch().failed().await;
    assert!(stream.next().await.unwrap().unwrap_err().message.contains("stopping"));
    assert!(stream.next().await.is_none());
}

#[tokio::test]
async fn downloads_that_use_all_memory_are_refused_and_reported_while_uploads_continue() {
    let (budget, mut admitted) = (Budget::new(Ledger::new(256 << 20)), Vec::new());
    assert!(!budget.is_refusing());
    while let Ok(reservation) = budget.reserve_within(Duration::ZERO, Direction::Download, CHUNK_BYTES).await {
        admitted.push(reservation);
    }
    assert!(budget.is_refusing() && budget.reserve_within(Duration::ZERO, Direction::Upload, CHUNK_BYTES).await.is_ok());
}
