//! Runs operations over the network.

use super::Client;
use crate::message::folders::Direction;
use crate::message::{PlainReply, PlainRequest, TransactionRequest, TransactionResult};
use crate::ops::Backend;
use crate::system::SystemRuntime;

impl Backend for Client {
    type Runtime = SystemRuntime;

    async fn call(&self, request: PlainRequest) -> PlainReply {
        match request {
            // Boxed, so that it does not enlarge the future of every other request.
            PlainRequest::Scan { list, direction: Direction::Reverse, .. } => Box::pin(self.list_in_reverse(list)).await.into(),
            request => self.request_with_manifests(&mut request.into()).await.into(),
        }
    }

    async fn transact(&self, transaction: TransactionRequest) -> TransactionResult {
        Ok(self.transact_with_manifests(transaction.to_released().expect("a client runs no Redis commands")).await?)
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}
