//! Runs operations over the network.

use super::Client;
use crate::message::{PlainReply, PlainRequest, Transaction, TransactionReply};
use crate::ops::Backend;
use crate::system::SystemRuntime;

impl Backend for Client {
    type Runtime = SystemRuntime;

    async fn call(&self, request: PlainRequest) -> PlainReply {
        self.request_with_manifests(&mut request.into()).await.into()
    }

    fn transact(&self, transaction: Transaction) -> impl Future<Output = TransactionReply> {
        self.transact_with_manifests(transaction)
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}
