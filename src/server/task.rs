//! Spawning of tasks that are polled too rarely for an indirect call to matter.

use futures_util::FutureExt;
use tokio::task::{JoinHandle, spawn_local};

/// Like [`spawn_local`]. Tokio's task code is compiled again for each type of future, and all boxed futures share one type.
pub(crate) fn spawn_boxed(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    spawn_local(future.boxed_local())
}
