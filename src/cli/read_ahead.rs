//! Lists keys one page ahead of a command that reads them, so that its reads never wait for a listing.

use crate::client::Client;
use crate::message::Failure;
use crate::ops::Walk;
use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream};

/// The keys of a walk. At most two pages are in memory.
pub(super) fn keys(client: &Client, walk: Walk) -> impl Stream<Item = Result<Bytes, Failure>> {
    let list = move |mut walk: Walk| {
        let client = client.clone();
        spawned(async move { (walk.keys(&client).await, walk) })
    };
    let pages = stream::try_unfold(list(walk), move |listing| async move {
        let (keys, walk) = listing.await;
        Ok::<_, Failure>(keys?.map(|keys| (stream::iter(keys).map(Ok), list(walk))))
    });
    pages.try_flatten()
}

/// Starts a future that advances even while its caller waits for something else, such as its output.
pub(super) fn spawned<F: Future<Output: Send> + Send + 'static>(future: F) -> impl Future<Output = F::Output> {
    tokio::spawn(future).map(|joined| joined.expect("the task is never aborted"))
}
