//! Runs operations over the network.

use super::Client;
use crate::message::{Reply, Request, TransactionRequest, TransactionResult};
use crate::ops::Backend;
use crate::system::SystemRuntime;

impl Backend for Client {
    type Runtime = SystemRuntime;

    async fn call(&self, mut request: Request) -> Reply {
        self.request_with_manifests(&mut request).await
    }

    async fn transact(&self, transaction: TransactionRequest) -> TransactionResult {
        self.transact_with_manifests(transaction.to_client_form().expect("a client runs no Redis commands")).await
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}
