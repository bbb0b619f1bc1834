//! Runs operations on the local peer.

use super::LocalClient;
use crate::message::{Reply, Request, Transaction, TransactionReply};
use crate::ops::Backend;
use crate::system::SystemRuntime;

impl Backend for LocalClient {
    type Runtime = SystemRuntime;

    #[inline]
    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        self.submit(request)
    }

    fn transact(&self, transaction: Transaction) -> impl Future<Output = TransactionReply> {
        LocalClient::transact(self, transaction)
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}
