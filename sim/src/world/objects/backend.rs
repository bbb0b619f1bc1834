//! Connects uploads, downloads and collectors to their peer.

use crate::world::calls::{Call, FrontendCall, Response};
use crate::world::tasks::{Promise, Task};
use bytes::Bytes;
use henge::message::ObjectId;
use henge::unstable::message::{KeyGroup, ObjectChanges, Reply, Request, TransactionRequest, TransactionResult};
use henge::unstable::object::{ObjectBackend, Settings};
use henge::unstable::ops::{Backend, Runtime};
use henge::unstable::peer::{Event as PeerEvent, Origin, Peer};
use henge::unstable::ring::PartitionId;
use std::time::Duration;

/// It names no requester, since the simulated clients of objects stall, but never give a stream up.
impl Backend for Task {
    type Runtime = Task;

    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        self.start(request)
    }

    fn transact(&self, transaction: TransactionRequest) -> impl Future<Output = TransactionResult> {
        self.send(Origin::OBJECTS_CLIENT, Call::Frontend(FrontendCall::Transaction(transaction)), Response::into_transaction_result)
    }

    fn runtime(&self) -> &Task {
        self
    }
}

impl Runtime for Task {
    fn wall_ms(&self) -> u64 {
        self.now().wall_ms
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.now().monotonic_ms)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.wait(duration.as_micros() as u64)
    }

    fn yield_now(&self) -> impl Future<Output = ()> {
        self.query(|_| ())
    }

    fn random_fraction(&self) -> f64 {
        self.rng().unit()
    }
}

impl ObjectBackend for Task {
    type Call = Promise<Reply>;

    fn start(&self, request: Request) -> Promise<Reply> {
        self.send(Origin::OBJECTS_CLIENT, Call::Frontend(FrontendCall::Request(request)), Response::into_reply)
    }

    fn partitions_to_collect(&self) -> impl Future<Output = Vec<(PartitionId, bool)>> {
        let n = self.node;
        self.query(move |world| world.nodes[n].peer.as_ref().map(Peer::partitions_to_collect).unwrap_or_default())
    }

    fn list_internal(&self, partition: PartitionId, after: Bytes) -> impl Future<Output = Option<Vec<(Bytes, u64)>>> {
        self.list_loading(move |peer| peer.list_internal(partition, &after))
    }

    fn list_group(&self, partition: PartitionId, group: KeyGroup) -> impl Future<Output = Option<Vec<(Bytes, u64)>>> {
        self.list_loading(move |peer| peer.list_group(partition, group))
    }

    fn watch_manifest(&self, key: Bytes, id: ObjectId) -> impl Future<Output = ()> {
        let n = self.node;
        self.query(move |world| {
            if let Some(peer) = &mut world.nodes[n].peer {
                peer.watch_manifest(&key, id);
            }
        })
    }

    fn exchange_changes(&self, retired: Vec<ObjectId>) -> impl Future<Output = ObjectChanges> {
        let n = self.node;
        self.query(move |world| world.nodes[n].peer.as_mut().map(|peer| peer.exchange_object_changes(retired)).unwrap_or_default())
    }

    fn random(&self) -> u128 {
        let mut rng = self.rng();
        (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64())
    }

    fn settings(&self) -> Settings {
        self.settings
    }
}

impl Task {
    /// Lists internal keys, with the step that starts loading their partition's index.
    fn list_loading<T: 'static>(&self, list: impl FnOnce(&mut Peer) -> Option<T> + 'static) -> impl Future<Output = Option<T>> {
        let n = self.node;
        self.query(move |world| {
            let page = list(world.nodes[n].peer.as_mut()?);
            if page.is_none() {
                world.step(n, PeerEvent::Wake);
            }
            page
        })
    }
}
