//! Bounded concurrency within one task, for an operation on several keys.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

/// Runs up to `limit` futures concurrently and passes each index and result to `on_result` in completion order.
/// Stops if `on_result` returns false.
pub(crate) async fn for_each_concurrent<F: Future>(
    limit: usize,
    futures: impl Iterator<Item = F>,
    mut on_result: impl FnMut(usize, F::Output) -> bool,
) {
    // This is `buffer_unordered`, which the compiler cannot prove to be `Send` when an iterator's closure borrows its argument.
    let mut futures = futures.enumerate();
    let mut running = FuturesUnordered::new();
    loop {
        for (index, future) in futures.by_ref().take(limit - running.len()) {
            running.push(future.map(move |output| (index, output)));
        }
        let Some((index, output)) = running.next().await else { return };
        if !on_result(index, output) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn each_runs_all_futures_with_bounded_concurrency() {
        let (running, peak) = (Cell::new(0), Cell::new(0));
        let futures = (0..1_000).map(|index| {
            let (running, peak) = (&running, &peak);
            async move {
                running.set(running.get() + 1);
                peak.set(running.get().max(peak.get()));
                for _ in 0..index % 7 {
                    tokio::task::yield_now().await;
                }
                running.set(running.get() - 1);
                index
            }
        });
        let mut completed = vec![false; 1_000];
        for_each_concurrent(64, futures, |index, output| {
            assert_eq!(index, output);
            assert!(!std::mem::replace(&mut completed[index], true));
            true
        })
        .await;
        assert!(completed.iter().all(|completed| *completed));
        assert!(peak.get() <= 64 && peak.get() > 1, "{}", peak.get());
    }

    #[tokio::test]
    async fn no_futures_need_no_room() {
        let nothing = for_each_concurrent(0, std::iter::empty::<std::future::Ready<()>>(), |_, ()| true);
        assert_eq!(nothing.now_or_never(), Some(()));
    }

    #[tokio::test]
    async fn each_stops_when_the_callback_returns_false() {
        let mut completed = 0;
        for_each_concurrent(64, (0..1_000).map(std::future::ready), |_, _| {
            completed += 1;
            completed < 10
        })
        .await;
        assert_eq!(completed, 10);
    }
}
