//! Connects a task to its peer. Calls take the path of any client's, so they may also be delayed and reordered.

use super::{Promise, Task};
use crate::world::calls::{Call, Response};
use bytes::Bytes;
use henge::limits::REQUEST_DEADLINE_MS;
use henge::message::{Reply, Request, Transaction, TransactionReply};
use henge::object::{Backend, Settings};
use henge::peer::{Origin, Peer};
use henge::ring::PartitionId;
use henge::unstable::Event as PeerEvent;

impl Task {
    pub(super) fn request_as(&self, client: u64, request: Request) -> Promise<Reply> {
        self.send(client, Call::Request(request), Response::into_reply)
    }

    pub(super) fn transact_as(&self, client: u64, transaction: Transaction) -> Promise<TransactionReply> {
        self.send(client, Call::Transaction(transaction), Response::into_transaction_reply)
    }

    fn send<T: 'static>(&self, client: u64, call: Call, convert: fn(Response) -> T) -> Promise<T> {
        let node = self.node;
        self.promise(move |world, resolver| {
            match &call {
                Call::Request(Request::Put(put)) => _ = world.named_keys.insert(put.key.clone()),
                Call::Request(Request::Remove(remove)) => _ = world.named_keys.insert(remove.key.clone()),
                Call::Request(_) => {}
                Call::Transaction(it) => world.named_keys.extend(it.operations.iter().map(|operation| operation.key.clone())),
            }
            world.call(client, node, &call, REQUEST_DEADLINE_MS as u32, move |world, response| {
                resolver.resolve(world, convert(response));
            });
        })
    }
}

impl Backend for Task {
    type Call = Promise<Reply>;

    fn call(&self, request: Request) -> Promise<Reply> {
        self.request_as(Origin::OBJECTS_CLIENT, request)
    }

    fn transact(&self, transaction: Transaction) -> impl Future<Output = TransactionReply> {
        self.transact_as(Origin::OBJECTS_CLIENT, transaction)
    }

    fn partitions_to_collect(&self) -> impl Future<Output = Vec<(PartitionId, bool)>> {
        let n = self.node;
        self.query(move |world| world.nodes[n].peer.as_ref().map(Peer::partitions_to_collect).unwrap_or_default())
    }

    fn list_internal(&self, partition: PartitionId, after: Bytes) -> impl Future<Output = Option<Vec<(Bytes, u64)>>> {
        let n = self.node;
        self.query(move |world| {
            let page = world.nodes[n].peer.as_mut()?.list_internal(partition, &after);
            if page.is_none() {
                world.step(n, PeerEvent::Wake);
            }
            page
        })
    }

    fn sleep(&self, ms: u64) -> impl Future<Output = ()> {
        self.wait(ms * 1_000)
    }

    fn now_ms(&self) -> u64 {
        self.monotonic_ms()
    }

    fn random(&self) -> u128 {
        let mut rng = self.rng();
        (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64())
    }

    fn settings(&self) -> Settings {
        self.settings
    }
}
