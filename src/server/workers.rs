//! The threads that serve the frontends' connections. Each has a single-threaded runtime and a port, and a connection never moves.

use super::port::Port;
use super::task::spawn_boxed;
use crate::limits::MEMORY_BYTES_PER_FRONTEND_THREAD;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};

/// Runs on a worker's thread, and spawns a task there.
type Job = Box<dyn FnOnce() + Send>;

/// A frontend thread, or the core's thread if there is none.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(super) port: Arc<Port>,
    jobs: mpsc::UnboundedSender<Job>,
    /// The connections of all frontends.
    connections: Arc<AtomicUsize>,
}

/// Counts a connection of a worker until it is dropped.
#[derive(Debug)]
pub(crate) struct Assignment(Arc<AtomicUsize>);

/// Stops the threads when it is dropped, which closes their sockets.
#[derive(Default)]
pub(super) struct Threads(Vec<(oneshot::Sender<()>, JoinHandle<()>)>);

/// The number of frontend threads that suits this many cores and this memory limit. One core is left for the core thread and one
/// for the disk threads. Beyond four threads, the core thread is the limit.
pub(crate) fn default_frontend_threads(cores: usize, memory_bytes: u64) -> u8 {
    (cores as u64).saturating_sub(2).min(4).min(memory_bytes / MEMORY_BYTES_PER_FRONTEND_THREAD) as u8
}

/// The cores that this process may use, given its affinity and its cgroup's quota.
pub(crate) fn available_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl Threads {
    /// Starts `count` threads. With 0, the only worker is the calling thread, with the port `own`.
    pub(super) fn start(count: u8, own: &Arc<Port>) -> io::Result<(Threads, Arc<[Worker]>)> {
        let mut threads = Threads::default();
        let mut workers = Vec::new();
        if count == 0 {
            let (worker, jobs) = Worker::new(own.clone());
            spawn_local(run_jobs(jobs));
            workers.push(worker);
        }

        for _ in 0..count {
            let (worker, jobs) = Worker::new(Arc::default());
            let (stop, stopped) = oneshot::channel();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let port = worker.port.clone();
            let thread = std::thread::Builder::new().name("henge-frontend".into()).spawn(move || {
                let tasks = LocalSet::new();
                tasks.spawn_local(port.relay());
                tasks.spawn_local(run_jobs(jobs));
                // Either result means that the server has stopped.
                let _ = tasks.block_on(&runtime, stopped);
                // Destructors may need the runtime.
                let _context = runtime.enter();
                drop(tasks);
            })?;

            threads.0.push((stop, thread));
            workers.push(worker);
        }
        Ok((threads, workers.into()))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        for (stop, thread) in self.0.drain(..) {
            drop(stop);
            // A panic has been reported already.
            let _ = thread.join();
        }
    }
}

async fn run_jobs(mut jobs: mpsc::UnboundedReceiver<Job>) {
    while let Some(job) = jobs.recv().await {
        job();
    }
}

impl Worker {
    fn new(port: Arc<Port>) -> (Worker, mpsc::UnboundedReceiver<Job>) {
        let (jobs, receiver) = mpsc::unbounded_channel();
        (Worker { port, jobs, connections: Arc::default() }, receiver)
    }

    /// Starts a task on the worker's thread at once. Dropping the future aborts it. The result is `None` if it panics or the thread
    /// stops.
    pub(crate) fn run<S, F>(&self, start: S) -> impl Future<Output = Option<F::Output>> + use<S, F>
    where
        S: FnOnce() -> F + Send + 'static,
        F: Future<Output: Send> + 'static,
    {
        let (mut sender, output) = oneshot::channel();
        let job = move || {
            spawn_boxed(async move {
                let output = tokio::select! {
                    biased;
                    () = sender.closed() => return,
                    output = start() => output,
                };
                // The caller may have gone meanwhile.
                let _ = sender.send(output);
            });
        };

        // If the thread has stopped, the job is dropped together with the sender.
        let _ = self.jobs.send(Box::new(job));
        async move { output.await.ok() }
    }

    /// Gives a new connection to the worker that has the fewest, and returns its index.
    pub(crate) fn assign(workers: &[Worker]) -> (usize, Assignment) {
        let load = |index: &usize| workers[*index].connections.load(Ordering::Relaxed);
        let index = (0..workers.len()).min_by_key(load).expect("there is at least one worker");
        workers[index].connections.fetch_add(1, Ordering::Relaxed);
        (index, Assignment(workers[index].connections.clone()))
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_machines_get_no_threads_and_large_ones_a_few() {
        assert_eq!([0, 1, 2, 3, 4, 6, 64].map(|cores| default_frontend_threads(cores, 1 << 30)), [0, 0, 0, 1, 2, 4, 4]);
        assert_eq!([128, 256, 767, 1 << 20].map(|mebibytes| default_frontend_threads(64, mebibytes << 20)), [0, 1, 2, 4]);
    }

    #[tokio::test]
    async fn connections_go_to_the_least_loaded_thread() {
        let (_threads, workers) = Threads::start(2, &Arc::default()).unwrap();
        let [first, second, third] = [(); 3].map(|()| Worker::assign(&workers));
        assert_eq!([first.0, second.0, third.0], [0, 1, 0]);
        drop(second);
        assert_eq!(Worker::assign(&workers).0, 1);
    }

    #[tokio::test]
    async fn a_task_runs_on_its_thread_until_its_future_or_the_threads_are_dropped() {
        let (threads, workers) = Threads::start(1, &Arc::default()).unwrap();
        let name = workers[0].run(async || std::thread::current().name().map(String::from)).await;
        assert_eq!(name.flatten().as_deref(), Some("henge-frontend"));
        let endless = |guard: oneshot::Sender<()>| {
            workers[0].run(async move || {
                let _guard = guard;
                std::future::pending::<()>().await
            })
        };
        let ((guard, aborted), (other_guard, _stopped)) = (oneshot::channel(), oneshot::channel());
        let (first, second) = (endless(guard), endless(other_guard));
        drop(first);
        assert!(aborted.await.is_err());
        drop(threads);
        assert_eq!((second.await, workers[0].run(async || ()).await), (None, None));
    }
}
