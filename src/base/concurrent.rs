//! Bounded concurrency within one task, for an operation on several keys.
//!
//! Unlike `FuturesUnordered`, this polls every running future each time. A Redis command that waits for its turn in a pipeline
//! registers no waker, and relies on that.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Runs up to `limit` futures concurrently and passes each index and result to `on_result` in completion order.
/// Stops if `on_result` returns false.
pub(crate) async fn for_each_concurrent<F: Future>(
    limit: usize,
    futures: impl Iterator<Item = F>,
    mut on_result: impl FnMut(usize, F::Output) -> bool,
) {
    let mut futures = futures.enumerate();
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    loop {
        let capacity = limit - running.len();
        running.extend(futures.by_ref().take(capacity).map(|(index, future)| (index, Box::pin(future))));
        if running.is_empty() {
            return;
        }
        let done = poll_fn(|context| {
            let mut done = Vec::new();
            running.retain_mut(|(index, future)| match future.as_mut().poll(context) {
                Poll::Ready(output) => {
                    done.push((*index, output));
                    false
                }
                Poll::Pending => true,
            });
            if done.is_empty() { Poll::Pending } else { Poll::Ready(done) }
        });
        for (index, output) in done.await {
            if !on_result(index, output) {
                return;
            }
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
