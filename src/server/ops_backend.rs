//! Runs operations on the local peer.

use super::requester::{current_requester, on_behalf_of};
use super::{LocalClient, PeerBackend};
use crate::abandonment::SharedRequester;
use crate::auth::Action;
use crate::message::{Failure, Reply, Request, TransactionRequest, TransactionResult};
use crate::ops::Backend;
use crate::ops::s3::S3Backend;
use crate::system::SystemRuntime;
use crate::vclock::CheckedTime;

impl Backend for LocalClient {
    type Runtime = SystemRuntime;

    #[inline]
    fn call(&self, request: Request) -> impl Future<Output = Reply> {
        self.submit(request)
    }

    fn transact(&self, transaction: TransactionRequest) -> impl Future<Output = TransactionResult> {
        self.submit_transaction(transaction)
    }

    fn requester(&self) -> Option<SharedRequester> {
        current_requester()
    }

    fn on_behalf_of<F: Future>(&self, requester: SharedRequester, operation: F) -> impl Future<Output = F::Output> {
        on_behalf_of(requester, operation)
    }

    fn checked_time(&self) -> Option<CheckedTime> {
        self.port.checked_time()
    }

    fn runtime(&self) -> &SystemRuntime {
        &SystemRuntime
    }
}

impl S3Backend for LocalClient {
    type Objects = PeerBackend;

    fn authorize(&self, action: Action<'_>) -> Result<(), Failure> {
        self.principal().authorize(action)
    }

    fn may(&self, action: Action<'_>) -> bool {
        self.principal().may(action)
    }

    fn unrestricted(&self) -> LocalClient {
        self.acting_as(self.access().unrestricted().clone())
    }

    fn object_layer(&self) -> PeerBackend {
        self.objects().backend().clone()
    }
}
