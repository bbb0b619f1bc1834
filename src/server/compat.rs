//! Deprecated aliases of renamed public items.

use super::{ConnectionGuard, LocalClient};
use crate::message::{Reply, Request};

#[doc(hidden)]
#[deprecated = "renamed to `LocalClient`"]
pub type Door = LocalClient;

#[doc(hidden)]
#[deprecated = "renamed to `ConnectionGuard`"]
pub type Seat = ConnectionGuard;

impl LocalClient {
    #[doc(hidden)]
    #[deprecated = "renamed to `call`"]
    pub async fn ask(&self, request: Request) -> Reply {
        self.call(request).await
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `metrics`"]
    pub async fn figures(&self) -> Option<String> {
        self.metrics().await
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `track_connection`"]
    pub fn sit_down(&self) -> ConnectionGuard {
        self.track_connection()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `disconnected`"]
    pub fn hung_up(&self) -> impl Future<Output = ()> + use<> {
        self.disconnected()
    }
}
