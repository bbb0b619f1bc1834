//! Runs operations over the network.

use super::Client;
use crate::message::{Reply, Request, Transaction, TransactionReply};
use crate::ops::Backend;
use crate::system::SystemRuntime;

impl Backend for Client {
    type Runtime = SystemRuntime;

    async fn call(&self, mut request: Request) -> Reply {
        self.request_with_manifests(&mut request).await
    }

    fn transact(&self, transaction: Transaction) -> impl Future<Output = TransactionReply> {
        self.transact_with_manifests(transaction)
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}
